//! Why a call or a command has no reply, and how certain that is.
//!
//! A failure stays an enum from the client core to the socket, where [`Display`] formats it. Clients act on the first
//! word: they send a command again after `CLUSTERDOWN` and `TRYAGAIN`, so those are only for commands that did not and
//! will not run.
//!
//! Groups store and hash their replies, so their errors arrive as text. [`Failure::from_error`] decodes it, by its
//! [`Signal`] and by the code that is its first word.

use std::fmt::{self, Display};

use sunstar_base::Slot;
use sunstar_base::scope::SLOT_ELSEWHERE;
use sunstar_base::signal::{Signal, WRONG_TYPE};
use sunstar_client::{CommandError, Outcome, Rejection};

use super::errors::{MEMORY_FULL, NOT_AN_INTEGER, OOM_ERROR, VALUE_TOO_LARGE};

/// The failure of a command that was executed, but whose reply cannot be parsed.
pub(crate) const BAD_REPLY: Failure = Failure::Unknown(UnknownOutcome::UnreadableReply);

pub(crate) const UNANSWERED_WRITE_FAILURE: Failure = Failure::Unknown(UnknownOutcome::Unanswered);

/// The reply to a call, still encoded, or its failure.
pub(crate) type CallResult = Result<super::SharedBytes, Failure>;

/// The result of handling one step of a multi-step command. A failure becomes the command's reply.
pub(crate) type StepResult = Result<(), Failure>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The client core says that the call did not and will not run.
    Rejected(Rejection),
    /// The gateway has abandoned the command, and no part of it has run.
    Refused(Refusal),
    /// The command may have run, wholly or in part.
    Unknown(UnknownOutcome),
    /// The group lacks one of the call's slots, and has run nothing.
    SlotInOtherGroup,
    /// A regular Redis error reply, which is passed to the client unchanged.
    Redis(ErrorClass, String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// Long commands and replies have used up what the pool lends them.
    OverMemoryBudget,
    /// The command turned out to need several groups, but later commands of its pipeline have already started.
    LaterCommandsAlreadyStarted,
    /// A read's long reply could not be fetched, and a new one would be out of its pipeline's order.
    LongReplyLost,
    /// The command was queued behind transactions on the same keys, and those timed out waiting for a group.
    QueueTimeout,
    /// Another transaction has kept one of the keys locked for too long.
    LockTimeout,
    /// The transaction was retried too often, because each attempt discovered more slots that it needs.
    TooManyTxnRetries,
    /// A commit shared by several transactions has failed, perhaps due to another one. The gateway retries each alone.
    BatchFailed,
    /// The replies of a command across groups do not fit the pool. The gateway runs it again when they do.
    NoRoom,
    /// The step was only a timer, and sent no call.
    TimerOnly,
    NoScript,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UnknownOutcome {
    Unanswered,
    UnreadableReply,
    /// A split command has run in some slots, and has failed in another with the given cause.
    Partial(PartialExecution, Box<Failure>),
}

/// How much of a split command was executed before it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartialExecution {
    SomeKeys,
    SomeFlushed,
    DbsSwappedBelowSlot(Slot),
}

/// The classes of error replies that the gateway tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    /// The reply begins with `ERR`: sending the command again does not help.
    NonRetryableErr,
    /// The reply begins with `TRYAGAIN` or `CLUSTERDOWN`: nothing has run, because a group or a key is unavailable for now.
    Outage,
    Uncertain,
    WrongType,
    Other,
}

impl Failure {
    /// Decodes a group's error reply, without its `-` and its line end.
    pub(crate) fn from_error(text: String) -> Self {
        let code = match (Signal::read(text.as_bytes()), text.split(' ').next()) {
            (Some(Signal::SlotElsewhere { .. }), _) => return Self::SlotInOtherGroup,
            (Some(Signal::WrongType), _) => ErrorClass::WrongType,
            (_, Some("ERR")) => ErrorClass::NonRetryableErr,
            (_, Some("TRYAGAIN" | "CLUSTERDOWN")) => ErrorClass::Outage,
            (_, Some("UNCERTAIN")) => ErrorClass::Uncertain,
            _ => ErrorClass::Other,
        };
        Self::Redis(code, text)
    }

    pub(crate) fn partly_executed(extent: PartialExecution, cause: Self) -> Self {
        Self::Unknown(UnknownOutcome::Partial(extent, Box::new(cause)))
    }

    pub(crate) const fn error_class(&self) -> ErrorClass {
        match self {
            Self::Redis(code, _) => *code,
            Self::Unknown(_) => ErrorClass::Uncertain,
            Self::Rejected(Rejection::WrongType) => ErrorClass::WrongType,
            Self::Rejected(Rejection::MemoryFull | Rejection::DiskFull)
            | Self::Refused(Refusal::OverMemoryBudget | Refusal::NoScript) => ErrorClass::Other,
            Self::Rejected(it) if it.is_outage() || matches!(it, Rejection::Closed) => {
                ErrorClass::Outage
            }
            Self::Rejected(_) | Self::Refused(Refusal::TooManyTxnRetries) => {
                ErrorClass::NonRetryableErr
            }
            Self::SlotInOtherGroup | Self::Refused(_) => ErrorClass::Outage,
        }
    }

    /// Whether nothing has run because a group or a key is unavailable for now.
    pub(crate) const fn is_outage(&self) -> bool {
        matches!(self.error_class(), ErrorClass::Outage)
    }
}

