//! A blocking RESP2 connection to Redis.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use sunstar_base::limits::LONG_VALUE_MAX;
use sunstar_client::Reply;
use sunstar_tls::Stream;
use sunstar_wire::resp::{Protocol, Writer};

use super::endpoint::Endpoint;
use super::replies::Replies;
use super::trouble::{Trouble, is_refusal};

pub(super) struct Connection {
    replies: Replies<BufReader<Box<dyn Stream>>>,
    /// The same socket, to set its timeout.
    socket: TcpStream,
    unsent: Vec<u8>,
    /// How often it has read settings.
    pub(super) config_calls: u64,
}

/// Redis' default `repl-timeout`.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_mins(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const PAYLOAD_MAX: usize = 2 << 30;
pub(super) const DEPTH_MAX: usize = 16;

impl Connection {
    pub(super) fn open(endpoint: &Endpoint) -> Result<Self, Trouble> {
        let socket = connect(endpoint)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(SILENCE_TIMEOUT))?;
        socket.set_write_timeout(Some(SILENCE_TIMEOUT))?;
        let stream: Box<dyn Stream> = match &endpoint.tls {
            None => Box::new(socket.try_clone()?),
            Some(tls) => tls.connect(&endpoint.to_string())?.over(socket.try_clone()?),
        };
        let replies = Replies { input: BufReader::with_capacity(256 << 10, stream), consumed: 0 };
        let mut connection = Self { replies, socket, unsent: Vec::new(), config_calls: 0 };
        if !endpoint.credentials.is_empty() {
            let command = [&[b"AUTH".to_vec()], &endpoint.credentials[..]].concat();
            // Not Redis' own words: they may quote the arguments.
            if let Reply::Error(_) = connection.try_call(&command)? {
                return Err(Trouble::source("it refuses the user or password"));
            }
        }
        Ok(connection)
    }

    /// Runs a command that must succeed.
    pub(super) fn call(&mut self, command: &[&str]) -> Result<Reply, Trouble> {
        match self.try_call(command)? {
            error @ Reply::Error(_) => Err(Trouble::reply(command[0], &error)),
            reply => Ok(reply),
        }
    }

    /// Runs a command that returns text.
    pub(super) fn text(&mut self, command: &[&str]) -> Result<String, Trouble> {
        match self.call(command)? {
            Reply::Bulk(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            other => Err(Trouble::reply(command[0], &other)),
        }
    }

    /// A section of `INFO`; nothing if that is forbidden.
    pub(super) fn info(&mut self, section: &str) -> Result<String, Trouble> {
        match self.try_call(&["INFO", section])? {
            Reply::Bulk(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            reply if is_refusal(&reply) => Ok(String::new()),
            reply => Err(Trouble::reply("INFO", &reply)),
        }
    }

    /// The settings whose names match; none if `CONFIG GET` is forbidden.
    pub(super) fn settings(
        &mut self,
        pattern: &str,
    ) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Trouble> {
        self.config_calls += 1;
        let words = strings(self.try_call(&["CONFIG", "GET", pattern])?).unwrap_or_default();
        Ok(words.as_chunks().0.iter().cloned().map(|[name, value]| (name, value)).collect())
    }

    pub(super) fn try_call(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Reply, Trouble> {
        self.queue(command);
        self.send()?;
        self.receive()
    }

    pub(super) fn queue(&mut self, command: &[impl AsRef<[u8]>]) {
        let mut writer = Writer::new(&mut self.unsent, Protocol::Resp2);
        writer.array(command.len());
        for argument in command {
            writer.bulk(argument.as_ref());
        }
    }

    pub(super) fn send(&mut self) -> Result<(), Trouble> {
        self.replies.input.get_mut().write_all(&self.unsent)?;
        self.unsent.clear();
        Ok(self.replies.input.get_mut().flush()?)
    }

    /// Reads a value. A string above [`LONG_VALUE_MAX`] is cut to one byte more than that, so it is still too large.
    pub(super) fn receive(&mut self) -> Result<Reply, Trouble> {
        self.replies.value(DEPTH_MAX, LONG_VALUE_MAX)
    }

    /// Reads a reply to `DUMP`, which is cut only at [`PAYLOAD_MAX`].
    pub(super) fn receive_payload(&mut self) -> Result<Reply, Trouble> {
        self.replies.value(1, PAYLOAD_MAX)
    }

    /// Whether there is something to read within `timeout`.
    pub(super) fn has_input(&mut self, timeout: Duration) -> Result<bool, Trouble> {
        use ErrorKind::{Interrupted, WouldBlock};
        if !self.replies.input.buffer().is_empty() {
            return Ok(true);
        }
        self.socket.set_read_timeout(Some(timeout))?;
        let filled = self.replies.input.fill_buf().map(|_| true);
        self.socket.set_read_timeout(Some(SILENCE_TIMEOUT))?;
        match filled {
            Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => Ok(false),
            filled => Ok(filled?),
        }
    }

    /// The bytes as they come, for a snapshot.
    pub(super) fn raw(&mut self) -> impl Read {
        &mut self.replies.input
    }

    /// The next line that is not empty.
    pub(super) fn line(&mut self) -> Result<String, Trouble> {
        self.replies.line()
    }

    /// Bytes of all lines and values read so far.
    pub(super) const fn consumed(&self) -> u64 {
        self.replies.consumed
    }
}

/// The elements of an array of strings.
pub(super) fn strings(reply: Reply) -> Option<Vec<Vec<u8>>> {
    let Reply::Array(elements) = reply else { return None };
    let string = |element| if let Reply::Bulk(bytes) = element { Some(bytes) } else { None };
    elements.into_iter().map(string).collect()
}

fn connect(endpoint: &Endpoint) -> io::Result<TcpStream> {
    let addresses = (endpoint.host.as_str(), endpoint.port).to_socket_addrs()?;
    let mut socket = Err(io::Error::other("the name has no address"));
    for address in addresses {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    socket
}
