//! The check of `--target` before a command that would otherwise wait long at a wrong port.

use sunstar_cli::failure::Failure;
use sunstar_client::Options;
use sunstar_client::blocking::{Client, ConnectError};
use sunstar_load_engine::{Protocol, ports};

use super::connection::access;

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

/// Checks addresses at which no node has answered.
///
/// # Errors
/// If every one speaks another protocol.
pub fn check_kind(addresses: &[String]) -> Result<(), Failure> {
    let wrong = ports::describe_wrong(addresses, Protocol::Native, access());
    wrong
        .map_or(Ok(()), |wrong| Err(Failure::unreachable(format!("wrong port: {wrong}; {REMEDY}"))))
}
