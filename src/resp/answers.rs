//! From the outcome of a command to its reply.

use sunstar_base::{ConnectionId, Mistake, Time, makes};
use sunstar_client::{Applied, Effect, Outcome, Rejection, Reply};
use sunstar_wire::resp::{Writer, elements_of};

use super::connection::{Connection, ReplyMode, Way};
use super::data::NOT_AN_INTEGER;
use super::errand::Step;
use super::reach::Reach;
use super::table::Command;

/// A command under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    pub(super) connection: ConnectionId,
    /// Its reply's, in the connection.
    pub(super) place: u64,
    /// Its reply is not sent.
    pub(super) silent: bool,
    pub(super) shape: Shape,
    pub(super) command: &'static Command,
    pub(super) reach: Reach,
    /// Where it begins in the bytes of its burst.
    pub(super) offset: usize,
    pub(super) began: Time,
}

/// What the answer becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// `+OK`.
    Ok,
    /// The number.
    Number,
    /// The value, if the key is there.
    Value,
    /// The reply to a call, as it is.
    Reply,
    /// The same of a transaction, whose null is an array's.
    Transaction,
    /// The same where other commands of the transaction are no part of the call.
    Queued,
    /// Part of the errand of this number.
    Step { errand: u64, step: Step },
}

/// What is said of a command that may have happened. Clients do not send it again by themselves.
pub(super) const UNCERTAIN: &str = "UNCERTAIN outcome unknown";

/// What is said of a command that was carried out and answered with what is no reply.
pub(super) const UNREADABLE: &str =
    "UNCERTAIN carried out, but the reply cannot be read: nodes differ in version";

impl Pending {
    /// Puts a connection's current command under way.
    pub(super) fn begin(
        state: &mut Connection,
        command: &'static Command,
        (reach, shape): (Reach, Shape),
        began: Time,
    ) -> Self {
        let (place, silent) = (state.begin(reach), state.reply_mode != ReplyMode::On);
        let (connection, offset) = (state.id, state.command_offset);
        Self { connection, place, silent, shape, command, reach, offset, began }
    }

    /// Whether it is a step of a blocking command. No other call keeps its connection to itself.
    pub(super) fn is_blocking(&self) -> bool {
        self.reach.way == Way::Node
    }

    /// Writes the reply.
    pub(super) fn answer(&self, outcome: &Outcome<'_>, writer: &mut Writer<'_>) {
        match outcome {
            Outcome::Applied(applied) => self.success(applied, writer),
            Outcome::Rejected(rejection) => writer.error(&refusal(*rejection)),
            Outcome::Unknown(_) if makes(Mistake::UncertainInvitesRetry) => {
                writer.error(&refusal(Rejection::TimedOut));
            }
            Outcome::Unknown(_) => writer.error(UNCERTAIN),
        }
    }

    fn success(&self, applied: &Applied<'_>, writer: &mut Writer<'_>) {
        match (self.shape, applied.effect) {
            (Shape::Ok | Shape::Queued | Shape::Step { .. }, _) => writer.ok(),
            (Shape::Number, _) => writer.integer(applied.number),
            (Shape::Value, Effect::Done) => writer.bulk(applied.value),
            (Shape::Value, _) => writer.null(),
            (Shape::Transaction, _) if applied.value == b"_\r\n" => writer.null_array(),
            (Shape::Reply | Shape::Transaction, _) => write_encoded(applied.value, writer),
        }
    }
}

/// The reply to a call, still encoded, or the error that is told of it.
pub(super) fn reply_of(outcome: &Outcome<'_>) -> Result<Vec<u8>, String> {
    match outcome {
        Outcome::Applied(applied) => match applied.value {
            [b'-', text @ .., b'\r', b'\n'] => Err(String::from_utf8_lossy(text).into_owned()),
            reply => Ok(reply.to_vec()),
        },
        Outcome::Rejected(rejection) => Err(refusal(*rejection)),
        Outcome::Unknown(_) => Err(UNCERTAIN.to_owned()),
    }
}

/// The replies to a transaction's commands; `None` if a watched key had changed.
pub(super) fn elements_in(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    Some(elements_of(reply)?.into_iter().map(Vec::from).collect())
}

/// Whether a group of an older cluster version did not know the call. Only for calls that take keys of any type.
pub(super) fn is_unknown_call(error: &str) -> bool {
    error.starts_with("ERR unknown command") || error == refusal(Rejection::UnknownCommand)
}

/// Writes the reply to a call in the connection's protocol.
#[inline]
pub(super) fn write_encoded(reply: &[u8], writer: &mut Writer<'_>) {
    if writer.resp3(reply).is_err() {
        writer.error(UNREADABLE);
    }
}

/// Writes a reply that was read.
pub(super) fn write_reply(reply: &Reply, writer: &mut Writer<'_>) {
    match reply {
        Reply::Simple(text) => writer.simple(text),
        Reply::Error(text) => writer.error(text),
        Reply::Integer(number) => writer.integer(*number),
        Reply::Bulk(bytes) => writer.bulk(bytes),
        Reply::Null => writer.null(),
        Reply::Array(values) => write_array(values, writer),
        Reply::Map(pairs) => {
            writer.map(pairs.len());
            for (key, value) in pairs {
                write_reply(key, writer);
                write_reply(value, writer);
            }
        }
    }
}

/// The same of an array's elements.
pub(super) fn write_array(values: &[Reply], writer: &mut Writer<'_>) {
    writer.array(values.len());
    for value in values {
        write_reply(value, writer);
    }
}

/// What is said of a command that did not and will not happen. Clients of Redis send a command again
/// by themselves after `CLUSTERDOWN` and `TRYAGAIN`.
pub(super) fn refusal(rejection: Rejection) -> String {
    match rejection {
        // Every release knows the gateway's operations, so the cause is the key's type.
        Rejection::UnknownCommand => {
            "WRONGTYPE Operation against a key holding the wrong kind of value".to_owned()
        }
        Rejection::NotANumber => NOT_AN_INTEGER.to_owned(),
        Rejection::Overflow => "ERR increment or decrement would overflow".to_owned(),
        Rejection::ValueTooLarge => {
            "ERR string exceeds maximum allowed size (proto-max-bulk-len)".to_owned()
        }
        Rejection::MemoryFull => {
            "OOM command not allowed when used memory > 'maxmemory'.".to_owned()
        }
        Rejection::DiskFull => {
            "MISCONF Errors writing to the AOF file: No space left on device".to_owned()
        }
        Rejection::Unreachable
        | Rejection::NoLeader
        | Rejection::SlotMoving
        | Rejection::TimedOut
        | Rejection::Closed => format!("CLUSTERDOWN The cluster is down: {rejection}"),
        Rejection::Overloaded => format!("TRYAGAIN {rejection}"),
        other => format!("ERR {other}"),
    }
}
