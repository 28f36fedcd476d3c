//! Error replies from groups that other code must recognize.
//!
//! They are identified by their text, which is part of the protocol: sessions store replies and state hashes cover
//! them, so error codes cannot be added. This module builds the texts, and only [`Signal::read`] parses them.

use std::fmt::Display;

use crate::scope::SLOT_ELSEWHERE;
use crate::stage::ABORTED;

/// The error for an interrupted blocking command whose outcome is unknown. It may have popped an element.
pub const WAIT_FORGOTTEN: &str = "UNCERTAIN the wait was interrupted, and its outcome is forgotten";

/// The error for an exactly-once (`ONCE`) command whose sequence number is too old to be remembered.
pub const SEQUENCE_FORGOTTEN: &str = "UNCERTAIN the result of this sequence is not remembered any more; it was not executed this time";

/// The RESP reply that an exactly-once (`ONCE`) command caches instead of an oversized reply.
pub const REPLY_FORGOTTEN: &[u8] =
    b"-UNCERTAIN it was executed once, but its reply was too long to be remembered\r\n";

/// The error for a command on a key of another type.
pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The error for a command, uploaded in pieces, that its user may not run.
pub const DENIED: &str = "NOPERM No permissions to run this command, or to access one of its keys";

/// The error for a command that a group cannot parse. Cluster version 4 also returns it for transaction steps added later.
pub const MALFORMED_CALL: &str = "ERR Protocol error: malformed call";

const UNKNOWN_COMMAND_PREFIX: &str = "ERR unknown command";
const NOGROUP_PREFIX: &str = "NOGROUP";

/// The error prefix for exceeded script limits. It must not change, because replaying version 3 entries depends on it.
const SCRIPT_LIMIT_PREFIX: &str = "ERR Script exceeded";

/// The classification of an error reply from a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal<'a> {
    /// The group does not own one of the command's slots. Nothing was executed.
    SlotElsewhere {
        /// For an interrupted blocking stream read, the space-separated IDs after which it was waiting. Otherwise empty.
        stream_ids: &'a [u8],
    },
    /// The group's cluster version does not know the command. Nothing was executed.
    UnknownCommand {
        /// The command's name, cut to about 128 bytes.
        name: &'a [u8],
    },
    /// The group could not parse the command. See [`MALFORMED_CALL`].
    MalformedCall,
    /// The outcome of a blocking command was lost. See [`WAIT_FORGOTTEN`].
    WaitForgotten,
    /// An exactly-once (`ONCE`) command may have run earlier, but its reply is no longer cached.
    ResultForgotten,
    /// A native operation in an atomic batch failed, and the batch was rolled back.
    BatchAborted {
        /// The failed operation's position in the batch.
        position: usize,
        /// The failed operation's status code.
        status: u8,
    },
    /// A key holds another type than the command needs.
    WrongType,
    /// A stream or its consumer group does not exist.
    NoConsumerGroup,
    /// The user may not run the command.
    Denied,
    /// A script has exceeded a limit, or has returned an error that says so.
    ScriptExceeded,
}

impl<'a> Signal<'a> {
    /// Classifies a complete RESP reply. Returns `None` unless it is a recognized error.
    #[inline]
    pub fn in_reply(reply: &'a [u8]) -> Option<Self> {
        let error = reply.strip_prefix(b"-")?;
        Self::read(error.strip_suffix(b"\r\n").unwrap_or(error))
    }

    /// Classifies an error message. Returns `None` if it is not recognized.
    #[cold]
    pub fn read(error: &'a [u8]) -> Option<Self> {
        let after = |prefix: &str| error.strip_prefix(prefix.as_bytes());
        let has_code_of = |text: &str| text.split(' ').next().and_then(after).is_some();
        if let Some(ids) = after(SLOT_ELSEWHERE) {
            Some(Self::SlotElsewhere { stream_ids: ids.trim_ascii() })
        } else if let Some(rest) = after(UNKNOWN_COMMAND_PREFIX) {
            let name = rest.split(|&byte| byte == b'\'').nth(1).unwrap_or_default();
            Some(Self::UnknownCommand { name })
        } else if let Some(numbers) = after(ABORTED) {
            let (position, status) = str::from_utf8(numbers).ok()?.trim().split_once(' ')?;
            let (position, status) = (position.parse().ok()?, status.parse().ok()?);
            Some(Self::BatchAborted { position, status })
        } else if error == MALFORMED_CALL.as_bytes() {
            Some(Self::MalformedCall)
        } else if after(WAIT_FORGOTTEN).is_some() {
            Some(Self::WaitForgotten)
        } else if after(SCRIPT_LIMIT_PREFIX).is_some() {
            Some(Self::ScriptExceeded)
        } else {
            let by_code = [
                (SEQUENCE_FORGOTTEN, Self::ResultForgotten),
                (WRONG_TYPE, Self::WrongType),
                (NOGROUP_PREFIX, Self::NoConsumerGroup),
                (DENIED, Self::Denied),
            ];
            by_code.into_iter().find(|(text, _)| has_code_of(text)).map(|(_, signal)| signal)
        }
    }
}

