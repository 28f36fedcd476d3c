//! Reads the current state of keys from the source.
//!
//! The reads of one key are not atomic and need not be: a write between them comes later in the stream, and has the
//! key copied again.

use sunstar_base::limits::LONG_VALUE_MAX;
use sunstar_client::Reply;
use sunstar_rdb::{Kind, Value, payload};

use super::changes::State;
use super::connection::{Connection, PAYLOAD_MAX};
use super::error_code::ErrorCode;
use super::trouble::{Trouble, is_refusal};
use crate::report::date_ms;
use crate::target::BATCH_BYTES_MAX;

pub(super) struct Fetcher {
    pub(super) source: Connection,
    /// Whether the source has `PEXPIRETIME`, as Redis 7 does.
    has_dates: bool,
    selected: u64,
}

/// What `STRLEN` and `TYPE` reveal. They are asked first, so that the source never has to buffer much more than a batch.
#[derive(Clone, Copy)]
enum Probe {
    String(usize),
    TooLarge,
    Collection,
    OtherType,
}

const ANY_KEY: &str = "sunstar:import";

/// The size that is assumed of a collection.
const COLLECTION_BYTES: usize = 16 << 10;

impl Fetcher {
    pub(super) fn new(mut source: Connection) -> Result<Self, Trouble> {
        let has_dates = !is_refusal(&source.try_call(&["PEXPIRETIME", ANY_KEY])?);
        Ok(Self { source, has_dates, selected: 0 })
    }

    /// Fails if the source forbids what [`fetch`](Self::fetch) will ask. Other errors, such as `MOVED`, say that it does not.
    pub(super) fn check_rights(&mut self, selects: bool) -> Result<(), Trouble> {
        let on_key =
            ["STRLEN", "TYPE", "GET", "DUMP", self.expiry_command()].map(|it| [it, ANY_KEY]);
        for command in on_key.into_iter().chain(selects.then_some(["SELECT", "0"])) {
            let reply = self.source.try_call(&command)?;
            if matches!(
                ErrorCode::in_reply(&reply),
                Some(ErrorCode::Denied | ErrorCode::UnknownCommand)
            ) {
                return Err(Trouble::reply(command[0], &reply));
            }
        }
        Ok(())
    }

    pub(super) fn select(&mut self, database: u64) -> Result<(), Trouble> {
        if self.selected != database {
            self.source.call(&["SELECT", &database.to_string()])?;
            self.selected = database;
        }
        Ok(())
    }

    pub(super) fn fetch(
        &mut self,
        database: u8,
        keys: &[&[u8]],
        mut take: impl FnMut(&[u8], State) -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        self.select(database.into())?;
        let probes = self.probe(keys)?;
        let (mut first, mut bytes) = (0, 0);
        for last in 0..keys.len() {
            bytes += self.ask(keys[last], probes[last]);
            if bytes >= BATCH_BYTES_MAX || last + 1 == keys.len() {
                self.source.send()?;
                let asked_ms = date_ms();
                for at in first..=last {
                    take(keys[at], self.answer(probes[at], asked_ms)?)?;
                }
                (first, bytes) = (last + 1, 0);
            }
        }
        Ok(())
    }

    fn probe(&mut self, keys: &[&[u8]]) -> Result<Vec<Probe>, Trouble> {
        for key in keys {
            self.source.queue(&[b"STRLEN", *key]);
        }
        self.source.send()?;
        let probe = |_| match self.source.receive()? {
            Reply::Integer(length) => match usize::try_from(length) {
                Ok(length @ ..=LONG_VALUE_MAX) => Ok(Probe::String(length)),
                _ => Ok(Probe::TooLarge),
            },
            reply if is_wrong_type(&reply) => Ok(Probe::OtherType),
            reply => Err(Trouble::reply("STRLEN", &reply)),
        };
        let mut probes: Vec<_> = keys.iter().map(probe).collect::<Result<_, _>>()?;
        self.find_collections(keys, &mut probes)?;
        Ok(probes)
    }

