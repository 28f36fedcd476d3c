//! A minimal HTTP/1.0 client for admin ports. A response body ends when the connection closes.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::wait::TIMEOUT;

/// Returns the status code and the body of `path`.
///
/// # Errors
/// If nobody answers, or not with HTTP.
pub fn get(address: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    request(address, &format!("GET {path}"), &[], "", TIMEOUT)
}

/// Posts `body` to `path`, and returns the status code and the body of the answer.
///
/// # Errors
/// If nobody answers, or not with HTTP.
pub fn post(address: SocketAddr, path: &str, body: &str) -> io::Result<(u16, String)> {
    request(address, &format!("POST {path}"), &[], body, TIMEOUT)
}

/// Any request. `route` is a method and a path, such as `GET /status`; each header is `Name: value`.
///
/// # Errors
/// If nobody answers within `timeout`, or not with HTTP.
pub fn request(
    address: SocketAddr,
    route: &str,
    headers: &[&str],
    body: &str,
    timeout: Duration,
) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let mut head = vec![format!("{route} HTTP/1.0"), format!("Host: {address}")];
    head.push(format!("Content-Length: {}", body.len()));
    head.extend(headers.iter().map(ToString::to_string));
    stream.write_all(format!("{}\r\n\r\n{body}", head.join("\r\n")).as_bytes())?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply)?;
    parse(&reply).ok_or_else(|| io::Error::other(format!("not HTTP: {reply:?}")))
}

fn parse(reply: &str) -> Option<(u16, String)> {
    let (head, body) = reply.split_once("\r\n\r\n")?;
    let (_, code) = head.split_once(' ')?;
    Some((code.get(..3)?.parse().ok()?, body.to_owned()))
}
