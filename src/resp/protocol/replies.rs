//! Converts a group's reply into what a client is sent.

use sunstar_base::ClusterVersion;
use sunstar_base::signal::Signal;
use sunstar_commands::Command;
use sunstar_wire::resp::{Writer, elements_of};

use super::failure::{BAD_REPLY, Failure};
use super::rope::{Rope, SharedBytes};

/// The replies to a transaction's commands; `None` if a watched key had changed.
pub(crate) fn split_exec_reply(reply: &SharedBytes) -> Option<Vec<Rope>> {
    Some(elements_of(reply)?.into_iter().map(|element| reply.slice_ref(element).into()).collect())
}

/// Writes the reply to a call in the connection's protocol.
#[inline]
pub(crate) fn write_encoded(reply: &[u8], writer: &mut Writer<'_>) {
    if reply.starts_with(b"-")
        && let Some(error) = upgrade_pending_error(reply)
    {
        writer.error(&error);
    } else if writer.resp3(reply).is_err() {
        write_failure(&BAD_REPLY, writer);
    }
}

#[cold]
pub(crate) fn write_failure(failure: &Failure, writer: &mut Writer<'_>) {
    writer.error(&failure.to_string());
}

/// Adds "finish the upgrade" to an unknown-command error if the command needs a newer cluster version. The gateway does
/// this, because during an upgrade every replica must reply exactly as the older nodes do.
#[cold]
fn upgrade_pending_error(reply: &[u8]) -> Option<String> {
    let Signal::UnknownCommand { name } = Signal::in_reply(reply)? else { return None };
    // For commands of cluster version 3 or older, keep the error text of earlier releases.
    let version = Command::by_call_name(name)?.version;
    if ClusterVersion::THIRD.rules().knows_commands_of(version) {
        return None;
    }
    Some(needs_version_error(name, version))
}

/// The error for the command `name`, which the cluster lacks until it has `version`.
pub(crate) fn needs_version_error(name: &[u8], version: ClusterVersion) -> String {
    format!(
        "ERR unknown command '{}': it needs cluster version {version}: finish the upgrade of all nodes",
        name.escape_ascii()
    )
}
