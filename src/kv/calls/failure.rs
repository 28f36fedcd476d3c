//! Why a command fails, in the words that Redis 7.4 has for it.

use std::borrow::Cow;

use sunstar_base::signal;

use super::wait::Wait;
use crate::api::allowance::Shortage;

/// Whether a command has succeeded. Its reply is written separately.
pub(crate) type Outcome = Result<(), Failure>;

/// Why a command did nothing. Decisions go by the variant, never by the text.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// An error that Redis has too: a code, and words for people.
    Error(Cow<'static, str>),
    /// An error for a limit of Sunstar's own, which Redis does not have.
    Limit(Cow<'static, str>),
    /// The call needs more memory than its entry allows.
    NoRoom(Shortage),
    /// A value would be too long.
    TooLarge,
    /// A key is in a slot that the group does not serve.
    Elsewhere,
    /// A key is locked. The call is undone, and its client sends it again.
    Locked,
    /// A blocking command found nothing. Only `BLOCK` lets this happen, and no client is told.
    WouldBlock(Box<Wait>),
}

pub(crate) const SYNTAX: Failure = fixed("ERR syntax error");
pub(crate) const NOT_AN_INTEGER: Failure = fixed("ERR value is not an integer or out of range");
pub(crate) const NOT_A_FLOAT: Failure = fixed("ERR value is not a valid float");
pub(crate) const WRONG_TYPE: Failure = fixed(signal::WRONG_TYPE);
pub(crate) const CROSS_SLOT: Failure =
    fixed("CROSSSLOT Keys in request don't hash to the same slot");
pub(crate) const MALFORMED: Failure = fixed(signal::MALFORMED_CALL);
pub(crate) const TOO_LARGE_TEXT: &str =
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)";

/// A failure whose words never change.
pub(crate) const fn fixed(text: &'static str) -> Failure {
    Failure::Error(Cow::Borrowed(text))
}

/// A failure with words made for the case.
pub(crate) const fn worded(text: String) -> Failure {
    Failure::Error(Cow::Owned(text))
}

/// A limit of Sunstar's own whose words never change.
pub(crate) const fn fixed_limit(text: &'static str) -> Failure {
    Failure::Limit(Cow::Borrowed(text))
}

/// A limit of Sunstar's own with a text made for the case.
pub(crate) const fn limit(text: String) -> Failure {
    Failure::Limit(Cow::Owned(text))
}

impl From<Shortage> for Failure {
    fn from(shortage: Shortage) -> Self {
        Self::NoRoom(shortage)
    }
}

impl Failure {
    /// Whether Redis would not have failed. From cluster version 4 on, such a failure undoes its whole call.
    pub(crate) const fn is_limit(&self) -> bool {
        matches!(self, Self::Limit(_) | Self::TooLarge | Self::NoRoom(_) | Self::Locked)
    }

    /// Turns the failure into a limit with another text. `NoRoom` and `Locked` stay, because clients learn of them by a status.
    pub(crate) fn reworded(self, words: impl FnOnce(&str) -> String) -> Self {
        if matches!(self, Self::NoRoom(_) | Self::Locked) {
            self
        } else {
            limit(words(self.text()))
        }
    }

    /// The text of the error reply.
    pub(crate) fn text(&self) -> &str {
        match self {
            Self::Error(text) | Self::Limit(text) => text,
            Self::NoRoom(_) => "OOM command not allowed when used memory > 'maxmemory'.",
            Self::TooLarge => TOO_LARGE_TEXT,
            Self::Elsewhere | Self::Locked => sunstar_base::scope::SLOT_ELSEWHERE,
            Self::WouldBlock(_) => "ERR the command would block",
        }
    }
}

/// The error for too many or too few arguments. `name` is as clients write it, with a subcommand after a `|`.
pub(crate) fn wrong_arity(name: &[u8]) -> Failure {
    let name = String::from_utf8_lossy(name).to_lowercase();
    worded(format!("ERR wrong number of arguments for '{name}' command"))
}

/// The error for an expiry that is out of range.
pub(crate) fn invalid_expiry(name: &[u8]) -> Failure {
    let name = String::from_utf8_lossy(name).to_lowercase();
    worded(format!("ERR invalid expire time in '{name}' command"))
}

/// The error for a command that does not exist.
pub(crate) fn unknown_command(arguments: &[&[u8]]) -> Failure {
    let text = |bytes: &[u8], length: usize| {
        String::from_utf8_lossy(&bytes[..bytes.len().min(length)]).into_owned()
    };
    let mut shown = String::new();
    for argument in &arguments[1..] {
        if shown.len() >= SHOWN_MAX {
            break;
        }
        let argument = text(argument, SHOWN_MAX - shown.len());
        shown.extend(["'", &argument, "' "]);
    }
    let name = text(arguments[0], SHOWN_MAX);
    worded(signal::unknown_command(&name, &shown))
}

/// The error for a subcommand that does not exist.
pub(crate) fn unknown_subcommand(arguments: &[&[u8]]) -> Failure {
    let (name, sub) = (arguments[0], &arguments[1][..arguments[1].len().min(SHOWN_MAX)]);
    let (name, sub) = (String::from_utf8_lossy(name), String::from_utf8_lossy(sub));
    worded(format!("ERR unknown subcommand '{sub}'. Try {name} HELP."))
}

/// About the most bytes of a name or of arguments that an error repeats.
const SHOWN_MAX: usize = 128;
