//! Tells a wrong port from a node that does not answer yet.
//!
//! A client retries until its timeout, which is right for a node that restarts. But a node has several ports, and
//! waiting helps at only one of them.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use sunstar_base::Micros;
use sunstar_client::blocking::Client;
use sunstar_client::{Access, Options};
use sunstar_tls::Stream;

use super::options::Protocol;

/// How long the nodes may take before their ports are in doubt.
pub const DOUBT_AFTER: Micros = Micros::from_secs(1);

/// How long a port may take to show its protocol.
const ANSWER_TIME: Duration = Duration::from_secs(2);

/// Says what each address is, if all of them certainly speak something other than `wanted`.
pub fn describe_wrong(addresses: &[String], wanted: Protocol, access: &Access) -> Option<String> {
    let describe =
        |address: &String| Some(format!("{address} is {}", other_port(address, wanted, access)?));
    Some(addresses.iter().map(describe).collect::<Option<Vec<_>>>()?.join(", "))
}

fn other_port(address: &str, wanted: Protocol, access: &Access) -> Option<&'static str> {
    let wants_redis = wanted != Protocol::Native;
    match first_bytes(address, access).as_ref() {
        Ok(b"HTTP") => Some("an admin or other HTTP port"),
        Ok([b'-', code @ ..]) if code.iter().all(u8::is_ascii_uppercase) => {
            (!wants_redis).then_some("a Redis port")
        }
        _ => (wants_redis && is_native(address, access)).then_some("a port for native clients"),
    }
}

/// One request serves HTTP and Redis, to which it is a `GET` with too many arguments.
fn first_bytes(address: &str, access: &Access) -> io::Result<[u8; 4]> {
    let mut stream = connect(address, access, ANSWER_TIME)?;
    stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n")?;
    let mut start = [0; 4];
    stream.read_exact(&mut start)?;
    Ok(start)
}

fn is_native(address: &str, access: &Access) -> bool {
    let options = Options::default().with_operation_timeout(ANSWER_TIME);
    Client::connect_with(&[address], options, access).is_ok()
}

/// Connects to the first address of a name where somebody listens, with TLS if `access` has it. Each read and
/// write may take `timeout` too.
///
/// # Errors
/// If nobody does at any.
pub fn connect(address: &str, access: &Access, timeout: Duration) -> io::Result<Box<dyn Stream>> {
    let stream = connect_plain(address, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(match &access.tls {
        Some(tls) => tls.connect(address)?.over(stream),
        None => Box::new(stream),
    })
}

fn connect_plain(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let targets: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    let mut failed = io::Error::other(format!("{address} names no address"));
    // One that is silent leaves time for the others.
    let share = timeout / u32::try_from(targets.len().max(1)).unwrap_or(u32::MAX);
    for target in targets {
        match TcpStream::connect_timeout(&target, share) {
            Ok(stream) => return Ok(stream),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}
