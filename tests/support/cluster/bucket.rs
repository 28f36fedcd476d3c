//! A local mock of the S3 operations that backups use. It can simulate outages.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{self, Sender};
use std::thread;

use crate::support::testbed;

/// The environment that an S3 client needs besides the endpoint.
pub(crate) const VARIABLES: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "test"),
    ("AWS_SECRET_ACCESS_KEY", "test"),
    ("AWS_REGION", "us-east-1"),
    ("AWS_ALLOW_HTTP", "true"),
];

pub(crate) struct Bucket {
    address: SocketAddr,
    statuses: Sender<Option<u16>>,
}

impl Bucket {
    /// Starts the mock on a thread that runs until the test process exits.
    pub(crate) fn start() -> Self {
        Self::silent_at(|_| false)
    }

    /// Starts a mock that never answers requests whose first line satisfies `is_ignored`.
    pub(crate) fn silent_at(is_ignored: fn(&str) -> bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound");
        let (statuses, changes) = mpsc::channel();
        let serve = move || {
            let (mut objects, mut forced) = (BTreeMap::new(), None);
            for stream in listener.incoming().flatten() {
                forced = changes.try_iter().last().unwrap_or(forced);
                _ = answer(&stream, &mut objects, forced, is_ignored);
            }
        };
        thread::Builder::new().spawn(serve).expect("a thread");
        Self { address, statuses }
    }

    /// Overrides the HTTP status of all further responses. The requests are still executed.
    pub(crate) fn answer_with(&self, status: Option<u16>) {
        self.statuses.send(status).expect("it runs");
    }

    /// Returns a `sunstar` command whose only S3 endpoint is this mock.
    pub(crate) fn command(&self) -> Command {
        let mut command = testbed().command();
        command.env_clear().env("AWS_ENDPOINT", format!("http://{}", self.address)).envs(VARIABLES);
        command
    }
}

fn answer(
    mut stream: &TcpStream,
    objects: &mut BTreeMap<String, Vec<u8>>,
    forced: Option<u16>,
    is_ignored: fn(&str) -> bool,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let words: Vec<_> = head.iter().take(1).flat_map(|line| line.split(' ')).collect();
    let [method, target, _] = words[..] else { return Ok(()) };
    if is_ignored(&head[0]) {
        return io::copy(&mut reader, &mut io::sink()).map(drop);
    }
    let key = target.trim_start_matches("/backups/");
    let (status, body) = match (method, objects.get(key)) {
        ("PUT", Some(_)) => (412, Vec::new()),
        ("PUT", None) => (200, objects.insert(key.to_owned(), body).unwrap_or_default()),
        (_, Some(object)) => (200, object.clone()),
        _ if target.contains("list-type") => (200, listing(objects).into_bytes()),
        _ => (404, Vec::new()),
    };
    let (status, body) = forced.map_or((status, body), |status| (status, Vec::new()));
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status} \r\nContent-Length: {length}\r\nETag: \"1\"\r\n\
         Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nConnection: close\r\n\r\n"
    )?;
    stream.write_all(&body)
}

fn listing(objects: &BTreeMap<String, Vec<u8>>) -> String {
    let mut text = "<ListBucketResult>".to_owned();
    for (key, object) in objects {
        let (size, date) = (object.len(), "<LastModified>2026-01-01T00:00:00Z</LastModified>");
        write!(text, "<Contents><Key>{key}</Key><Size>{size}</Size>{date}</Contents>")
            .expect("fits");
    }
    text + "</ListBucketResult>"
}
