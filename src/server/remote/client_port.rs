//! The check of `--target` before a command that would otherwise wait long at a wrong port.

use sunstar_base::ClusterId;
use sunstar_cli::failure::Failure;
use sunstar_cli::ports;
use sunstar_client::Options;
use sunstar_client::blocking::{Client, ConnectError};

use super::connection::access;
use super::identity;

const REMEDY: &str = "--target takes a node's --client-addr (port 7400 by default)";

/// Checks the addresses of `--target`. If they may still be right, it only says what the command waits for.
///
/// # Errors
/// If every address speaks another protocol, or the nodes refuse the client.
pub fn check(addresses: &[String]) -> Result<(), Failure> {
    let options = Options { operation_timeout: ports::DOUBT_AFTER, ..Options::default() };
    match Client::connect_with(addresses, options, access()) {
        Err(ConnectError::Unreachable { .. }) => {}
        outcome => return outcome.map(drop).map_err(Failure::unreachable),
    }
    check_kind(addresses)?;
    eprintln!("waiting for {} to answer; {REMEDY}", addresses.join(", "));
    Ok(())
}

/// The cluster that answers at the addresses of `--target`. A command with several clients gives it to each.
///
/// # Errors
/// If different clusters answer, or none.
pub fn cluster(addresses: &[String]) -> Result<ClusterId, Failure> {
    let identify = |address: &str| {
        let options = Options { operation_timeout: ports::DOUBT_AFTER, ..Options::default() };
        Some(Client::connect_with(&[address], options, access()).ok()?.cluster())
    };
    match identity::common(addresses, identify) {
        Ok(ClusterId(0)) => Client::connect_with(addresses, Options::default(), access())
            .map(|client| client.cluster())
            .map_err(Failure::unreachable),
        found => found.map_err(|cause| Failure::failed(format!("{cause}; check --target"))),
    }
}

/// Checks addresses at which no node has answered.
///
/// # Errors
/// If every one speaks another protocol.
pub fn check_kind(addresses: &[String]) -> Result<(), Failure> {
    let wrong = ports::describe_wrong(addresses, false, access());
    wrong
        .map_or(Ok(()), |wrong| Err(Failure::unreachable(format!("wrong port: {wrong}; {REMEDY}"))))
}
