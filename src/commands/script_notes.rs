//! What a group tells a gateway of the scripts that it has run, beside their replies (`schema/scripts.md`). It is no part
//! of any state: only statistics, `MONITOR` and `ACL LOG` depend on it.

use sunstar_base::call::{arguments_of, call_of, push_argument};

/// The words in the flags of a script's call: it may use the reserve of a full memory; its commands are to be shown; and,
/// before a number, the ID of its client.
pub const ALLOW_OOM: &[u8] = b"allow-oom";
/// See [`ALLOW_OOM`].
pub const MONITORED: &[u8] = b"monitored";
/// See [`ALLOW_OOM`].
pub const CLIENT: &[u8] = b"client=";

/// One thing that scripts have done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note<'a> {
    /// They have called the command of this name.
    Called {
        /// As in the table of commands.
        name: &'a [u8],
        /// How often.
        calls: u32,
        /// How many of those calls have failed.
        failed: u32,
    },
    /// A user lacked a right.
    Denied {
        /// The ID in the call's flags, in decimal.
        client: &'a [u8],
        /// The user's name.
        user: &'a [u8],
        /// `command`, `key` or `channel`.
        reason: &'a [u8],
        /// Which one.
        object: &'a [u8],
    },
    /// A monitored script has run a command.
    Ran {
        /// In which database.
        database: u8,
        /// Its arguments, as a call.
        call: &'a [u8],
    },
}

impl<'a> Note<'a> {
    /// Appends it to a list of notes.
    pub fn write(self, notes: &mut Vec<u8>) {
        let mut push = |tag: u8, head: &[u8], rest: &[u8]| {
            let length = u32::try_from(1 + head.len() + rest.len()).expect("far below 4 GiB");
            notes.extend(length.to_le_bytes().into_iter().chain([tag]));
            notes.extend_from_slice(head);
            notes.extend_from_slice(rest);
        };
        match self {
            Self::Called { name, calls, failed } => {
                push(b'C', [calls, failed].map(u32::to_le_bytes).as_flattened(), name);
            }
            Self::Denied { client, user, reason, object } => {
                push(b'D', &[], &call_of([client, user, reason, object]));
            }
            Self::Ran { database, call } => push(b'M', &[database], call),
        }
    }

    /// Those of a list that this program knows.
    pub fn read_all(notes: &'a [u8]) -> impl Iterator<Item = Self> {
        arguments_of(notes).into_iter().flatten().filter_map(Self::read)
    }

    fn read(note: &'a [u8]) -> Option<Self> {
        Some(match note.split_first()? {
            (b'C', rest) => {
                let (calls, rest) = rest.split_first_chunk()?;
                let (failed, name) = rest.split_first_chunk()?;
                Self::Called {
                    name,
                    calls: u32::from_le_bytes(*calls),
                    failed: u32::from_le_bytes(*failed),
                }
            }
            (b'D', rest) => {
                let [client, user, reason, object] = arguments_of(rest)?[..] else { return None };
                Self::Denied { client, user, reason, object }
            }
            (b'M', [database, call @ ..]) => Self::Ran { database: *database, call },
            _ => return None,
        })
    }
}

/// A command for [`Note::Ran`], cut to about `bytes_max`. `name` is as the script wrote it.
pub fn shown(name: &[u8], args: &[&[u8]], bytes_max: usize) -> Vec<u8> {
    let mut call = Vec::new();
    for argument in [name].into_iter().chain(args.iter().copied()) {
        let Some(room) = bytes_max.checked_sub(call.len()) else { break };
        push_argument(&mut call, &argument[..argument.len().min(room)]);
    }
    call
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_come_back_and_unknown_ones_are_skipped() {
        let call = shown(b"SET", &[b"key", &[b'x'; 100], b"NX"], 20);
        assert_eq!(arguments_of(&call), Some(vec![&b"SET"[..], b"key", b"xxxxxx"]));
        let notes = [
            Note::Called { name: b"hset", calls: 7, failed: 1 },
            Note::Denied { client: b"3", user: b"app", reason: b"key", object: b"" },
            Note::Ran { database: 9, call: &call },
        ];
        let mut bytes = call_of(["?of a later program"]);
        for note in &notes {
            note.write(&mut bytes);
        }
        assert!(Note::read_all(&bytes).eq(notes));
    }
}
