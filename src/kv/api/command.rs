//! What can be asked of the machine, and what it answers.

use sunstar_base::call::split_argument;
use sunstar_base::{Index, Sequence, Slot, sources};
use sunstar_store::table::Located;
use sunstar_txn::envelope::{split_aged, split_local, split_within};

use super::reply_bytes::ReplyBytes;

/// A command's effect on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    /// Sets the key to the value.
    Put {
        /// The key.
        key: &'a [u8],
        /// The key's new value.
        value: &'a [u8],
    },
    /// Appends bytes to the key's value; an absent key counts as an empty value.
    Append {
        /// The key.
        key: &'a [u8],
        /// What to append.
        value: &'a [u8],
    },
    /// Removes the key.
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Sets the key to the value if it holds what is expected.
    CompareAndSet {
        /// The key.
        key: &'a [u8],
        /// What the key must hold; `None`: the key must be absent.
        expected: Option<&'a [u8]>,
        /// The key's new value.
        value: &'a [u8],
    },
    /// Adds to a decimal integer value; an absent key counts as 0.
    Increment {
        /// The key.
        key: &'a [u8],
        /// What to add.
        delta: i64,
    },
    /// Changes nothing; fails unless the key holds what is expected.
    Compare {
        /// The key.
        key: &'a [u8],
        /// What the key must hold; `None`: the key must be absent.
        expected: Option<&'a [u8]>,
    },
    /// Carries out one of Redis' commands.
    Call {
        /// The slot of the command's keys.
        slot: Slot,
        /// The command's encoded arguments: see [`arguments_of`](sunstar_base::call::arguments_of).
        call: &'a [u8],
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

    /// Where the operation's key is. For a call, where one of its keys probably is.
    #[inline]
    pub(crate) fn locate(&self) -> Located {
        match *self {
            Self::Call { slot, call } => locate_call(slot, call),
            _ => Located::of_key(self.key()),
        }
    }

    /// The bytes of the key and the value that the operation may store.
    #[inline]
    pub(crate) const fn size(&self) -> usize {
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

/// Where a key of a call probably is. Envelopes and the head of a script's call are not searched.
#[inline]
pub(crate) fn locate_call(slot: Slot, call: &[u8]) -> Located {
    let call = sources::split(call).map_or(call, |(_, rest)| rest);
    let within = split_within(call).map(|(_, rest)| rest).or_else(|| split_aged(call));
    let call = within.or_else(|| split_local(call)).unwrap_or(call);
    Located::in_call(slot, from_key_count(call).unwrap_or(call))
}

/// A script's call from its number of keys on, without `RUN flags grants function source`.
#[inline]
fn from_key_count(call: &[u8]) -> Option<&[u8]> {
    let head =
        call.strip_prefix(b"\x03\0\0\0RUN").or_else(|| call.strip_prefix(b"\x06\0\0\0RUN_RO"))?;
    (0..4).try_fold(head, |rest, _| Some(split_argument(rest)?.1))
}

/// An operation and its number within the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command<'a> {
    /// The command's number, from 1 and without gaps. A retry carries the number of the first try.
    pub sequence: Sequence,
    /// What to do.
    pub operation: Operation<'a>,
}

/// Where a command stands in its group's order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The log entry.
    pub index: Index,
    /// The place within that entry, from 0.
    pub position: u32,
}

/// The fate of one command. The numbers are those of `Status` in `schema/client.fbs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Status {
    /// Done.
    Ok = 0,
    /// Delete: the key was absent.
    NotFound = 1,
    /// Compare, compare-and-set: the key holds something else; nothing was written.
    CompareFailed = 2,
    /// The group does not serve the key's slot; nothing was done. Remembered: should the slot come
    /// back, a late copy of the command is still not executed.
    WrongSlot = 3,
    /// Increment: the value is not a decimal 64-bit integer.
    NotANumber = 4,
    /// Increment: the sum leaves the 64-bit range.
    Overflow = 5,
    /// The value would exceed the limit, and nothing was written; or a read has met a long string.
    ValueTooLarge = 6,
    /// The sequence lies below what the client still awaits: the client has had its result, which is forgotten. Nothing was done this time.
    Forgotten = 7,
    /// The sequence lies `SESSION_WINDOW_MAX` or more above the lowest awaited: not executed and not
    /// remembered, so the same sequence may be tried again once the window has moved. Or the
    /// replies of the session's calls, or of those in the same frame, fill what is kept of them, or the command needs
    /// more than an allowance that is not final: then this is said of it and of all commands behind it, none is executed, and that is remembered.
    WindowExceeded = 8,
    /// A command of this kind is not known here; not executed and not remembered.
    UnknownCommand = 9,
    /// Another command of its atomic batch failed; nothing was done. Remembered, unless that other one
    /// is of an unknown kind.
    Aborted = 11,
    /// The command needs a string, and the key holds a collection; nothing was done.
    WrongType = 13,
    /// The command would take the state beyond its entry's allowance, which is final; nothing was done.
    MemoryFull = 15,
}

impl Status {
    /// Whether the command did all that it says: an absent key is as good as deleted.
    pub const fn is_done(self) -> bool {
        matches!(self, Self::Ok | Self::NotFound)
    }

    /// The number that stands for the status on the wire and in snapshots.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// The status of this number.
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
            _ => return None,
        })
    }
}

/// What became of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The command's fate.
    pub status: Status,
    /// Append: the new length. Increment: the new value. Delete: 1 if the key existed. Call, the first time:
    /// see [`Lookups::number`](crate::Lookups::number). Otherwise 0.
    pub number: i64,
    /// Where the command was first executed; where it stands now if it was not executed at all.
    pub place: Place,
    /// Whether this comes from the session's memory, the command having been executed before.
    pub repeated: bool,
    /// A call's reply, in RESP3; `None` unless the status is `Ok`.
    pub reply: Option<ReplyBytes>,
}

impl Answer {
    /// The answer to a command for which nothing was done this time.
    pub(crate) const fn refused(status: Status, place: Place) -> Self {
        Self { status, number: 0, place, repeated: false, reply: None }
    }
}

/// Why nothing can be done for a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The session is not, or no longer, open in this group.
    #[error("the session is not, or no longer, open in this group")]
    Expired,
    /// As many sessions are open as may be, and none of them is idle.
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
    fn the_key_of_a_script_is_located_and_no_part_of_its_head() {
        // The function and the source have the key's slot, so a search of the head would stop at them.
        let key = Located::of_key(b"{a}key");
        for name in ["RUN", "RUN_RO"] {
            let run = call_of([name, "", "", "{a}function", "{a}source", "1", "{a}key", "value"]);
            let mut named = Vec::new();
            sources::write([(&[b'a'; 40], &b"{a}"[..])], &mut named);
            named.extend(Step::Local.head());
            named.extend(&run);
            for call in [run, named] {
                assert_eq!(locate_call(key.slot, &call).hash, key.hash, "{name}");
                assert!(
                    (0..call.len() - 9)
                        .all(|cut| locate_call(key.slot, &call[..cut]).hash != key.hash)
                );
            }
        }
    }
}
