//! The records of script activity that a group sends to a gateway with the replies (`schema/scripts.md`). They are not
//! replicated: only statistics, `MONITOR`, `ACL LOG` and the time of a reply depend on them.

use std::collections::BTreeMap;

use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::{GroupId, Index};

/// The script flag that lets a script keep writing at the memory limit, using the memory reserve.
pub const ALLOW_OOM: &[u8] = b"allow-oom";
/// The script call flag that requests the script's commands for `MONITOR`.
pub const MONITOR_FLAG: &[u8] = b"monitored";
/// The prefix of the flag that passes the calling client's ID along with a script.
pub const CLIENT_ID_PREFIX: &[u8] = b"client=";
/// The prefix of the flag that says how many receivers the script's channels have.
pub const RECEIVERS_PREFIX: &[u8] = b"receivers=";

/// The hexadecimal digits of a channel's hash in that flag, and of its hash and count together.
const HASH_DIGITS: usize = 16;
const RECEIVERS_DIGITS: usize = HASH_DIGITS + 8;

/// Returns the number that stands for a channel in a script's flags: the 64-bit FNV-1a hash of its kind and name.
pub fn channel_hash(is_shard: bool, name: &[u8]) -> u64 {
    let mix = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    name.iter().fold(mix(0xcbf2_9ce4_8422_2325, &is_shard.into()), mix)
}

/// Returns the flag for these numbers of receivers, by [`channel_hash`].
pub fn receivers_flag(counts: &BTreeMap<u64, u32>) -> Vec<u8> {
    let records = counts.iter().flat_map(|(hash, it)| format!("{hash:016x}{it:08x}").into_bytes());
    RECEIVERS_PREFIX.iter().copied().chain(records).collect()
}

/// Returns the number of receivers of a channel, given the flag without its prefix.
pub fn receivers_of(flag: &[u8], hash: u64) -> Option<u32> {
    let (records, hash) = (flag.as_chunks::<RECEIVERS_DIGITS>().0, format!("{hash:016x}"));
    // The flag may come unsorted from a native client, and `binary_search` could then differ between builds.
    let (mut low, mut high) = (0, records.len());
    while low < high {
        let middle = low.midpoint(high);
        let is_before = records[middle][..HASH_DIGITS] < *hash.as_bytes();
        (low, high) = if is_before { (middle + 1, high) } else { (low, middle) };
    }
    let count = records.get(low)?.strip_prefix(hash.as_bytes())?;
    u32::from_str_radix(str::from_utf8(count).ok()?, 16).ok()
}

/// A command's group, log entry, and position in that entry.
pub type CommandPlace = (GroupId, Index, u32);

/// A record of script activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptEvent<'a> {
    /// The statistics of one command that scripts have called.
    CommandStats {
        /// The command's name, as in the command table.
        name: &'a [u8],
        /// The number of times that scripts called the command.
        calls: u32,
        /// The number of calls of the command that failed.
        failed_calls: u32,
    },
    /// A script's command was denied by the user's ACL rules.
    DeniedByAcl {
        /// The ID of the client that ran the script, in decimal.
        client_id: &'a [u8],
        /// The user's name.
        user: &'a [u8],
        /// The kind of object that was denied: `command`, `key` or `channel`.
        reason: &'a [u8],
        /// The name of the denied command, key or channel.
        denied_name: &'a [u8],
    },
    /// A monitored script has run a command.
    CommandForMonitor {
        /// The database in which the command ran.
        database: u8,
        /// The command's name and arguments, each length-prefixed.
        call: &'a [u8],
    },
    /// This command has published messages. A later reply has [`Self::Delivered`] for it, unless that is lost.
    Published(CommandPlace),
    /// Every node that answers has the messages of this command, and of its group's earlier ones.
    Delivered(CommandPlace),
}

