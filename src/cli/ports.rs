//! Distinguishes a wrong port from a node that does not answer yet.
//!
//! A client retries until its timeout, which is right for a node that restarts. But a node has several ports, and
//! waiting helps at only one of them.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::num::NonZeroU16;
use std::time::Duration;

use sunstar_base::limits::HANDSHAKE_BODY_MAX;
use sunstar_base::{AlignedBuf, GroupId, Micros};
use sunstar_client::blocking::Client;
use sunstar_client::{Access, Credentials, Options};
use sunstar_tls::Stream;
use sunstar_wire::frame::{Frame, FrameScan, PROTOCOL_VERSION, scan_frame};
use sunstar_wire::handshake::{ClientHello, ClientHelloReply, PeerHello, PeerHelloReply};

/// How long to wait for a response before probing whether the port speaks another protocol.
pub const WRONG_PROTOCOL_PROBE_DELAY: Micros = Micros::from_secs(1);

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Expands a bare port to a loopback address, so that the short form never exposes a node to the network. Port 0 is
/// left unchanged, since it means "off" to Redis users.
pub fn with_default_host(address: &str) -> String {
    let port = address.parse::<NonZeroU16>();
    port.map_or_else(|_| address.to_owned(), |port| format!("127.0.0.1:{port}"))
}

/// Parses a server address: `host:port`, or a bare port.
///
/// # Errors
/// If `text` has no valid host or port.
pub fn parse_target(text: &str) -> Result<String, String> {
    let address = with_default_host(text.trim());
    match address.rsplit_once(':') {
        Some((host, port))
            if !host.is_empty() && port.parse::<NonZeroU16>().is_ok() && !host.contains('/') =>
        {
            Ok(address)
        }
        _ => Err("write HOST:PORT, or a port alone for 127.0.0.1".to_owned()),
    }
}

/// Describes what listens at each address, if none of them speaks the wanted protocol (Redis or native).
pub fn describe_wrong_ports(
    addresses: &[String],
    wants_redis: bool,
    access: &Access,
) -> Option<String> {
    let describe = |address: &String| {
        Some(format!("{address} is {}", identify_wrong_port(address, wants_redis, access)?))
    };
    Some(addresses.iter().map(describe).collect::<Option<Vec<_>>>()?.join(", "))
}

fn identify_wrong_port(address: &str, wants_redis: bool, access: &Access) -> Option<&'static str> {
    match probe_with_http(address, access).as_ref() {
        Ok(b"HTTP") => Some("an admin or other HTTP port"),
        Ok([b'-', code @ ..]) if code.iter().all(u8::is_ascii_uppercase) => {
            (!wants_redis).then_some("a Redis port")
        }
        // A timeout suggests a starting or stalled node, so trying the other protocols would only time out too.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
                && !wants_redis =>
        {
            None
        }
        _ if is_peer_port(address, access).unwrap_or(false) => Some("a peer port, for other nodes"),
        _ => {
            (wants_redis && is_native_port(address, access)).then_some("a port for native clients")
        }
    }
}

/// Returns the start of the response to an HTTP request, which Redis sees as a `GET` with too many arguments.
fn probe_with_http(address: &str, access: &Access) -> io::Result<[u8; 4]> {
    let mut stream = connect(address, access, PROBE_TIMEOUT)?;
    stream.write_all(b"GET /livez HTTP/1.0\r\n\r\n")?;
    let mut start = [0; 4];
    stream.read_exact(&mut start)?;
    Ok(start)
}

/// Detects a peer port, which replies with a rejection to a handshake that has no cluster or node ID.
fn is_peer_port(address: &str, access: &Access) -> io::Result<bool> {
    let mut hello = Vec::new();
    PeerHello { protocol: PROTOCOL_VERSION, ..PeerHello::default() }.encode(&mut hello);
    exchange(connect(address, access, PROBE_TIMEOUT)?, &hello, |it| {
        PeerHelloReply::parse(it).is_ok()
    })
}

/// Returns what the node at a client port says of itself.
///
/// # Errors
/// If it does not answer so within `timeout`.
pub fn greet(address: &str, access: &Access, timeout: Duration) -> io::Result<ClientHelloReply> {
    let (mut hello, credentials) =
        (Vec::new(), access.credentials.as_ref().map(Credentials::parts));
    ClientHello::new(access.cluster, GroupId(0)).encode_with_credentials(credentials, &mut hello);
    exchange(connect(address, access, timeout)?, &hello, ClientHelloReply::parse)?
        .map_err(io::Error::other)
}

/// Sends a handshake, and parses the frame that answers it.
fn exchange<T>(
    mut stream: Box<dyn Stream>,
    hello: &[u8],
    parse: impl FnOnce(&Frame<'_>) -> T,
) -> io::Result<T> {
    stream.write_all(hello)?;
    stream.flush()?;
    let (mut received, mut bytes) = (AlignedBuf::new(), [0; 1_024]);
    loop {
        if let FrameScan::Frame(frame) =
            scan_frame(&received, HANDSHAKE_BODY_MAX).map_err(io::Error::other)?
        {
            return Ok(parse(&frame));
        }
        match stream.read(&mut bytes)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => received.extend_from_slice(&bytes[..count]),
        }
    }
}

fn is_native_port(address: &str, access: &Access) -> bool {
    let options = Options::default().with_operation_timeout(PROBE_TIMEOUT);
    Client::connect_with(&[address], options, access).is_ok()
}

/// Connects to the first reachable IP address of `address`, with TLS if `access` has it. `timeout` also applies to each
/// read and write.
///
/// # Errors
/// If no IP address accepts the connection.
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

/// Returns each address's connection error, or `None` if any address accepts a connection.
pub fn describe_closed_ports(addresses: &[String]) -> Option<String> {
    let describe = |address: &String| {
        Some(format!("{address}: {}", connect_plain(address, PROBE_TIMEOUT).err()?))
    };
    Some(addresses.iter().map(describe).collect::<Option<Vec<_>>>()?.join(", "))
}

/// Connects to the first reachable IP address of `address`, without TLS.
///
/// # Errors
/// If no IP address accepts the connection within its share of `timeout`.
pub fn connect_plain(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let targets: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    let mut failed = io::Error::other(format!("{address} names no address"));
    // Divide the timeout, so that one unresponsive IP address leaves time for the rest.
    let share = timeout / u32::try_from(targets.len().max(1)).unwrap_or(u32::MAX);
    for target in targets {
        match TcpStream::connect_timeout(&target, share) {
            Ok(stream) => return Ok(stream),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}
