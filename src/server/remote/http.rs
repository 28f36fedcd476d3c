//! Requests to an administration port: `hyper` on one blocking connection each.
//!
//! Nothing here reads a proxy from the environment, follows a redirect or repeats a request. So credentials go only to
//! the address that was named, and a change is sent once.

use std::error::Error;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::rt::ReadBufCursor;
use sunstar_admin::{CLUSTER_HEADER, GroupRefusal, PROGRAM_HEADER, parse_cluster_header};
use sunstar_base::ClusterId;
use sunstar_client::Credentials;
use sunstar_tls::{Stream, explain};

use super::connection::{auth_and_tls, connect};

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub code: u16,
    /// The whole body.
    pub body: Vec<u8>,
}

impl Response {
    /// Whether the node has not loaded its cores yet. Until then it answers 503 with the code `recovering:` and its progress.
    pub fn is_starting(&self) -> bool {
        self.code == 503 && self.body.starts_with(b"recovering:")
    }

    /// Returns the body of an error response as a human-readable message.
    pub fn error_message(&self) -> String {
        match serde_json::from_slice(&self.body) {
            Ok(GroupRefusal { message, remedy, .. }) => format!("{message}; {remedy}"),
            Err(_) => String::from_utf8_lossy(&self.body).trim().to_owned(),
        }
    }
}

/// Sends a GET for `path` to `address` (host:port). `timeout` applies to connecting and to each read.
///
/// # Errors
/// If no HTTP response arrives in time.
pub fn get(address: &str, path: &str, timeout: Duration) -> io::Result<Response> {
    send(ClusterId(0), address, path, None, timeout)
}

/// Sends a POST with a JSON `body`, otherwise like `get`.
///
/// # Errors
/// If no HTTP response arrives in time.
pub fn post(address: &str, path: &str, body: &str, timeout: Duration) -> io::Result<Response> {
    send(ClusterId(0), address, path, Some(body), timeout)
}

/// Sends a POST with `body`, or a GET without one. A nonzero `cluster` makes nodes of other clusters reject it.
pub(crate) fn send(
    cluster: ClusterId,
    address: &str,
    path: &str,
    body: Option<&str>,
    timeout: Duration,
) -> io::Result<Response> {
    let mut request = match body {
        Some(_) => Request::post(path).header(CONTENT_TYPE, "application/json"),
        None => Request::get(path),
    };
    if cluster != ClusterId(0) {
        request = request.header(CLUSTER_HEADER, format!("{:016x}", cluster.0));
    }
    Ok(send_request(connect(address, timeout)?, address, request, body.unwrap_or_default())?.0)
}

/// Sends a GET, and also returns the node's cluster ID.
pub(crate) fn get_response_and_cluster_id(
    address: &str,
    path: &str,
    timeout: Duration,
) -> io::Result<ResponseWithClusterId> {
    send_request(connect(address, timeout)?, address, Request::get(path), "")
}

/// A response and the cluster ID in its headers. Nodes omit the ID while starting, and before release 0.1.5.
type ResponseWithClusterId = (Response, Option<ClusterId>);

fn send_request(
    stream: Box<dyn Stream>,
    address: &str,
    request: Builder,
    body: &str,
) -> io::Result<ResponseWithClusterId> {
    let mut request =
        request.header(HOST, address).header(CONNECTION, "close").header(PROGRAM_HEADER, "1");
    if let Some((user, password)) = auth_and_tls().credentials.as_ref().map(Credentials::parts) {
        let login = BASE64_STANDARD.encode([user, password].join(&b':'));
        request = request.header(AUTHORIZATION, format!("Basic {login}"));
    }
    let request = request.body(body.to_owned()).map_err(io::Error::other)?;
    round_trip(stream, request).map_err(|error| describe_error(&*error))
}