impl<'a> ScriptEvent<'a> {
    /// Appends this record's encoding to `notes`.
    pub fn encode_into(self, notes: &mut Vec<u8>) {
        let mut push = |tag: u8, head: &[u8], rest: &[u8]| {
            let length = u32::try_from(1 + head.len() + rest.len()).expect("far below 4 GiB");
            notes.extend(length.to_le_bytes().into_iter().chain([tag]));
            notes.extend_from_slice(head);
            notes.extend_from_slice(rest);
        };
        match self {
            Self::CommandStats { name, calls, failed_calls } => {
                push(b'C', [calls, failed_calls].map(u32::to_le_bytes).as_flattened(), name);
            }
            Self::DeniedByAcl { client_id, user, reason, denied_name } => {
                push(b'D', &[], &call_of([client_id, user, reason, denied_name]));
            }
            Self::CommandForMonitor { database, call } => push(b'M', &[database], call),
            Self::Published(place) => push(b'P', &[], &encode_place(place)),
            Self::Delivered(place) => push(b'A', &[], &encode_place(place)),
        }
    }

    /// Decodes a list of script activity records, skipping those of unknown kinds.
    pub fn decode_all(notes: &'a [u8]) -> impl Iterator<Item = Self> {
        arguments_of(notes).into_iter().flatten().filter_map(Self::decode)
    }

    fn decode(note: &'a [u8]) -> Option<Self> {
        Some(match note.split_first()? {
            (b'C', rest) => {
                let (calls, rest) = rest.split_first_chunk()?;
                let (failed, name) = rest.split_first_chunk()?;
                let calls = u32::from_le_bytes(*calls);
                Self::CommandStats { name, calls, failed_calls: u32::from_le_bytes(*failed) }
            }
            (b'D', rest) => {
                let [client_id, user, reason, denied_name] = *arguments_of(rest)? else {
                    return None;
                };
                Self::DeniedByAcl { client_id, user, reason, denied_name }
            }
            (b'M', [database, call @ ..]) => Self::CommandForMonitor { database: *database, call },
            (b'P', place) => Self::Published(decode_place(place)?),
            (b'A', place) => Self::Delivered(decode_place(place)?),
            _ => return None,
        })
    }
}

fn encode_place((group, index, position): CommandPlace) -> Vec<u8> {
    [&group.0.to_le_bytes()[..], &index.0.to_le_bytes(), &position.to_le_bytes()].concat()
}

fn decode_place(bytes: &[u8]) -> Option<CommandPlace> {
    let (group, rest) = bytes.split_first_chunk()?;
    let (index, rest) = rest.split_first_chunk()?;
    let position = u32::from_le_bytes(*rest.first_chunk()?);
    Some((GroupId(u32::from_le_bytes(*group)), Index(u64::from_le_bytes(*index)), position))
}

/// Encodes a command for [`ScriptEvent::CommandForMonitor`], truncated to about `bytes_max`. `name` is as the script wrote it.
pub fn encode_command_for_monitor(name: &[u8], args: &[&[u8]], bytes_max: usize) -> Vec<u8> {
    let mut call = Vec::new();
    for argument in [name].into_iter().chain(args.iter().copied()) {
        let Some(remaining) = bytes_max.checked_sub(call.len()) else { break };
        push_argument(&mut call, &argument[..argument.len().min(remaining)]);
    }
    call
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_round_trip_and_unknown_kinds_are_skipped() {
        use ScriptEvent::{CommandForMonitor, CommandStats, DeniedByAcl};
        let call = encode_command_for_monitor(b"SET", &[b"key", &[b'x'; 100], b"NX"], 20);
        assert_eq!(arguments_of(&call), Some(vec![&b"SET"[..], b"key", b"xxxxxx"]));
        let notes = [
            CommandStats { name: b"hset", calls: 7, failed_calls: 1 },
            DeniedByAcl { client_id: b"3", user: b"app", reason: b"key", denied_name: b"" },
            CommandForMonitor { database: 9, call: &call },
            ScriptEvent::Published((GroupId(1), Index(2), 3)),
            ScriptEvent::Delivered((GroupId(4), Index(5), 6)),
        ];
        let mut bytes = call_of(["?of a later program"]);
        for note in &notes {
            note.encode_into(&mut bytes);
        }
        assert!(ScriptEvent::decode_all(&bytes).eq(notes));
    }
}
