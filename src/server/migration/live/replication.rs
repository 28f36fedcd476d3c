//! The replica's side of Redis' replication protocol.

use std::io::{self, Read, Write};
use std::time::Duration;

use sunstar_cli::failure::Failure;
use sunstar_client::Reply;
use sunstar_rdb::{Error, Item, Reader};

use super::connection::{Connection, strings};
use super::endpoint::Endpoint;
use super::trouble::{Trouble, is_refusal};
use crate::skipped::unreadable_item;

/// A place in a primary's stream of writes.
#[derive(Clone)]
pub(super) struct Position {
    /// The replication ID. It changes when the primary restarts or is replaced.
    pub(super) history: String,
    /// Bytes of the stream before this place.
    pub(super) offset: u64,
}

pub(super) struct Link {
    connection: Connection,
    /// After the last command returned, or at the snapshot.
    pub(super) position: Position,
    /// Whether a snapshot comes before the stream.
    pub(super) has_snapshot: bool,
    /// The database in which the stream after the snapshot begins.
    pub(super) first_database: u64,
}

impl Link {
    /// Asks for the stream from `resume` on. The primary decides whether to start over instead. `None` if it forbids
    /// replication.
    pub(super) fn open(
        primary: &Endpoint,
        resume: Option<&Position>,
    ) -> Result<Option<Self>, Trouble> {
        let mut connection = Connection::open(primary)?;
        match connection.try_call(&["REPLCONF", "capa", "eof", "capa", "psync2"])? {
            reply if is_refusal(&reply) => return Ok(None),
            reply @ Reply::Error(_) => return Err(Trouble::reply("REPLCONF", &reply)),
            _ => {}
        }
        // Valkey sends hashes with expiring fields only to replicas that can read them. Redis refuses the option.
        connection.try_call(&["REPLCONF", "version", "9.0.0"])?;
        let reply = match resume {
            Some(at) => {
                let next = at.offset.saturating_add(1).to_string();
                connection.try_call(&["PSYNC", &at.history, &next])?
            }
            None => connection.try_call(&["PSYNC", "?", "-1"])?,
        };
        if is_refusal(&reply) {
            return Ok(None);
        }
        let unexpected = || Trouble::reply("PSYNC", &reply);
        let Reply::Simple(line) = &reply else { return Err(unexpected()) };
        let (history, offset, has_snapshot) =
            match (&line.split(' ').collect::<Vec<_>>()[..], resume) {
                (&["FULLRESYNC", history, offset], _) => {
                    (history, offset.parse().map_err(|_| unexpected())?, true)
                }
                (&["CONTINUE", history], Some(at)) => (history, at.offset, false),
                _ => return Err(unexpected()),
            };
        let position = Position { history: history.to_owned(), offset };
        Ok(Some(Self { connection, position, has_snapshot, first_database: 0 }))
    }

    /// Reads the snapshot, which either follows its length or stands between two copies of a marker. `copy` gets its bytes.
    pub(super) fn read_snapshot(
        &mut self,
        copy: impl Write,
        take: impl FnMut(Item) -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        let header = self.connection.line()?;
        if let Some(error) = header.strip_prefix('-') {
            return Err(Trouble::Source(format!("it cannot take a snapshot: {error}")));
        }
        let mut input = self.connection.raw();
        let mut tee = Tee { input: &mut input, copy, failure: None };
        let ending = read_items(&mut tee, take);
        tee.failure.map_or_else(|| tee.copy.flush(), Err).map_err(no_room)?;
        let length;
        (length, self.first_database) = ending?;
        let is_whole = if let Some(marker) = header.strip_prefix("$EOF:") {
            let mut end = vec![0; marker.len()];
            input.read_exact(&mut end)?;
            end == marker.as_bytes()
        } else {
            header == format!("${length}")
        };
        if is_whole {
            Ok(())
        } else {
            Err(Trouble::source("its snapshot does not end where announced"))
        }
    }

    /// The next command, with its name in upper case, if one begins within `timeout`.
    pub(super) fn next_command(
        &mut self,
        timeout: Duration,
    ) -> Result<Option<Vec<Vec<u8>>>, Trouble> {
        if !self.connection.has_input(timeout)? {
            return Ok(None);
        }
        let before = self.connection.consumed();
        let command = strings(self.connection.receive()?).filter(|words| !words.is_empty());
        let mut command =
            command.ok_or_else(|| Trouble::source("its stream of writes is malformed"))?;
        command[0].make_ascii_uppercase();
        self.position.offset =
            self.position.offset.saturating_add(self.connection.consumed() - before);
        Ok(Some(command))
    }

    /// Keeps the link alive, and starts the stream after a diskless snapshot. The offset is always 0: the target
    /// cannot be promoted, so neither `WAIT` nor `FAILOVER` may count on it.
    pub(super) fn keep_alive(&mut self) -> Result<(), Trouble> {
        self.connection.queue(&["REPLCONF", "ACK", "0"]);
        self.connection.send()
    }
}

/// Hands over all items of a snapshot, and returns its length and the database in which the stream after it begins.
pub(super) fn read_items(
    input: impl Read,
    mut take: impl FnMut(Item) -> Result<(), Trouble>,
) -> Result<(u64, u64), Trouble> {
    let mut reader = Reader::new(input)?;
    loop {
        match reader.next_item() {
            Ok(Some(item)) => take(item)?,
            Ok(None) => return Ok((reader.position(), reader.stream_database())),
            Err(error @ (Error::UnknownType(_) | Error::Invalid(_))) => {
                let (cause, remedy) = unreadable_item(&reader, &error);
                let remedy = remedy.map_or_else(String::new, |it| format!("; {it}"));
                return Err(Trouble::Source(format!(
                    "its snapshot cannot be read: {cause}{remedy}"
                )));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Copies what is read.
struct Tee<R, W> {
    input: R,
    copy: W,
    /// Why copying failed. The reader would blame the source.
    failure: Option<io::Error>,
}

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(room)?;
        self.failure = self.copy.write_all(&room[..count]).err();
        if self.failure.is_some() { Err(io::ErrorKind::Other.into()) } else { Ok(count) }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(super) fn no_room(error: io::Error) -> Failure {
    Failure::failed(format!(
        "cannot keep the snapshot in {} while it is checked: {error}; set TMPDIR to a directory with room for it",
        std::env::temp_dir().display()
    ))
}
