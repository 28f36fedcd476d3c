//! Detects which data a cluster accepts by sending test commands, as client ports do not report the cluster version.

use std::time::Duration;

use sunstar_base::call::call_of;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::restore::call_in_run;
use sunstar_base::{ClusterVersion, Slot};
use sunstar_cli::errln;
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::Client;
use sunstar_client::{Answer, ClientError, Command, Rejection, Reply};

use crate::admin_request::PollTimer;

/// How long to wait for a new cluster to upgrade from its initial cluster version, 1.
const FIRST_UPGRADE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the newest cluster version that accepts the same types and sizes as the cluster. Sends only reads.
///
/// A probe that the user has no permission for counts as accepted, with a warning.
///
/// # Errors
/// If a read gets no answer.
pub fn probe_version_by_types(client: &mut Client) -> Result<ClusterVersion, Failure> {
    let mut was_denied = false;
    let version = detect_version(|args| {
        let (slot, call) = (Slot::of_key(args[1]), &call_of(args));
        let reply = run_probe(client, Command::CallSlot { slot, call, reads: true })?;
        was_denied |= reply.is_none();
        Ok(matches!(reply, Some(Reply::Error(error)) if error.starts_with("ERR")))
    })?;
    if was_denied {
        errln!(
            "warning: the target's cluster version is unknown, because the user lacks +llen +exists +httl or %R~k*. \
             A cluster below version 5 may refuse data after its keys have been changed"
        );
    }
    Ok(version)
}

fn detect_version(
    mut is_refused: impl FnMut(&[&[u8]]) -> Result<bool, Failure>,
) -> Result<ClusterVersion, Failure> {
    let mut timer = PollTimer::with_timeout(FIRST_UPGRADE_TIMEOUT);
    while is_refused(&[b"LLEN", b"k"])? {
        if !timer.wait() {
            return Ok(ClusterVersion::SECOND);
        }
    }
    // `{k}` sends this probe to the same group as the others. Mid-upgrade, groups may be at different versions.
    let long_key = [&b"k{k}"[..], &vec![b'k'; KEY_MAX]].concat();
    Ok(if is_refused(&[b"EXISTS", &long_key])? {
        ClusterVersion::THIRD
    } else if is_refused(&[b"HTTL", b"k", b"FIELDS", b"1", b"f"])? {
        ClusterVersion::FOURTH
    } else {
        ClusterVersion::NEWEST
    })
}

/// Returns the newest cluster version that loads the same backup formats as the cluster. Needs all permissions.
///
/// # Errors
/// If a probe gets no answer.
pub fn probe_version_by_backups(client: &mut Client) -> Result<ClusterVersion, Failure> {
    // A cluster that a restore has closed would not answer the other probes. This one opens nothing, since no run is 0.
    let call = &call_in_run(0, &call_of(["OPEN"]));
    let probe = Command::CallSlot { slot: Slot::of_key(b"k"), call, reads: false };
    if run_probe(client, probe).is_ok_and(|it| it.is_some_and(|it| !matches!(it, Reply::Error(_))))
    {
        return Ok(ClusterVersion::NEWEST);
    }
    let version = probe_version_by_types(client)?;
    if !version.rules().loads_piece_format_5() {
        return Ok(version);
    }
    // Probe for backup format 7 by loading a piece that holds only the format number. Every cluster rejects that, so no
    // data changes. Older versions are recognized by their error texts, which are replicated and so never change.
    let call = &call_of([&b"LOADSLOT"[..], b"0", &7_u16.to_le_bytes()]);
    let probe = Command::CallSlot { slot: Slot::of_key(b"k"), call, reads: false };
    Ok(match run_probe(client, probe)? {
        Some(Reply::Error(error)) if error.ends_with("formats 2 to 5") => ClusterVersion::FIFTH,
        Some(Reply::Error(error)) if error.ends_with("formats 2 to 6") => ClusterVersion::SEVENTH,
        _ => version,
    })
}

/// Returns the reply to `probe`, or `None` if the user has no permission for it.
fn run_probe(client: &mut Client, probe: Command<'_>) -> Result<Option<Reply>, Failure> {
    let ticket = client.submit(probe).map_err(Failure::general)?;
    match client.wait(ticket).and_then(Answer::into_reply) {
        Ok(reply) => Ok(Some(reply.value)),
        Err(ClientError::Rejected(Rejection::Denied)) => Ok(None),
        Err(error) => {
            Err(Failure::general(format!("cannot detect the version of the target: {error}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_gets_time_to_adopt_its_version() {
        let mut refusals = 0..2;
        let version = detect_version(|_| Ok(refusals.next().is_some())).unwrap();
        assert_eq!(version, ClusterVersion::NEWEST);
    }
}
