//! Requests to an administration port: `hyper` on one connection each.
//!
//! Nothing here reads a proxy from the environment, follows a redirect or repeats a request. So credentials go only to
//! the address that was named, and a change is sent once.
//!
//! Each request blocks its thread on a `tokio` runtime of its own, so it must not be made from a task of another.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper_util::rt::TokioIo;
use sunstar_admin::{CLUSTER_HEADER, GroupRefusal, PROGRAM_HEADER, parse_cluster_header};
use sunstar_base::ClusterId;
use sunstar_cli::ports::connect_plain;
use sunstar_client::{Access, Credentials};
use sunstar_tls::{explain, explain_refusal};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::connection::auth_and_tls;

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

/// Sends a GET for `path` to `address` (host:port). `timeout` applies to connecting and to each wait for the node.
///
/// # Errors
/// If no HTTP response arrives in time.
pub fn get(address: &str, path: &str, timeout: Duration) -> io::Result<Response> {
    send(ClusterId(0), address, path, None, timeout)
}

/// Returns the body of a GET if it succeeds within two seconds, for a caller that can do without it.
pub fn try_get(access: &Access, address: &str, path: &str) -> Option<Vec<u8>> {
    let response = send_request(access, address, Request::get(path), "", Duration::from_secs(2));
    response.ok().filter(|it| it.0.code == 200).map(|it| it.0.body)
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
    Ok(send_request(auth_and_tls(), address, request, body.unwrap_or_default(), timeout)?.0)
}

/// Sends a GET, and also returns the node's cluster ID.
pub(crate) fn get_response_and_cluster_id(
    address: &str,
    path: &str,
    timeout: Duration,
) -> io::Result<ResponseWithClusterId> {
    send_request(auth_and_tls(), address, Request::get(path), "", timeout)
}

/// A response and the cluster ID in its headers. Nodes omit the ID while starting.
type ResponseWithClusterId = (Response, Option<ClusterId>);

fn send_request(
    access: &Access,
    address: &str,
    request: Builder,
    body: &str,
    timeout: Duration,
) -> io::Result<ResponseWithClusterId> {
    let mut request =
        request.header(HOST, address).header(CONNECTION, "close").header(PROGRAM_HEADER, "1");
    if let Some((user, password)) = access.credentials.as_ref().map(Credentials::parts) {
        let login = BASE64_STANDARD.encode([user, password].join(&b':'));
        request = request.header(AUTHORIZATION, format!("Basic {login}"));
    }
    let request = request.body(body.to_owned()).map_err(io::Error::other)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        round_trip(connect(access, address, timeout).await?, request, timeout).await
    })
}

/// A connection, with or without TLS.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

async fn connect(access: &Access, address: &str, timeout: Duration) -> io::Result<Box<dyn Stream>> {
    let socket = connect_plain(address, timeout)?;
    socket.set_nodelay(true)?;
    socket.set_nonblocking(true)?;
    let socket = TcpStream::from_std(socket)?;
    let Some(tls) = &access.tls else { return Ok(Box::new(socket)) };
    let (config, name) = tls.config_and_name(address)?;
    let session = within(timeout, TlsConnector::from(config).connect(name, socket)).await?;
    Ok(Box::new(session.map_err(|error| describe_error(&explain(error)))?))
}

async fn round_trip(
    stream: Box<dyn Stream>,
    request: Request<String>,
    timeout: Duration,
) -> io::Result<ResponseWithClusterId> {
    let (mut sender, connection) =
        http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // An error of the connection reaches the future that awaits the headers or the body.
    tokio::spawn(connection);
    let response = within(timeout, sender.send_request(request)).await?.map_err(|error| {
        // In TLS 1.3, a node refuses a client's certificate only after the client has finished its handshake.
        io_cause(&error).and_then(explain_refusal).unwrap_or_else(|| describe_error(&error))
    });
    let (head, frames) = response?.into_parts();
    let (mut frames, mut body) = (Limited::new(frames, RESPONSE_MAX), Vec::new());
    while let Some(frame) = within(timeout, frames.frame()).await? {
        let frame = frame.map_err(|error| describe_error(&*error))?;
        body.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok((Response { code: head.status.as_u16(), body }, parse_cluster_header(&head.headers)))
}

async fn within<T>(timeout: Duration, step: impl Future<Output = T>) -> io::Result<T> {
    let result = tokio::time::timeout(timeout, step).await;
    result.map_err(|_| io::Error::new(ErrorKind::TimedOut, "it has not answered in time"))
}

/// Converts an HTTP error into a readable one. It blames a wrong port only if the response was not HTTP.
fn describe_error(error: &(dyn Error + 'static)) -> io::Error {
    let is_foreign = error.downcast_ref::<hyper::Error>().is_none_or(hyper::Error::is_parse);
    match io_cause(error) {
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

fn io_cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    std::iter::successors(Some(error), |&it| it.source()).find_map(|cause| cause.downcast_ref())
}

/// The size limit of a response. The status of a large node is only a few hundred kilobytes.
const RESPONSE_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Asks a server that sends `answer`, and then closes the connection or else stays silent.
    fn ask(answer: &[u8], closes: bool, timeout: Duration) -> Result<Response, String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::scope(|scope| {
            let server = scope.spawn(|| {
                let (mut client, _) = listener.accept().unwrap();
                BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
                _ = client.write_all(answer);
                (!closes).then_some(client)
            });
            let result = get(&address, "/", timeout);
            server.join().unwrap();
            result.map_err(|error| error.to_string())
        })
    }

    const LONG: Duration = Duration::from_mins(1);
    const CUT_BODY: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}";

    #[test]
    fn a_redirect_is_returned_and_not_followed() {
        let answer = b"HTTP/1.1 307 Moved\r\nLocation: /other\r\nContent-Length: 2\r\n\r\n{}";
        let response = ask(answer, true, LONG).unwrap();
        assert_eq!((response.code, response.body), (307, b"{}".to_vec()));
    }

    #[test]
    fn a_failure_says_what_the_other_side_did() {
        assert!(ask(b"-ERR unknown\r\n", true, LONG).unwrap_err().contains("does not speak HTTP"));
        for answer in [b"", CUT_BODY] {
            assert!(ask(answer, true, LONG).unwrap_err().contains("closed the connection"));
            let silence = ask(answer, false, Duration::from_millis(200));
            assert_eq!(silence.unwrap_err(), "it has not answered in time");
        }
    }

    #[test]
    fn a_response_beyond_the_size_limit_is_refused() {
        let answer = [&b"HTTP/1.1 200 OK\r\n\r\n"[..], &vec![0; RESPONSE_MAX + 1]].concat();
        assert!(ask(&answer, true, LONG).is_err());
    }
}
