//! The state machine's commands and answers.

use sunstar_base::call::split_argument;
use sunstar_base::{Index, Sequence, Slot, sources};
use sunstar_store::table::Location;
use sunstar_txn::envelope::{split_locked_call, strip_cross_age_prefix, strip_cross_local_prefix};

use super::reply_bytes::ReplyBytes;

/// A command's effect on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Sets the key to the value.
    Put {
        /// The key to set.
        key: &'a [u8],
        /// The key's new value.
        value: &'a [u8],
    },
    /// Appends bytes to the key's value; an absent key counts as an empty value.
    Append {
        /// The key to append to.
        key: &'a [u8],
        /// The bytes to append.
        value: &'a [u8],
    },
    /// Removes the key.
    Delete {
        /// The key to remove.
        key: &'a [u8],
    },
    /// Sets the key to `value` if its current value equals `expected`.
    CompareAndSet {
        /// The key to compare and set.
        key: &'a [u8],
        /// The expected current value; `None` if the key must be absent.
        expected: Option<&'a [u8]>,
        /// The key's new value.
        value: &'a [u8],
    },
    /// Adds to a decimal integer value; an absent key counts as 0.
    Increment {
        /// The key to increment.
        key: &'a [u8],
        /// The amount to add.
        delta: i64,
    },
    /// Changes nothing; fails unless the key's value equals `expected`.
    Compare {
        /// The key whose value is compared.
        key: &'a [u8],
        /// The expected current value; `None` if the key must be absent.
        expected: Option<&'a [u8]>,
    },
    /// Executes a Redis command.
    Call {
        /// The slot of the command's keys.
        slot: Slot,
        /// The command's encoded arguments: see [`arguments_of`](sunstar_base::call::arguments_of).
        args: &'a [u8],
    },
}

impl<'a> Operation<'a> {
    /// The slot that the operation concerns.
    #[inline]
    pub fn slot(&self) -> Slot {
        match *self {
            Self::Call { slot, .. } => slot,
            _ => Slot::of_key(self.key()),
        }
    }

    /// Returns the slot and hash of the operation's key. For a Redis call, the key is a best guess.
    #[inline]
    pub(crate) fn locate_key(&self) -> Location {
        match *self {
            Self::Call { slot, args } => guess_key_slot_and_hash(slot, args),
            _ => Location::of_key(self.key()),
        }
    }

    /// The bytes of the key and the value that the operation may store.
    #[inline]
    pub(crate) const fn key_value_bytes(&self) -> usize {
        match *self {
            Self::Put { key, value }
            | Self::Append { key, value }
            | Self::CompareAndSet { key, value, .. } => key.len() + value.len(),
            _ => self.key().len(),
        }
    }

    /// The operation's key; empty for a call, whose keys are among its arguments.
    #[inline]
    pub const fn key(&self) -> &'a [u8] {
        match *self {
            Self::Put { key, .. }
            | Self::Append { key, .. }
            | Self::Delete { key }
            | Self::CompareAndSet { key, .. }
            | Self::Increment { key, .. }
            | Self::Compare { key, .. } => key,
            Self::Call { .. } => &[],
        }
    }
}

/// Guesses the slot and hash of one key of an encoded command, skipping internal wrappers and any script header.
#[inline]
pub(crate) fn guess_key_slot_and_hash(slot: Slot, call: &[u8]) -> Location {
    let call = sources::split(call).map_or(call, |(_, rest)| rest);
    let within =
        split_locked_call(call).map(|(_, rest)| rest).or_else(|| strip_cross_age_prefix(call));
    let call = within.or_else(|| strip_cross_local_prefix(call)).unwrap_or(call);
    Location::guess_key_from_args(slot, skip_script_call_to_numkeys(call).unwrap_or(call))
}

/// Strips the name, flags, permissions, function and source from an internal script call, so it starts at `numkeys`.
#[inline]
fn skip_script_call_to_numkeys(call: &[u8]) -> Option<&[u8]> {
    let head =
        call.strip_prefix(b"\x03\0\0\0RUN").or_else(|| call.strip_prefix(b"\x06\0\0\0RUN_RO"))?;
    (0..4).try_fold(head, |rest, _| Some(split_argument(rest)?.1))
}

/// An operation and its number within the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command<'a> {
    /// The command's number, from 1 and without gaps. A retry carries the number of the first try.
    pub sequence: Sequence,
    /// The operation to execute.
    pub operation: Operation<'a>,
}

/// A command's position in its group's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// The index of the log entry.
    pub index: Index,
    /// The command's zero-based position within the log entry.
    pub within_entry: u32,
}

