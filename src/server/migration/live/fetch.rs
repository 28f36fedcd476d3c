//! Reads the current state of keys from the source.
//!
//! The reads of one key are not atomic and need not be: a write between them comes later in the stream, and causes the
//! key to be copied again.
//!
//! A key takes up to four pipelined commands in each batch. A batch has about 4 MiB, plus the largest single command.

use sunstar_base::limits::LONG_VALUE_MAX;
use sunstar_client::Reply;
use sunstar_rdb::{TypeName, Value, payload};

use super::changes::KeyState;
use super::connection::{Connection, DUMP_BYTES_MAX};
use super::error::{LiveError, LiveResult, is_command_denied};
use super::error_code::ErrorCategory;
use crate::report::unix_time_ms;
use crate::write_batch::BATCH_BYTES_MAX;

pub(super) struct KeyFetcher {
    pub(super) source: Connection,
    /// Whether the source has `PEXPIRETIME`, as Redis 7 does.
    has_pexpiretime: bool,
    selected_database: u64,
}

/// A key's type and size, from `STRLEN` and `TYPE`. They bound how much reply data Redis buffers per batch.
#[derive(Clone, Copy)]
enum KeyInfo {
    String(usize),
    TooLarge,
    Collection,
    OtherType,
}

const PERMISSION_PROBE_KEY: &str = "sunstar:import";

/// The size assumed for a hash, list or other collection when limiting the bytes fetched in one batch.
const ASSUMED_COLLECTION_BYTES: usize = 16 << 10;

impl KeyFetcher {
    pub(super) fn new(mut source: Connection) -> LiveResult<Self> {
        let has_pexpiretime =
            !is_command_denied(&source.try_call(&["PEXPIRETIME", PERMISSION_PROBE_KEY])?);
        Ok(Self { source, has_pexpiretime, selected_database: 0 })
    }

    /// Fails if the source denies a command that [`fetch`](Self::fetch) needs. Other errors, such as `MOVED`, are ignored.
    pub(super) fn check_permissions(&mut self, selects: bool) -> LiveResult<()> {
        let on_key = ["STRLEN", "TYPE", "GET", "DUMP", self.expiry_command()]
            .map(|it| [it, PERMISSION_PROBE_KEY]);
        for command in on_key.into_iter().chain(selects.then_some(["SELECT", "0"])) {
            let reply = self.source.try_call(&command)?;
            let code = ErrorCategory::from_reply(&reply);
            if matches!(code, Some(ErrorCategory::Denied | ErrorCategory::UnknownCommand)) {
                return Err(LiveError::bad_reply(command[0], &reply));
            }
        }
        Ok(())
    }

    pub(super) fn select_database(&mut self, database: u64) -> LiveResult<()> {
        if self.selected_database != database {
            self.source.call(&["SELECT", &database.to_string()])?;
            self.selected_database = database;
        }
        Ok(())
    }

    pub(super) fn fetch(
        &mut self,
        database: u8,
        keys: &[&[u8]],
        mut visit: impl FnMut(&[u8], KeyState) -> LiveResult<()>,
    ) -> LiveResult<()> {
        self.select_database(database.into())?;
        let probes = self.fetch_key_info(keys)?;
        let (mut first, mut bytes) = (0, 0);
        for last in 0..keys.len() {
            bytes += self.queue_reads(keys[last], probes[last]);
            if bytes >= BATCH_BYTES_MAX || last + 1 == keys.len() {
                self.source.flush()?;
                let asked_ms = unix_time_ms();
                for at in first..=last {
                    visit(keys[at], self.receive_key_state(probes[at], asked_ms)?)?;
                }
                (first, bytes) = (last + 1, 0);
            }
        }
        Ok(())
    }

    fn fetch_key_info(&mut self, keys: &[&[u8]]) -> LiveResult<Vec<KeyInfo>> {
        for key in keys {
            self.source.queue(&[b"STRLEN", *key]);
        }
        self.source.flush()?;
        let probe = |_| match self.source.receive()? {
            Reply::Integer(length) => match usize::try_from(length) {
                Ok(length @ ..=LONG_VALUE_MAX) => Ok(KeyInfo::String(length)),
                _ => Ok(KeyInfo::TooLarge),
            },
            reply if is_wrong_type(&reply) => Ok(KeyInfo::OtherType),
            reply => Err(LiveError::bad_reply("STRLEN", &reply)),
        };
        let mut probes: Vec<_> = keys.iter().map(probe).collect::<Result<_, _>>()?;
        self.detect_collection_keys(keys, &mut probes)?;
        Ok(probes)
    }

