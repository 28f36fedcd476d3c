//! Detects which data a cluster accepts. Client ports do not report the cluster version, so probes test its rules.

use sunstar_base::call::call_of;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::{ClusterVersion, Slot};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::Client;
use sunstar_client::{Answer, ClientError, Command, Rejection, Reply};

/// Returns the newest cluster version that accepts the same types and sizes as the cluster. Sends only reads.
///
/// A probe that the user has no permission for counts as accepted.
///
/// # Errors
/// If a read gets no answer.
pub fn probe_data_types(client: &mut Client) -> Result<ClusterVersion, Failure> {
    let probes: [(&[&[u8]], _); 3] = [
        (&[b"LLEN", b"k"], ClusterVersion::SECOND),
        (&[b"EXISTS", &vec![b'k'; KEY_MAX + 1]], ClusterVersion::THIRD),
        (&[b"HTTL", b"k", b"FIELDS", b"1", b"f"], ClusterVersion::FOURTH),
    ];
    for (args, version_if_refused) in probes {
        let (slot, call) = (Slot::of_key(args[1]), &call_of(args));
        if error_reply(client, Command::CallSlot { slot, call, reads: true })?.starts_with("ERR") {
            return Ok(version_if_refused);
        }
    }
    Ok(ClusterVersion::NEWEST)
}

/// Returns the newest cluster version that loads the same backup formats as the cluster. Needs all permissions.
///
/// # Errors
/// If a probe gets no answer.
pub fn probe_backup_formats(client: &mut Client) -> Result<ClusterVersion, Failure> {
    let version = probe_data_types(client)?;
    if !version.rules().loads_piece_format_5() {
        return Ok(version);
    }
    // This write changes nothing: every cluster version rejects a chunk that ends after its format number. Version 5
    // rejects the number itself, with an error text that is fixed because replies are replicated state.
    let call = &call_of([&b"LOADSLOT"[..], b"0", &6_u16.to_le_bytes()]);
    let probe = Command::CallSlot { slot: Slot::of_key(b"k"), call, reads: false };
    let is_fifth = error_reply(client, probe)?.ends_with("reads formats 2 to 5");
    Ok(if is_fifth { ClusterVersion::FIFTH } else { version })
}

/// Runs `probe`, and returns the text of its error reply. The text is empty if the probe succeeded or was not permitted.
fn error_reply(client: &mut Client, probe: Command<'_>) -> Result<String, Failure> {
    let ticket = client.submit(probe).map_err(Failure::general)?;
    match client.wait(ticket).and_then(Answer::into_reply).map(|reply| reply.value) {
        Ok(Reply::Error(error)) => Ok(error),
        Ok(_) | Err(ClientError::Rejected(Rejection::Malformed)) => Ok(String::new()),
        Err(error) => {
            Err(Failure::general(format!("cannot detect the version of the target: {error}")))
        }
    }
}
