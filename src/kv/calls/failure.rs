//! Command errors, with the messages of Redis 7.4.

use std::borrow::Cow;

use sunstar_base::signal;

use super::wait::WaitCondition;
use crate::api::memory_budget::OutOfMemory;

/// The result of a command, or of one of its steps. The command's reply is written separately.
pub(crate) type Outcome<T = ()> = Result<T, Failure>;

/// The error of a command that had no effect. Callers match on the variant, never on the text.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// An error that Redis also has: an error code followed by a message.
    Error(Cow<'static, str>),
    /// An error for a limit of Sunstar's own, which Redis does not have.
    Limit(Cow<'static, str>),
    /// An internal step of a command across slots has failed. Its other steps may have written, so this is never the
    /// command's own reply: like a limit, it undoes the whole call.
    Step(Cow<'static, str>),
    /// The call needs more memory than its log entry's limit allows.
    NoMemory(OutOfMemory),
    /// A value would be too long.
    ValueTooLarge,
    /// A read's reply has become long, and the replica has no room to buffer it. The client reads again.
    Crowded,
    /// A key is in a slot that the group does not serve.
    SlotNotServed,
    /// A key is locked. The call is undone, and its client sends it again.
    Locked,
    /// A blocking command found no element and must wait. Handled internally, and never sent to a client.
    WouldBlock(Box<WaitCondition>),
}

pub(crate) const SYNTAX: Failure = static_error("ERR syntax error");
pub(crate) const NOT_AN_INTEGER: Failure =
    static_error("ERR value is not an integer or out of range");
pub(crate) const NOT_A_FLOAT: Failure = static_error("ERR value is not a valid float");
pub(crate) const WRONG_TYPE: Failure = static_error(signal::WRONG_TYPE);
pub(crate) const CROSS_SLOT: Failure =
    static_error("CROSSSLOT Keys in request don't hash to the same slot");
pub(crate) const MALFORMED: Failure = static_error(signal::MALFORMED_CALL);
pub(crate) const UNREADABLE_STEP: Failure =
    Failure::Step(Cow::Borrowed("ERR nothing was executed: a group's answer is unreadable"));
pub(crate) const TOO_LARGE_TEXT: &str =
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

pub(crate) const fn static_error(text: &'static str) -> Failure {
    Failure::Error(Cow::Borrowed(text))
}

pub(crate) const fn owned_error(text: String) -> Failure {
    Failure::Error(Cow::Owned(text))
}

pub(crate) const fn static_limit_error(text: &'static str) -> Failure {
    Failure::Limit(Cow::Borrowed(text))
}

/// Creates an error for a Sunstar-specific limit, with a formatted message.
pub(crate) const fn limit_error(text: String) -> Failure {
    Failure::Limit(Cow::Owned(text))
}

impl From<OutOfMemory> for Failure {
    fn from(oom: OutOfMemory) -> Self {
        Self::NoMemory(oom)
    }
}

impl Failure {
    /// Returns whether a limit, lock or internal step of Sunstar's caused the failure. From cluster version 4 on, that
    /// undoes the call.
    pub(crate) const fn is_limit_error(&self) -> bool {
        matches!(
            self,
            Self::Limit(_)
                | Self::Step(_)
                | Self::ValueTooLarge
                | Self::NoMemory(_)
                | Self::Crowded
                | Self::Locked
        )
    }

    /// Rewords the failure as a limit error. `NoMemory` and `Locked` stay as they are, since they are sent as status codes.
    pub(crate) fn into_limit_error(self, words: impl FnOnce(&str) -> String) -> Self {
        match self {
            Self::NoMemory(_) | Self::Crowded | Self::Locked => self,
            _ => limit_error(words(self.message())),
        }
    }

    /// Turns a command's error into that of an internal step.
    pub(crate) fn into_step_error(self) -> Self {
        let Self::Error(text) = self else { return self };
        Self::Step(format!("ERR nothing was executed: an internal step has failed ({text})").into())
    }

    pub(crate) fn message(&self) -> &str {
        match self {
            Self::Error(text) | Self::Limit(text) | Self::Step(text) => text,
            Self::NoMemory(_) => "OOM command not allowed when used memory > 'maxmemory'.",
            Self::ValueTooLarge => TOO_LARGE_TEXT,
            Self::Crowded => "TRYAGAIN too many long replies wait to be fetched",
            Self::SlotNotServed | Self::Locked => sunstar_base::scope::SLOT_ELSEWHERE,
            Self::WouldBlock(_) => "ERR the command would block",
        }
    }
}

/// Returns the error for too many or too few arguments. `name` is as clients write it, with a subcommand after a `|`.
pub(crate) fn wrong_arity(name: &[u8]) -> Failure {
    let name = String::from_utf8_lossy(name).to_lowercase();
    owned_error(format!("ERR wrong number of arguments for '{name}' command"))
}

pub(crate) fn invalid_expiry(name: &[u8]) -> Failure {
    let name = String::from_utf8_lossy(name).to_lowercase();
    owned_error(format!("ERR invalid expire time in '{name}' command"))
}

/// Returns the error for a command that does not exist.
pub(crate) fn unknown_command(arguments: &[&[u8]]) -> Failure {
    let text = |bytes: &[u8], length: usize| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(length)]).into_owned()
    };
    let mut shown = String::new();
    for argument in &arguments[1..] {
        if shown.len() >= ERROR_QUOTE_BYTES_MAX {
            break;
        }
        let argument = text(argument, ERROR_QUOTE_BYTES_MAX - shown.len());
        shown.extend(["'", &argument, "' "]);
    }
    let name = text(arguments[0], ERROR_QUOTE_BYTES_MAX);
    owned_error(signal::unknown_command(&name, &shown))
}

/// Returns the error for a subcommand that does not exist.
pub(crate) fn unknown_subcommand(arguments: &[&[u8]]) -> Failure {
    let (name, sub) =
        (arguments[0], &arguments[1][..arguments[1].len().min(ERROR_QUOTE_BYTES_MAX)]);
    let (name, sub) = (String::from_utf8_lossy(name), String::from_utf8_lossy(sub));
    owned_error(format!("ERR unknown subcommand '{sub}'. Try {name} HELP."))
}

/// The approximate limit, in bytes, on the name or arguments quoted in an error message.
const ERROR_QUOTE_BYTES_MAX: usize = 128;