/// The text of [`Signal::SlotElsewhere`].
pub fn slot_elsewhere(stream_ids: &[impl Display]) -> String {
    stream_ids.iter().fold(SLOT_ELSEWHERE.to_owned(), |text, id| text + " " + &id.to_string())
}

/// The text of [`Signal::UnknownCommand`].
pub fn unknown_command(name: &str, arguments: &str) -> String {
    format!("{UNKNOWN_COMMAND_PREFIX} '{name}', with args beginning with: {arguments}")
}

/// Formats the error for an atomic batch whose operation at `position` failed ([`Signal::BatchAborted`]).
pub fn batch_aborted(position: usize, status: u8) -> String {
    format!("{ABORTED} {position} {status}")
}

/// The text of [`Signal::NoConsumerGroup`].
pub fn no_consumer_group(details: impl Display) -> String {
    format!("{NOGROUP_PREFIX} {details}")
}

/// Redis' error for a transaction of which nothing was executed. It quotes `cause` without the generic code `ERR`.
pub fn transaction_discarded(cause: &str) -> String {
    let cause = cause.strip_prefix("ERR ").unwrap_or(cause);
    format!("EXECABORT Transaction discarded because of: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_are_parsed_from_their_error_texts() {
        let try_again = "TRYAGAIN Multiple keys request during rehashing of slot";
        let with_ids = format!("{try_again} 1-0 2-5");
        let two_streams = Signal::SlotElsewhere { stream_ids: b"1-0 2-5" };
        let cases = [
            (slot_elsewhere(&[0; 0]), try_again, Signal::SlotElsewhere { stream_ids: b"" }),
            (slot_elsewhere(&["1-0", "2-5"]), &with_ids[..], two_streams),
            (
                unknown_command("CROSS", "'TRY' "),
                "ERR unknown command 'CROSS', with args beginning with: 'TRY' ",
                Signal::UnknownCommand { name: b"CROSS" },
            ),
            (batch_aborted(3, 2), "ABORTED 3 2", Signal::BatchAborted { position: 3, status: 2 }),
            (no_consumer_group("No such key"), "NOGROUP No such key", Signal::NoConsumerGroup),
        ];
        for (built, stored, signal) in cases {
            assert_eq!(built, stored);
            assert_eq!(Signal::in_reply(format!("-{built}\r\n").as_bytes()), Some(signal));
        }
        let fixed = [
            ("ERR Protocol error: malformed call", Signal::MalformedCall),
            (WAIT_FORGOTTEN, Signal::WaitForgotten),
            (SEQUENCE_FORGOTTEN, Signal::ResultForgotten),
            (WRONG_TYPE, Signal::WrongType),
            (DENIED, Signal::Denied),
            ("ERR Script exceeded its memory", Signal::ScriptExceeded),
        ];
        for (text, signal) in fixed {
            assert_eq!(Signal::read(text.as_bytes()), Some(signal), "{text}");
        }
        assert_eq!(Signal::in_reply(REPLY_FORGOTTEN), Some(Signal::ResultForgotten));
    }

    #[test]
    fn ordinary_replies_are_not_parsed_as_internal_signals() {
        let ordinary =
            ["-ERR syntax error\r\n", "-TRYAGAIN later\r\n", "-ABORTED x y\r\n", "+NOPERM\r\n", ""];
        for reply in ordinary {
            assert_eq!(Signal::in_reply(reply.as_bytes()), None, "{reply}");
        }
    }
}
