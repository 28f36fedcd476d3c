//! Converts a group's reply into what a client is sent.

use sunstar_base::ClusterVersion;
use sunstar_base::signal::Signal;
use sunstar_client::Reply;
use sunstar_commands::Command;
use sunstar_wire::resp::{Writer, elements_of};

use super::failure::{Failure, UNREADABLE};
use super::rope::{Rope, Shared};

/// The replies to a transaction's commands; `None` if a watched key had changed.
pub(crate) fn elements_in(reply: &Shared) -> Option<Vec<Rope>> {
    Some(elements_of(reply)?.into_iter().map(|element| reply.share(element).into()).collect())
}

/// Writes the reply to a call in the connection's protocol.
#[inline]
pub(crate) fn write_encoded(reply: &[u8], writer: &mut Writer<'_>) {
    if reply.starts_with(b"-")
        && let Some(error) = awaits_upgrade(reply)
    {
        writer.error(&error);
    } else if writer.resp3(reply).is_err() {
        write_failure(&UNREADABLE, writer);
    }
}

#[cold]
pub(crate) fn write_failure(failure: &Failure, writer: &mut Writer<'_>) {
    writer.error(&failure.to_string());
}

/// Explains an error, if it says that a command is unknown which only needs the upgrade to be finished. Groups cannot:
/// until then they reply exactly as older nodes do.
#[cold]
fn awaits_upgrade(reply: &[u8]) -> Option<String> {
    let Signal::UnknownCommand { name } = Signal::in_reply(reply)? else { return None };
    // Commands up to cluster version 3 keep the error that releases have given for them.
    let version = Command::of_call(name)?.version;
    if ClusterVersion::THIRD.rules().knows_commands_of(version) {
        return None;
    }
    Some(format!(
        "ERR unknown command '{}': it needs cluster version {version}: finish the upgrade of all nodes",
        name.escape_ascii()
    ))
}

/// Writes a decoded reply.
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

/// Writes the names of flags as a set.
pub(crate) fn write_names(names: impl Iterator<Item = String>, writer: &mut Writer<'_>) {
    let names: Vec<_> = names.collect();
    writer.simple_set(&names.iter().map(String::as_str).collect::<Vec<_>>());
}

/// Writes an array of decoded replies.
pub(crate) fn write_array(values: &[Reply], writer: &mut Writer<'_>) {
    writer.array(values.len());
    for value in values {
        write_reply(value, writer);
    }
}
