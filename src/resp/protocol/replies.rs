//! From what a group has answered to what a client is told.

use sunstar_base::ClusterVersion;
use sunstar_client::{Outcome, Rejection, Reply};
use sunstar_commands::Command;
use sunstar_wire::resp::{Writer, elements_of};

use super::errors::{NOT_AN_INTEGER, VALUE_TOO_LARGE};
use super::rope::{Rope, Shared};

/// What is said of a command that may have happened. Clients do not send it again by themselves.
pub(crate) const UNCERTAIN: &str = "UNCERTAIN outcome unknown";

/// What is said of a command that was executed and answered with what is no reply.
pub(crate) const UNREADABLE: &str =
    "UNCERTAIN carried out, but the reply cannot be read: nodes differ in version";

/// The reply to a call, still encoded, or the error that is told of it.
pub(crate) fn reply_of<'a>(outcome: &Outcome<'a>) -> Result<&'a [u8], String> {
    match outcome {
        Outcome::Applied(applied) => match applied.value {
            [b'-', text @ .., b'\r', b'\n'] => Err(String::from_utf8_lossy(text).into_owned()),
            reply => Ok(reply),
        },
        Outcome::Rejected(rejection) => Err(refusal(*rejection)),
        Outcome::Unknown(_) => Err(UNCERTAIN.to_owned()),
    }
}

/// The replies to a transaction's commands; `None` if a watched key had changed.
pub(crate) fn elements_in(reply: &Shared) -> Option<Vec<Rope>> {
    Some(elements_of(reply)?.into_iter().map(|element| reply.share(element).into()).collect())
}

/// Whether a group of an older cluster version did not know the call. Only for calls that take keys of any type.
pub(crate) fn is_unknown_call(error: &str) -> bool {
    error.starts_with("ERR unknown command") || error == refusal(Rejection::UnknownCommand)
}

/// Writes the reply to a call in the connection's protocol.
#[inline]
pub(crate) fn write_encoded(reply: &[u8], writer: &mut Writer<'_>) {
    if let [b'-', error @ ..] = reply
        && let Some(error) = awaits_upgrade(error)
    {
        writer.error(&error);
    } else if writer.resp3(reply).is_err() {
        writer.error(UNREADABLE);
    }
}

/// Explains an error, if it says that a command is unknown which only needs the upgrade to be finished. Groups cannot:
/// until then they reply exactly as older nodes do.
#[cold]
fn awaits_upgrade(error: &[u8]) -> Option<String> {
    let name = error.strip_prefix(b"ERR unknown command '")?.split(|&byte| byte == b'\'').next()?;
    // Commands of released versions keep the error that they have had.
    let version = Some(Command::of_call(name)?.version).filter(|it| *it > ClusterVersion::THIRD)?;
    Some(format!(
        "ERR unknown command '{}': it needs cluster version {version}: finish the upgrade of all nodes",
        name.escape_ascii()
    ))
}

/// Writes a reply that was read.
pub(crate) fn write_reply(reply: &Reply, writer: &mut Writer<'_>) {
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

/// Writes a set of flags.
pub(crate) fn write_names(names: impl Iterator<Item = String>, writer: &mut Writer<'_>) {
    let names: Vec<_> = names.collect();
    writer.simple_set(&names.iter().map(String::as_str).collect::<Vec<_>>());
}

/// Writes an array of replies that were read.
pub(crate) fn write_array(values: &[Reply], writer: &mut Writer<'_>) {
    writer.array(values.len());
    for value in values {
        write_reply(value, writer);
    }
}

/// What is said of a command that did not and will not happen. Clients of Redis send a command again
/// by themselves after `CLUSTERDOWN` and `TRYAGAIN`.
pub(crate) fn refusal(rejection: Rejection) -> String {
    match rejection {
        // Every release knows the gateway's operations, so the cause is the key's type.
        Rejection::UnknownCommand => {
            "WRONGTYPE Operation against a key holding the wrong kind of value".to_owned()
        }
        Rejection::NotANumber => NOT_AN_INTEGER.to_owned(),
        Rejection::Overflow => "ERR increment or decrement would overflow".to_owned(),
        Rejection::ValueTooLarge => VALUE_TOO_LARGE.to_owned(),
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
