//! Reads a snapshot, key by key.

use std::io::Read;

use sunstar_base::decimal;
use sunstar_base::limits::VALUE_MAX;

use crate::input::Input;
use crate::value::Field::{Bytes, Lengths, Repeated, Text};
use crate::value::{self, Kind, Value, skip, skip_module, with_metadata};
use crate::{Error, REDIS_8_8, VALKEY_VERSION, code, is_redis_8};

/// Reads a snapshot in small steps, so give it a buffered source. It consumes nothing after the checksum.
pub struct Reader<R> {
    input: Input<R>,
    version: u16,
    /// The database of the keys that follow.
    database: u64,
    is_aof_base: bool,
    stream_database: u64,
    /// The key whose value could not be read.
    failed_key: Option<Vec<u8>>,
}

/// Something that a snapshot holds. Size hints, eviction statistics and properties of the server are passed over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key.
    Key(Record),
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// A library that is not decoded, by its name if that is known.
    Functions(Vec<u8>),
    /// A module's data outside of keys.
    ModuleData(Kind),
    /// Valkey was receiving slots from another node. Their keys in this snapshot are incomplete copies.
    SlotImport,
}

/// A key and what it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// As in `SELECT`.
    pub database: u64,
    /// `None` if it has more than a MiB.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Value,
    /// When the key expires, in milliseconds since the Unix epoch.
    pub expiry_ms: Option<i64>,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If there is none, or its version is impossible.
    pub fn new(source: R) -> Result<Self, Error> {
        let mut input = Input::new(source);
        let header: [u8; 9] = input.array()?;
        let (digits, known) = match header.strip_prefix(b"VALKEY") {
            Some(digits) => (Some(digits), VALKEY_VERSION..u16::MAX),
            None => (header.strip_prefix(b"REDIS"), 1..VALKEY_VERSION),
        };
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        match version.ok_or(Error::NotRdb)? {
            version if known.contains(&version) => Ok(Self {
                input,
                version,
                database: 0,
                is_aof_base: false,
                stream_database: 0,
                failed_key: None,
            }),
            version => Err(Error::Version(version)),
        }
    }

    /// Bytes read so far.
    pub const fn position(&self) -> u64 {
        self.input.position
    }

    /// Whether the snapshot has said that it begins an append-only log whose commands are in other files. Redis says
    /// so before the first item.
    pub const fn is_aof_base(&self) -> bool {
        self.is_aof_base
    }

    /// The database in which the stream of writes after this snapshot begins. Only a replica's may begin without `SELECT`.
    pub const fn stream_database(&self) -> u64 {
        self.stream_database
    }

    /// The version of the format, if it is newer than those that are known.
    pub fn newer_version(&self) -> Option<u16> {
        (self.version > REDIS_8_8 && self.version != VALKEY_VERSION).then_some(self.version)
    }

    /// After an error: the key at which it arose, if that is known.
    pub fn failed_key(&self) -> Option<&[u8]> {
        self.failed_key.as_deref()
    }

    /// The next item, or `None` at the end. Only then has the checksum been verified.
    ///
    /// # Errors
    /// If the source fails or the snapshot is damaged. Do not call again after an error or the end.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        let (input, mut expiry_ms, mut metadata) = (&mut self.input, None, None);
        let item = loop {
            match input.byte()? {
                code::END => return self.verify().map(|()| None),
                code::DATABASE => self.database = input.length()?,
                code::EXPIRY_MS => expiry_ms = Some(i64::from_le_bytes(input.array()?)),
                code::EXPIRY_SECONDS => {
                    expiry_ms = Some(i64::from(i32::from_le_bytes(input.array()?)) * 1_000);
                }
                code::TABLE_SIZES => skip(input, &[Lengths(2)])?,
                code::PROPERTY => {
                    let (name, value) = (input.string_within(16)?, input.string_within(20)?);
                    let number = value.and_then(|it| u64::try_from(decimal::read(&it)?).ok());
                    match (name.as_deref(), number) {
                        (Some(b"aof-base"), Some(1..)) => self.is_aof_base = true,
                        (Some(b"repl-stream-db"), Some(number)) => self.stream_database = number,
                        _ => {}
                    }
                }
                code::FREQUENCY => skip(input, &[Bytes(1)])?,
                code::IDLE_TIME => skip(input, &[Lengths(1)])?,
                code::SLOT_INFO => skip(input, &[Lengths(3)])?,
                code::MODULE_DATA => break Item::ModuleData(skip_module(input)?),
                code::FUNCTIONS => {
                    break input.string()?.map_or(Item::Functions(Vec::new()), Item::Library);
                }
                code::FUNCTIONS_PRERELEASE => {
                    let name = first_line(input)?;
                    // The engine, an optional description and the code.
                    skip(input, &[Text, Repeated(&[Text]), Text])?;
                    break Item::Functions(name);
                }
                code::SLOT_IMPORT if self.version >= VALKEY_VERSION => {
                    skip(input, &[Text, Repeated(&[Lengths(2)])])?;
                    break Item::SlotImport;
                }
                code::KEY_METADATA if is_redis_8(self.version) => {
                    metadata = Some(with_metadata(input)?);
                }
                // Opcodes count down from 255, and have no key.
                code @ 0x80.. => return Err(Error::UnknownType(code)),
                code if code > code::ARRAY => {
                    self.failed_key = input.string_within(VALUE_MAX).ok().flatten();
                    return Err(Error::UnknownType(code));
                }
                code => {
                    let key = input.string_within(VALUE_MAX)?;
                    let value = value::read(input, code, self.version, usize::MAX);
                    let value = value.inspect_err(|_| self.failed_key.clone_from(&key))?;
                    let value = metadata.unwrap_or(value);
                    break Item::Key(Record { database: self.database, key, value, expiry_ms });
                }
            }
        };
        Ok(Some(item))
    }

    /// Checksums came with version 5, and `rdbchecksum no` writes zero.
    fn verify(&mut self) -> Result<(), Error> {
        let computed = self.input.checksum();
        let stored = if self.version < 5 { 0 } else { u64::from_le_bytes(self.input.array()?) };
        if stored == 0 || stored == computed { Ok(()) } else { Err(Error::Checksum) }
    }
}

fn first_line(input: &mut Input<impl Read>) -> Result<Vec<u8>, Error> {
    Ok(input.string()?.into_iter().flatten().take_while(|&byte| byte != b'\n').collect())
}
