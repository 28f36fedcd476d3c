//! Checks `--target` up front, so that a command does not wait for its whole timeout on a wrong port.

use sunstar_base::ClusterId;
use sunstar_cli::failure::Failure;
use sunstar_cli::{errln, ports};
use sunstar_client::Options;
use sunstar_client::blocking::{Client, ConnectError};

use super::cluster_id;
use super::connection::auth_and_tls;

const WRONG_PORT_HINT: &str = "--target takes a node's --client-addr (port 7400 by default)";

/// Checks the addresses of `--target`. If they are merely unresponsive, prints a notice and succeeds.
///
/// # Errors
/// If every address speaks another protocol, or the nodes refuse the client.
pub fn check_targets(addresses: &[String]) -> Result<(), Failure> {
    match connect_briefly(addresses) {
        Err(ConnectError::Unreachable { .. }) => {}
        outcome => return outcome.map(drop).map_err(Failure::no_response),
    }
    check_protocol(addresses)?;
    errln!("waiting for {} to answer; {WRONG_PORT_HINT}", addresses.join(", "));
    Ok(())
}

/// Returns the ID of the cluster at `--target`, so that all of a command's clients can be pinned to it.
///
/// # Errors
/// If different clusters answer, or none.
pub fn fetch_cluster_id(addresses: &[String]) -> Result<ClusterId, Failure> {
    let identify = |address: &str| Some(connect_briefly(&[address]).ok()?.cluster());
    match cluster_id::common_cluster_id(addresses, identify) {
        Ok(ClusterId(0)) => Client::connect_with(addresses, Options::default(), auth_and_tls())
            .map(|client| client.cluster())
            .map_err(Failure::no_response),
        found => found.map_err(|cause| Failure::general(format!("{cause}; check --target"))),
    }
}

/// Checks which protocol is spoken at addresses where no node has responded.
///
/// # Errors
/// If every address speaks another protocol.
pub fn check_protocol(addresses: &[String]) -> Result<(), Failure> {
    let wrong = ports::describe_wrong_ports(addresses, false, auth_and_tls());
    wrong.map_or(Ok(()), |wrong| {
        Err(Failure::no_response(format!("wrong port: {wrong}; {WRONG_PORT_HINT}")))
    })
}

fn connect_briefly(addresses: &[impl AsRef<str>]) -> Result<Client, ConnectError> {
    let options =
        Options { operation_timeout: ports::WRONG_PROTOCOL_PROBE_DELAY, ..Options::default() };
    Client::connect_with(addresses, options, auth_and_tls())
}
