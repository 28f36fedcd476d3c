//! The replica's side of Redis' replication protocol.

use std::io::{self, BufRead, Read, Write};
use std::time::Duration;

use sunstar_cli::failure::Failure;
use sunstar_client::Reply;
use sunstar_rdb::{Decoding, Error, Item, Reader};

use super::connection::{Connection, into_strings};
use super::endpoint::Endpoint;
use super::error::{LiveError, LiveResult, is_command_denied};
use crate::skipped::describe_rdb_error;

#[derive(Clone)]
pub(super) struct StreamPosition {
    /// The replication ID. It changes when the primary restarts or is replaced.
    pub(super) replication_id: String,
    pub(super) offset: u64,
}

pub(super) struct ReplicationLink {
    connection: Connection,
    /// The stream position after the last command returned, or else the snapshot's position.
    pub(super) position: StreamPosition,
    /// Whether the primary sends a snapshot before the replication stream.
    pub(super) is_full_resync: bool,
    /// The Redis database that is selected at the start of the replication stream, right after the snapshot.
    pub(super) initial_database: u64,
}

impl ReplicationLink {
    /// Sends `PSYNC` to continue from `resume`. The primary may choose a full resync. Returns `None` if it denies
    /// replication.
    pub(super) fn open(
        primary: &Endpoint,
        resume: Option<&StreamPosition>,
    ) -> LiveResult<Option<Self>> {
        let mut connection = Connection::open(primary)?;
        match connection.try_call(&["REPLCONF", "capa", "eof", "capa", "psync2"])? {
            reply if is_command_denied(&reply) => return Ok(None),
            reply @ Reply::Error(_) => return Err(LiveError::bad_reply("REPLCONF", &reply)),
            _ => {}
        }
        // Announce version 9, without which Valkey sends no hashes with expiring fields. Redis rejects this option.
        connection.try_call(&["REPLCONF", "version", "9.0.0"])?;
        let reply = match resume {
            Some(at) => {
                let next = at.offset.saturating_add(1).to_string();
                connection.try_call(&["PSYNC", &at.replication_id, &next])?
            }
            None => connection.try_call(&["PSYNC", "?", "-1"])?,
        };
        if is_command_denied(&reply) {
            return Ok(None);
        }
        let unexpected = || LiveError::bad_reply("PSYNC", &reply);
        let Reply::Simple(line) = &reply else { return Err(unexpected()) };
        let (history, offset, is_full_resync) =
            match (&line.split(' ').collect::<Vec<_>>()[..], resume) {
                (&["FULLRESYNC", history, offset], _) => {
                    (history, offset.parse().map_err(|_| unexpected())?, true)
                }
                (&["CONTINUE", history], Some(at)) => (history, at.offset, false),
                _ => return Err(unexpected()),
            };
        let position = StreamPosition { replication_id: history.to_owned(), offset };
        Ok(Some(Self { connection, position, is_full_resync, initial_database: 0 }))
    }

    /// Reads the snapshot, which is either length-prefixed or delimited by a marker. Also writes its bytes to `copy_writer`.
    pub(super) fn read_snapshot(
        &mut self,
        copy_writer: impl Write,
        visit: impl FnMut(Item) -> LiveResult<()>,
    ) -> LiveResult<()> {
        let header = self.connection.reply_reader.read_line()?;
        if let Some(error) = header.strip_prefix('-') {
            return Err(LiveError::Permanent(format!("it cannot take a snapshot: {error}")));
        }
        let input = &mut self.connection.reply_reader.input;
        let mut tee = Tee { input: input.by_ref(), copy_writer, write_error: None };
        let result = read_items(&mut tee, Decoding::Whole, visit);
        tee.write_error.map_or_else(|| tee.copy_writer.flush(), Err).map_err(tmpdir_error)?;
        let length;
        (length, self.initial_database) = result?;
        let is_complete = if let Some(marker) = header.strip_prefix("$EOF:") {
            let mut end = vec![0; marker.len()];
            input.read_exact(&mut end)?;
            end == marker.as_bytes()
        } else {
            header == format!("${length}")
        };
        if !is_complete {
            return Err(LiveError::permanent("its snapshot does not end where announced"));
        }
        Ok(())
    }

    /// Returns the next replicated command, with its name in upper case, if one starts to arrive within `timeout`.
    pub(super) fn next_command(&mut self, timeout: Duration) -> LiveResult<Option<Vec<Vec<u8>>>> {
        if !self.connection.has_input(timeout)? {
            return Ok(None);
        }
        let before = self.connection.reply_reader.bytes_read;
        let command = into_strings(self.connection.receive()?).filter(|words| !words.is_empty());
        let mut command =
            command.ok_or_else(|| LiveError::permanent("its stream of writes is malformed"))?;
        command[0].make_ascii_uppercase();
        self.position.offset =
            self.position.offset.saturating_add(self.connection.reply_reader.bytes_read - before);
        Ok(Some(command))
    }

    /// Sends `REPLCONF ACK`, which keeps the link alive and starts the stream after a diskless snapshot. The offset is
    /// always 0: the target cannot be promoted, so neither `WAIT` nor `FAILOVER` may count on it.
    pub(super) fn keep_alive(&mut self) -> LiveResult<()> {
        self.connection.queue(&["REPLCONF", "ACK", "0"]);
        self.connection.flush()
    }
}

/// Passes each snapshot item to `visit`. Returns the snapshot's length and the database in which the stream starts.
pub(super) fn read_items(
    input: impl BufRead,
    decoding: Decoding,
    mut visit: impl FnMut(Item) -> LiveResult<()>,
) -> LiveResult<(u64, u64)> {
    let mut reader = Reader::new(input)?.with_decoding(decoding);
    loop {
        match reader.next_item() {
            Ok(Some(item)) => visit(item)?,
            Ok(None) => return Ok((reader.position(), reader.replication_start_db())),
            Err(error @ (Error::UnknownType(_) | Error::Invalid(_))) => {
                let (cause, remedy) = describe_rdb_error(&reader, &error);
                let remedy = remedy.map_or_else(String::new, |it| format!("; {it}"));
                return Err(LiveError::Permanent(format!(
                    "its snapshot cannot be read: {cause}{remedy}"
                )));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// A reader that also writes every byte it reads to `copy_writer`.
struct Tee<R, W> {
    input: R,
    copy_writer: W,
    /// The error from writing to `copy_writer`, kept separately so that it is not blamed on the source.
    write_error: Option<io::Error>,
}

impl<R: BufRead, W: Write> Read for Tee<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

impl<R: BufRead, W: Write> BufRead for Tee<R, W> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.write_error.is_some() {
            Err(io::ErrorKind::Other.into())
        } else {
            self.input.fill_buf()
        }
    }

    fn consume(&mut self, count: usize) {
        if count > 0 && self.write_error.is_none() {
            // These bytes are buffered, so nothing is read.
            let copied =
                self.input.fill_buf().and_then(|it| self.copy_writer.write_all(&it[..count]));
            self.write_error = copied.err();
        }
        self.input.consume(count);
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn tmpdir_error(error: io::Error) -> Failure {
    Failure::general(format!(
        "cannot keep the snapshot in {} while it is checked: {error}; set TMPDIR to a directory with room for it",
        tempfile::env::temp_dir().display()
    ))
}
