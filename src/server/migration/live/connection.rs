//! A blocking RESP2 connection to Redis.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use sunstar_base::limits::LONG_VALUE_MAX;
use sunstar_client::Reply;
use sunstar_tls::Stream;
use sunstar_wire::resp::{Protocol, Writer};

use super::endpoint::Endpoint;
use super::error::{LiveError, LiveResult, is_command_denied};
use super::replies::ReplyReader;

pub(super) struct Connection {
    /// The incoming bytes. Replication reads a snapshot from here, which is no reply.
    pub(super) reply_reader: ReplyReader<BufReader<Box<dyn Stream>>>,
    /// A second handle to the socket, used to set its timeout.
    socket: TcpStream,
    send_buffer: Vec<u8>,
    pub(super) config_get_count: u64,
}

/// How long Redis may be unresponsive. Equals its default `repl-timeout`.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const DUMP_BYTES_MAX: usize = 2 << 30;
pub(super) const REPLY_DEPTH_MAX: usize = 16;

impl Connection {
    pub(super) fn open(endpoint: &Endpoint) -> LiveResult<Self> {
        let socket = connect(endpoint)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(IDLE_TIMEOUT))?;
        socket.set_write_timeout(Some(IDLE_TIMEOUT))?;
        let stream: Box<dyn Stream> = match &endpoint.tls {
            None => Box::new(socket.try_clone()?),
            Some(tls) => tls.connect(&endpoint.to_string())?.over(socket.try_clone()?),
        };
        let reply_reader =
            ReplyReader { input: BufReader::with_capacity(256 << 10, stream), bytes_read: 0 };
        let mut connection =
            Self { reply_reader, socket, send_buffer: Vec::new(), config_get_count: 0 };
        if !endpoint.credentials.is_empty() {
            let command = [&[b"AUTH".to_vec()], &endpoint.credentials[..]].concat();
            // Do not pass on Redis' error message, because it may quote the password.
            if let Reply::Error(_) = connection.try_call(&command)? {
                return Err(LiveError::permanent("it refuses the user or password"));
            }
        }
        Ok(connection)
    }

    /// Runs a command that must succeed.
    pub(super) fn call(&mut self, command: &[&str]) -> LiveResult<Reply> {
        match self.try_call(command)? {
            error @ Reply::Error(_) => Err(LiveError::bad_reply(command[0], &error)),
            reply => Ok(reply),
        }
    }

    pub(super) fn call_for_text(&mut self, command: &[&str]) -> LiveResult<String> {
        match self.call(command)? {
            Reply::Bulk(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            other => Err(LiveError::bad_reply(command[0], &other)),
        }
    }

    /// Returns a section of `INFO`, or an empty string if `INFO` is denied.
    pub(super) fn info(&mut self, section: &str) -> LiveResult<String> {
        match self.try_call(&["INFO", section])? {
            Reply::Bulk(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
            reply if is_command_denied(&reply) => Ok(String::new()),
            reply => Err(LiveError::bad_reply("INFO", &reply)),
        }
    }

    /// Returns the settings that match `pattern`, or none if `CONFIG GET` is denied.
    pub(super) fn config_get(&mut self, pattern: &str) -> LiveResult<BTreeMap<Vec<u8>, Vec<u8>>> {
        self.config_get_count += 1;
        let words = into_strings(self.try_call(&["CONFIG", "GET", pattern])?).unwrap_or_default();
        Ok(words.as_chunks().0.iter().cloned().map(|[name, value]| (name, value)).collect())
    }

    pub(super) fn try_call(&mut self, command: &[impl AsRef<[u8]>]) -> LiveResult<Reply> {
        self.queue(command);
        self.flush()?;
        self.receive()
    }

    pub(super) fn queue(&mut self, command: &[impl AsRef<[u8]>]) {
        let mut writer = Writer::new(&mut self.send_buffer, Protocol::Resp2);
        writer.array(command.len());
        for argument in command {
            writer.bulk(argument.as_ref());
        }
    }

    pub(super) fn flush(&mut self) -> LiveResult<()> {
        self.reply_reader.input.get_mut().write_all(&self.send_buffer)?;
        self.send_buffer.clear();
        Ok(self.reply_reader.input.get_mut().flush()?)
    }

    /// Reads a reply. Truncates a longer string to [`LONG_VALUE_MAX`] + 1 bytes, so that it still counts as too large.
    pub(super) fn receive(&mut self) -> LiveResult<Reply> {
        self.reply_reader.read_value(REPLY_DEPTH_MAX, LONG_VALUE_MAX)
    }

    /// Reads a reply to `DUMP`, which is truncated only at [`DUMP_BYTES_MAX`].
    pub(super) fn receive_dump(&mut self) -> LiveResult<Reply> {
        self.reply_reader.read_value(1, DUMP_BYTES_MAX)
    }

    /// Returns whether data is available to read, waiting for at most `timeout`.
    pub(super) fn has_input(&mut self, timeout: Duration) -> LiveResult<bool> {
        use ErrorKind::{Interrupted, WouldBlock};
        if !self.reply_reader.input.buffer().is_empty() {
            return Ok(true);
        }
        self.socket.set_read_timeout(Some(timeout))?;
        let filled = self.reply_reader.input.fill_buf().map(|_| true);
        self.socket.set_read_timeout(Some(IDLE_TIMEOUT))?;
        match filled {
            Err(error) if matches!(error.kind(), WouldBlock | Interrupted) => Ok(false),
            filled => Ok(filled?),
        }
    }
}

pub(super) fn into_strings(reply: Reply) -> Option<Vec<Vec<u8>>> {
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
