//! Which data a cluster takes. Client ports do not tell the cluster version, so reads try its rules.

use sunstar_base::call::call_of;
use sunstar_base::limits::KEY_MAX;
use sunstar_base::{ClusterVersion, Slot};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::Client;
use sunstar_client::{Answer, ClientError, Command, Rejection, Reply};

/// The newest version that takes no more types and sizes than the cluster. If the user may not ask, it takes all.
///
/// # Errors
/// If a read gets no answer.
pub fn of_data(client: &mut Client) -> Result<ClusterVersion, Failure> {
    Ok(if !is_refused(client, b"EXISTS", &vec![b'k'; KEY_MAX + 1])? {
        ClusterVersion::NEWEST
    } else if is_refused(client, b"LLEN", b"k")? {
        ClusterVersion::SECOND
    } else {
        ClusterVersion::THIRD
    })
}

fn is_refused(client: &mut Client, command: &[u8], key: &[u8]) -> Result<bool, Failure> {
    let (slot, call) = (Slot::of_key(key), &call_of([command, key]));
    let ticket = client.submit(Command::CallSlot { slot, call, reads: true });
    match client.wait(ticket.map_err(Failure::failed)?).and_then(Answer::into_reply) {
        Ok(reply) => Ok(matches!(reply.value, Reply::Error(error) if error.starts_with("ERR"))),
        Err(ClientError::Rejected(Rejection::Malformed)) => Ok(false),
        Err(error) => Err(Failure::failed(format!("slot {slot} of the target: {error}"))),
    }
}