/// Converts an HTTP error into a readable one. It blames a wrong port only if the response was not HTTP.
fn describe_error(error: &(dyn Error + 'static)) -> io::Error {
    let mut causes = std::iter::successors(Some(error), |&it| it.source());
    let is_foreign = error.downcast_ref::<hyper::Error>().is_none_or(hyper::Error::is_parse);
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) if cause.kind() == ErrorKind::WouldBlock => {
            io::Error::new(cause.kind(), "it has not answered in time")
        }
        Some(cause) if cause.kind() != ErrorKind::UnexpectedEof => {
            io::Error::new(cause.kind(), cause.to_string())
        }
        None if is_foreign => {
            io::Error::other("it does not speak HTTP, so it is not an admin port")
        }
        _ => io::Error::new(
            ErrorKind::UnexpectedEof,
            "it closed the connection before it had answered, as a node does that stops",
        ),
    }
}

fn round_trip(
    stream: Box<dyn Stream>,
    request: Request<String>,
) -> Result<ResponseWithClusterId, Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) =
        block_on(http1::handshake(BlockingStream { stream, has_sent_request: false }), || {})?;
    let mut connection = Some(connection);
    // Drop the connection once it finishes, so that its error reaches the future awaiting the headers or the body.
    let mut advance = || {
        let context = &mut Context::from_waker(Waker::noop());
        connection.take_if(|connection| Pin::new(connection).poll(context).is_ready());
    };
    let (head, body) = block_on(sender.send_request(request), &mut advance)?.into_parts();
    let body = block_on(Limited::new(body, RESPONSE_MAX).collect(), advance)?;
    let response = Response { code: head.status.as_u16(), body: body.to_bytes().into() };
    Ok((response, parse_cluster_header(&head.headers)))
}

/// Calls `advance` until `future` is ready. This does not spin, because `advance` blocks while it waits for the node.
fn block_on<T>(future: impl Future<Output = T>, mut advance: impl FnMut()) -> T {
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => return output,
            Poll::Pending => advance(),
        }
    }
}

/// Adapts a blocking stream to `hyper`'s I/O traits.
struct BlockingStream {
    stream: Box<dyn Stream>,
    /// Whether the request was written. `hyper` reads first, which would otherwise block until the timeout.
    has_sent_request: bool,
}

impl hyper::rt::Read for BlockingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_sent_request {
            return Poll::Pending;
        }
        let mut bytes = vec![0; buffer.remaining()];
        match self.stream.read(&mut bytes) {
            Ok(count) => buffer.put_slice(&bytes[..count]),
            Err(error) if error.kind() == ErrorKind::Interrupted => return Poll::Pending,
            // A starting node closes without a TLS `close_notify`. `hyper` still detects a truncated body.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {}
            Err(error) => return Poll::Ready(Err(explain(error))),
        }
        Poll::Ready(Ok(()))
    }
}

impl hyper::rt::Write for BlockingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_sent_request = true;
        Poll::Ready(self.stream.write_all(bytes).map(|()| bytes.len()).map_err(explain))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.stream.flush().map_err(explain))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The status code and body of an HTTP response, for tests and fuzz targets.
pub fn parse_response(bytes: &[u8]) -> Option<(u16, Vec<u8>)> {
    /// A mock stream that discards writes and returns canned bytes.
    struct CannedStream(Cursor<Vec<u8>>);
    impl Read for CannedStream {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(buffer)
        }
    }
    impl Write for CannedStream {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let node = Box::new(CannedStream(Cursor::new(bytes.to_vec())));
    round_trip(node, Request::default()).ok().map(|(it, _)| (it.code, it.body))
}

/// The size limit of a response. The status of a large node is only a few hundred kilobytes.
const RESPONSE_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::parse_response as parse;

    #[test]
    fn answers_are_read_plain_and_chunked() {
        let plain = parse(b"HTTP/1.1 200 OK\r\nA: b\r\n\r\n{}").expect("valid");
        assert_eq!(plain, (200, b"{}".to_vec()));
        let head = "HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n";
        let bytes = format!("{head}3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n");
        let chunked = parse(bytes.as_bytes()).expect("valid");
        assert_eq!(chunked, (503, b"abcde".to_vec()));
    }

    #[test]
    fn non_http_response_is_rejected() {
        for bad in [&b""[..], b"hello\r\n\r\n", b"HTTP/1.1 abc\r\n\r\n", b"HTTP/1.1 200 OK\r\n"] {
            assert!(parse(bad).is_none());
        }
        let endless = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n";
        assert!(parse(endless).is_none());
        assert!(parse(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}").is_none());
    }
}