/// The outcome of one command. The numbers match `Status` in `schema/client.fbs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Status {
    /// The command succeeded.
    Ok = 0,
    /// The key to delete did not exist.
    NotFound = 1,
    /// A compare or compare-and-set found an unexpected value; nothing was written.
    CompareFailed = 2,
    /// The group does not serve the key's slot, or the key is locked; nothing was done. The session caches this result,
    /// so a late duplicate is not executed even if the slot migrates back.
    WrongSlot = 3,
    /// The value to increment is not a decimal 64-bit integer.
    NotANumber = 4,
    /// An increment would overflow the 64-bit range.
    Overflow = 5,
    /// The value would exceed the size limit, and nothing was written; or a read found a string too long to return.
    ValueTooLarge = 6,
    /// The client has already acknowledged this sequence number, so its result was discarded. Nothing was executed.
    Forgotten = 7,
    /// The command was not executed, for one of two reasons. (1) Its sequence number is `SESSION_WINDOW_MAX` or more
    /// above the lowest unacknowledged one. The client may retry it after acknowledging earlier results. (2) The
    /// session or frame can hold no more replies, or a soft memory limit was exceeded. Only then is this result cached
    /// for retries, and all following commands get it too.
    WindowExceeded = 8,
    /// The command's kind is unknown. It is not executed, and the result is not cached.
    UnknownCommand = 9,
    /// Another command of the atomic batch failed, so nothing was done. The session caches this result for retries,
    /// unless that command failed because the server does not know its kind.
    Aborted = 11,
    /// The command needs a string, and the key holds a collection; nothing was done.
    WrongType = 13,
    /// Out of memory: the command needs more than the leader could reserve for its log entry. Nothing was done.
    MemoryFull = 15,
    /// A restore has closed the group; nothing was done.
    Restoring = 16,
}

impl Status {
    /// Returns whether the command succeeded. Deleting an absent key counts as success.
    pub const fn is_success(self) -> bool {
        matches!(self, Self::Ok | Self::NotFound)
    }

    /// Returns the number that stands for the status on the wire and in snapshots.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Decodes a status from its wire code.
    pub const fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::Ok,
            1 => Self::NotFound,
            2 => Self::CompareFailed,
            3 => Self::WrongSlot,
            4 => Self::NotANumber,
            5 => Self::Overflow,
            6 => Self::ValueTooLarge,
            7 => Self::Forgotten,
            8 => Self::WindowExceeded,
            9 => Self::UnknownCommand,
            11 => Self::Aborted,
            13 => Self::WrongType,
            15 => Self::MemoryFull,
            16 => Self::Restoring,
            _ => return None,
        })
    }
}

/// The result of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The command's outcome.
    pub status: Status,
    /// The numeric result: the new length for an append, the new value for an increment, 1 for a delete of an existing
    /// key, and the packed keyspace hits and misses for a Redis call's first execution. `WrongSlot` has 1 if its cause
    /// is a lock, and `WindowExceeded` marks a missing script source here. Otherwise 0.
    pub number: i64,
    /// The log position of the command's first execution, or its current position if it was never executed.
    pub log_position: LogPosition,
    /// Whether the command is a duplicate, answered from the session's cached results.
    pub is_duplicate: bool,
    /// A call's reply in RESP3 if the status is `Ok`, or the locks to wait for after a lock conflict; otherwise `None`.
    pub reply: Option<ReplyBytes>,
}

impl Answer {
    pub(crate) const fn refused(status: Status, log_position: LogPosition) -> Self {
        Self { status, number: 0, log_position, is_duplicate: false, reply: None }
    }
}

/// The reason that a session cannot be opened or used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The session is not, or no longer, open in this group.
    #[error("the session is not, or no longer, open in this group")]
    Expired,
    /// The session limit is reached, and no session is idle.
    #[error("the group holds as many sessions as it may")]
    Full,
}

/// The group does not serve the key's slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the group does not serve the key's slot")]
pub struct WrongSlot;

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;
    use sunstar_txn::Step;

    use super::*;

    #[test]
    fn locating_a_script_key_skips_the_call_header() {
        // The function name and source share the key's hash tag, so they would be mistaken for the key unless skipped.
        let key = Location::of_key(b"{a}key");
        for name in ["RUN", "RUN_RO"] {
            let run = call_of([name, "", "", "{a}function", "{a}source", "1", "{a}key", "value"]);
            let mut named = Vec::new();
            sources::write([(&[b'a'; 40], &b"{a}"[..])], &mut named);
            named.extend(Step::Local.head());
            named.extend(&run);
            for call in [run, named] {
                assert_eq!(guess_key_slot_and_hash(key.slot, &call).hash, key.hash, "{name}");
                let prefix_hash = |len: usize| guess_key_slot_and_hash(key.slot, &call[..len]).hash;
                assert!((0..call.len() - 9).all(|len| prefix_hash(len) != key.hash));
            }
        }
    }
}