/// The reply to a call, still encoded, or its failure.
pub(crate) fn reply_or_failure<'a>(outcome: &Outcome<'a>) -> Result<&'a [u8], Failure> {
    match *outcome {
        Outcome::Applied(applied) => match applied.value {
            [b'-', text @ .., b'\r', b'\n'] => {
                Err(Failure::from_error(String::from_utf8_lossy(text).into_owned()))
            }
            reply => Ok(reply),
        },
        Outcome::Rejected(rejection) => Err(Failure::Rejected(rejection)),
        Outcome::Unknown(_) => Err(UNANSWERED_WRITE_FAILURE),
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<CommandError> for Failure {
    fn from(error: CommandError) -> Self {
        Self::Redis(ErrorClass::NonRetryableErr, format!("ERR {error}"))
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use PartialExecution::{DbsSwappedBelowSlot, SomeFlushed, SomeKeys};
        match self {
            Self::Rejected(rejection) => write_rejection(*rejection, f),
            Self::Refused(refusal) => f.write_str(refusal.text()),
            Self::SlotInOtherGroup => f.write_str(SLOT_ELSEWHERE),
            Self::Redis(_, text) => f.write_str(text),
            Self::Unknown(UnknownOutcome::Unanswered) => f.write_str("UNCERTAIN outcome unknown"),
            Self::Unknown(UnknownOutcome::UnreadableReply) => f.write_str(
                "UNCERTAIN carried out, but the reply cannot be read: nodes differ in version",
            ),
            Self::Unknown(UnknownOutcome::Partial(SomeKeys, cause)) => {
                write!(f, "UNCERTAIN carried out for some of the keys only: {cause}")
            }
            Self::Unknown(UnknownOutcome::Partial(SomeFlushed, cause)) => {
                write!(f, "UNCERTAIN some keys were removed, others not: {cause}")
            }
            Self::Unknown(UnknownOutcome::Partial(DbsSwappedBelowSlot(slot), cause)) => {
                write!(f, "UNCERTAIN swapped below slot {slot}, then: {cause}")
            }
        }
    }
}

fn write_rejection(rejection: Rejection, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(match rejection {
        Rejection::WrongType => WRONG_TYPE,
        Rejection::NotANumber => NOT_AN_INTEGER,
        Rejection::Overflow => "ERR increment or decrement would overflow",
        Rejection::ValueTooLarge => VALUE_TOO_LARGE,
        Rejection::MemoryFull => MEMORY_FULL,
        Rejection::DiskFull => "MISCONF Errors writing to the AOF file: No space left on device",
        Rejection::Overloaded => return write!(f, "TRYAGAIN {rejection}"),
        _ if Failure::Rejected(rejection).is_outage() => {
            return write!(f, "CLUSTERDOWN The cluster is down: {rejection}");
        }
        _ => return write!(f, "ERR {rejection}"),
    })
}

impl Refusal {
    const fn text(self) -> &'static str {
        match self {
            Self::OverMemoryBudget => OOM_ERROR,
            Self::LaterCommandsAlreadyStarted => {
                "TRYAGAIN it needs keys of other slots unexpectedly, and later commands of its pipeline have begun. \
                 Nothing was executed"
            }
            Self::LongReplyLost => {
                "TRYAGAIN its long reply was lost when a leader or slot moved, and later reads of its pipeline have seen \
                 older data"
            }
            Self::QueueTimeout => {
                "TRYAGAIN earlier transactions on its keys take too long. Nothing was executed"
            }
            Self::LockTimeout => {
                "TRYAGAIN another transaction holds one of the keys. Nothing was executed"
            }
            Self::TooManyTxnRetries => {
                "ERR too many steps wait for keys of other slots: do less in one call, or give the keys the same {tag}. \
                 Nothing was executed"
            }
            Self::BatchFailed | Self::NoRoom | Self::TimerOnly => "TRYAGAIN nothing was executed",
            Self::NoScript => "NOSCRIPT No matching script. Please use EVAL.",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients decide whether to retry from an error's first word, and the gateway from its internal code. If the two
    /// disagreed, a command could run twice.
    #[test]
    fn failure_text_matches_its_error_class() {
        use Refusal::*;
        use Rejection::*;
        let rejections = [Unreachable, NoLeader, SlotMoving, TimedOut, Overloaded, SessionsFull]
            .into_iter()
            .chain([MemoryFull, DiskFull, NotANumber, Overflow, ValueTooLarge, Aborted])
            .chain([WrongType, Denied, UnknownCommand, Malformed, Closed]);
        let refusals = [OverMemoryBudget, LaterCommandsAlreadyStarted, QueueTimeout, LockTimeout]
            .into_iter()
            .chain([TooManyTxnRetries, BatchFailed, TimerOnly, NoScript])
            .chain([NoRoom, LongReplyLost]);
        let partial =
            Failure::partly_executed(PartialExecution::SomeKeys, Failure::Rejected(TimedOut));
        let others = [UNANSWERED_WRITE_FAILURE, BAD_REPLY, partial, Failure::SlotInOtherGroup];
        let failures = rejections.map(Failure::Rejected).chain(refusals.map(Failure::Refused));
        for failure in failures.chain(others) {
            let parsed_code = Failure::from_error(failure.to_string()).error_class();
            assert_eq!(parsed_code, failure.error_class(), "{failure}");
        }
    }
}