    fn detect_collection_keys(&mut self, keys: &[&[u8]], probes: &mut [KeyInfo]) -> LiveResult<()> {
        let others: Vec<_> =
            keys.iter().zip(probes).filter(|(_, it)| matches!(it, KeyInfo::OtherType)).collect();
        for (key, _) in &others {
            self.source.queue(&[b"TYPE", **key]);
        }
        self.source.flush()?;
        for (_, probe) in others {
            if matches!(self.source.receive()?, Reply::Simple(name) if is_collection(&name)) {
                *probe = KeyInfo::Collection;
            }
        }
        Ok(())
    }

    /// Queues the commands that read a key's value and expiry from the source. Returns the value's expected size.
    fn queue_reads(&mut self, key: &[u8], probe: KeyInfo) -> usize {
        match probe {
            KeyInfo::String(length) => {
                self.source.queue(&[b"GET", key]);
                self.source.queue(&[self.expiry_command().as_bytes(), key]);
                return length;
            }
            KeyInfo::Collection => {
                self.source.queue(&[b"DUMP", key]);
                self.source.queue(&[self.expiry_command().as_bytes(), key]);
                return ASSUMED_COLLECTION_BYTES;
            }
            KeyInfo::OtherType => self.source.queue(&[b"TYPE", key]),
            KeyInfo::TooLarge => {}
        }
        0
    }

    fn receive_key_state(&mut self, probe: KeyInfo, asked_ms: i64) -> LiveResult<KeyState> {
        let value = match probe {
            KeyInfo::String(_) => {
                return self.receive_string().and_then(|it| self.receive_expiry(it, asked_ms));
            }
            KeyInfo::Collection => {
                return self.receive_collection().and_then(|it| self.receive_expiry(it, asked_ms));
            }
            KeyInfo::TooLarge => Value::TooLarge,
            KeyInfo::OtherType => match self.source.receive()? {
                // The key's type has changed since the earlier type query, so treat the key as absent for now.
                Reply::Simple(name)
                    if name == "none" || name == "string" || is_collection(&name) =>
                {
                    return Ok(KeyState::Absent);
                }
                Reply::Simple(name) => Value::Unsupported(TypeName(name)),
                reply => return Err(LiveError::bad_reply("TYPE", &reply)),
            },
        };
        Ok(KeyState::Present { value, expiry_ms: None })
    }

    fn receive_string(&mut self) -> LiveResult<Option<Value>> {
        match self.source.receive()? {
            Reply::Bulk(value) => Ok(Some(Value::String(value))),
            reply if reply == Reply::Null || is_wrong_type(&reply) => Ok(None),
            reply => Err(LiveError::bad_reply("GET", &reply)),
        }
    }

    fn receive_collection(&mut self) -> LiveResult<Option<Value>> {
        match self.source.receive_dump()? {
            Reply::Bulk(bytes) if bytes.len() > DUMP_BYTES_MAX => Ok(Some(Value::TooLarge)),
            Reply::Bulk(bytes) => {
                payload::read_dump(&bytes).map(Some).map_err(LiveError::permanent)
            }
            Reply::Null => Ok(None),
            reply => Err(LiveError::bad_reply("DUMP", &reply)),
        }
    }

    /// Reads the reply with a key's expiry, and combines it with `value` into the key's state.
    fn receive_expiry(&mut self, value: Option<Value>, asked_ms: i64) -> LiveResult<KeyState> {
        let expiry_ms = match self.source.receive()? {
            Reply::Integer(-2) => return Ok(KeyState::Absent),
            Reply::Integer(-1) => None,
            Reply::Integer(expiry) if self.has_pexpiretime => Some(expiry),
            Reply::Integer(left) => Some(asked_ms.saturating_add(left)),
            reply => return Err(LiveError::bad_reply(self.expiry_command(), &reply)),
        };
        Ok(value.map_or(KeyState::Absent, |value| KeyState::Present { value, expiry_ms }))
    }

    const fn expiry_command(&self) -> &'static str {
        if self.has_pexpiretime { "PEXPIRETIME" } else { "PTTL" }
    }
}

fn is_wrong_type(reply: &Reply) -> bool {
    ErrorCategory::from_reply(reply) == Some(ErrorCategory::WrongType)
}

fn is_collection(name: &str) -> bool {
    matches!(name, "hash" | "list" | "set" | "stream" | "zset")
}