    fn find_collections(&mut self, keys: &[&[u8]], probes: &mut [Probe]) -> Result<(), Trouble> {
        let others: Vec<_> =
            keys.iter().zip(probes).filter(|(_, it)| matches!(it, Probe::OtherType)).collect();
        for (key, _) in &others {
            self.source.queue(&[b"TYPE", **key]);
        }
        self.source.send()?;
        for (_, probe) in others {
            if matches!(self.source.receive()?, Reply::Simple(name) if is_collection(&name)) {
                *probe = Probe::Collection;
            }
        }
        Ok(())
    }

    /// Queues the commands for a key, and returns the size of the value to expect.
    fn ask(&mut self, key: &[u8], probe: Probe) -> usize {
        match probe {
            Probe::String(length) => {
                self.source.queue(&[b"GET", key]);
                self.source.queue(&[self.expiry_command().as_bytes(), key]);
                return length;
            }
            Probe::Collection => {
                self.source.queue(&[b"DUMP", key]);
                self.source.queue(&[self.expiry_command().as_bytes(), key]);
                return COLLECTION_BYTES;
            }
            Probe::OtherType => self.source.queue(&[b"TYPE", key]),
            Probe::TooLarge => {}
        }
        0
    }

    fn answer(&mut self, probe: Probe, asked_ms: i64) -> Result<State, Trouble> {
        let value = match probe {
            Probe::String(_) => return self.string().and_then(|it| self.state(it, asked_ms)),
            Probe::Collection => return self.collection().and_then(|it| self.state(it, asked_ms)),
            Probe::TooLarge => Value::TooLarge,
            Probe::OtherType => match self.source.receive()? {
                // It has changed again since the probe.
                Reply::Simple(name)
                    if name == "none" || name == "string" || is_collection(&name) =>
                {
                    return Ok(State::Absent);
                }
                Reply::Simple(name) => Value::Unsupported(Kind(name)),
                reply => return Err(Trouble::reply("TYPE", &reply)),
            },
        };
        Ok(State::Present { value, expiry_ms: None })
    }

    fn string(&mut self) -> Result<Option<Value>, Trouble> {
        match self.source.receive()? {
            Reply::Bulk(value) => Ok(Some(Value::String(value))),
            reply if reply == Reply::Null || is_wrong_type(&reply) => Ok(None),
            reply => Err(Trouble::reply("GET", &reply)),
        }
    }

    fn collection(&mut self) -> Result<Option<Value>, Trouble> {
        match self.source.receive_payload()? {
            Reply::Bulk(bytes) if bytes.len() > PAYLOAD_MAX => Ok(Some(Value::TooLarge)),
            Reply::Bulk(bytes) => payload::read(&bytes).map(Some).map_err(Trouble::source),
            Reply::Null => Ok(None),
            reply => Err(Trouble::reply("DUMP", &reply)),
        }
    }

    /// Reads the expiry that follows a value.
    fn state(&mut self, value: Option<Value>, asked_ms: i64) -> Result<State, Trouble> {
        let expiry_ms = match self.source.receive()? {
            Reply::Integer(-2) => return Ok(State::Absent),
            Reply::Integer(-1) => None,
            Reply::Integer(date) if self.has_dates => Some(date),
            Reply::Integer(left) => Some(asked_ms.saturating_add(left)),
            reply => return Err(Trouble::reply(self.expiry_command(), &reply)),
        };
        Ok(value.map_or(State::Absent, |value| State::Present { value, expiry_ms }))
    }

    const fn expiry_command(&self) -> &'static str {
        if self.has_dates { "PEXPIRETIME" } else { "PTTL" }
    }
}

fn is_wrong_type(reply: &Reply) -> bool {
    ErrorCode::in_reply(reply) == Some(ErrorCode::WrongType)
}

fn is_collection(name: &str) -> bool {
    matches!(name, "hash" | "list" | "set" | "stream" | "zset")
}
