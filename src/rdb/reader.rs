//! Reads a snapshot, key by key.

use std::io::BufRead;

use sunstar_base::decimal;
use sunstar_base::limits::VALUE_MAX;

use crate::input::Input;
use crate::value::LayoutField::{FixedLengthBytes, Lengths, Repeated, Text};
use crate::value::{self, TypeName, Value, skip_fields, skip_key_metadata, skip_module};
use crate::{Error, REDIS_8_8_VERSION, VALKEY_VERSION, code, has_redis_8_types};

/// An RDB file reader. It leaves its source just behind the checksum.
pub struct Reader<R> {
    input: Input<R>,
    version: u16,
    /// The database of the keys that follow.
    database: u64,
    is_aof_base: bool,
    replication_start_db: u64,
    /// The key whose value could not be read.
    failed_key: Option<Vec<u8>>,
}

/// How much of a file a [`Reader`] decodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decoding {
    /// Every value is decoded, and thereby checked.
    Whole,
    /// A small packed collection is a [`Value::Dump`], which is not empty and has no field that expires. Nothing in it is
    /// checked, so this is for a file that has been read whole before.
    KeepPacked,
}

/// An item of an RDB file. Size hints, eviction statistics and server properties are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key with its value.
    Key(Record),
    /// The source code of a function library.
    Library(Vec<u8>),
    /// A function library that was not decoded, with its name if known.
    SkippedLibrary(Vec<u8>),
    /// A module's data outside of keys.
    ModuleData(TypeName),
    /// Valkey was receiving slots from another node. Their keys in this snapshot are incomplete copies.
    SlotImport,
}

/// A key with its value and expiry time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The database index, as in `SELECT`.
    pub database: u64,
    /// The key; `None` if it exceeds 1 MiB.
    pub key: Option<Vec<u8>>,
    /// The key's decoded value.
    pub value: Value,
    /// When the key expires, in milliseconds since the Unix epoch.
    pub expiry_ms: Option<i64>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If the header is missing or has an invalid version.
    pub fn new(source: R) -> Result<Self, Error> {
        let mut input = Input::of_file(source);
        let header: [u8; 9] = input.read_array()?;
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
                replication_start_db: 0,
                failed_key: None,
            }),
            version => Err(Error::UnknownVersion(version)),
        }
    }

    /// Sets how much is decoded. By default that is all.
    #[must_use]
    pub fn with_decoding(mut self, decoding: Decoding) -> Self {
        self.input.keeps_packed = decoding == Decoding::KeepPacked;
        self
    }

    /// Bytes read so far.
    pub const fn position(&self) -> u64 {
        self.input.position
    }

    /// Returns whether the file is marked as the base of a multi-part AOF. The mark precedes the first item.
    pub const fn is_aof_base(&self) -> bool {
        self.is_aof_base
    }

    /// Returns the initial database of the replication stream that follows. Only a replica's stream may start without
    /// `SELECT`.
    pub const fn replication_start_db(&self) -> u64 {
        self.replication_start_db
    }

    /// Returns the file's RDB version if it is newer than all known versions.
    pub fn unknown_version(&self) -> Option<u16> {
        (self.version > REDIS_8_8_VERSION && self.version != VALKEY_VERSION).then_some(self.version)
    }

    /// Returns the key at which the last error occurred, if known.
    pub fn failed_key(&self) -> Option<&[u8]> {
        self.failed_key.as_deref()
    }

    /// Returns the next item, or `None` at the end of the file. The checksum is verified only at the end.
    ///
    /// # Errors
    /// If the source fails or the snapshot is damaged. Do not call again after an error or the end.
    pub fn next_item(&mut self) -> Result<Option<Item>, Error> {
        let (input, mut expiry_ms, mut metadata) = (&mut self.input, None, None);
        let item = loop {
            match input.read_byte()? {
                code::OP_EOF => return self.verify_checksum().map(|()| None),
                code::OP_SELECT_DB => self.database = input.read_len()?,
                code::OP_EXPIRY_MS => expiry_ms = Some(i64::from_le_bytes(input.read_array()?)),
                code::OP_EXPIRY_SECONDS => {
                    expiry_ms = Some(i64::from(i32::from_le_bytes(input.read_array()?)) * 1_000);
                }
                code::OP_RESIZE_DB => skip_fields(input, &[Lengths(2)])?,
                code::OP_AUX_FIELD => {
                    let (name, value) =
                        (input.read_string_up_to(16)?, input.read_string_up_to(20)?);
                    let number = value.and_then(|it| u64::try_from(decimal::read(&it)?).ok());
                    match (name.as_deref(), number) {
                        (Some(b"aof-base"), Some(1..)) => self.is_aof_base = true,
                        (Some(b"repl-stream-db"), Some(number)) => {
                            self.replication_start_db = number;
                        }
                        _ => {}
                    }
                }
                code::OP_LFU_FREQUENCY => skip_fields(input, &[FixedLengthBytes(1)])?,
                code::OP_IDLE_TIME => skip_fields(input, &[Lengths(1)])?,
                code::OP_SLOT_INFO => skip_fields(input, &[Lengths(3)])?,
                code::OP_MODULE_AUX => break Item::ModuleData(skip_module(input)?),
                code::OP_FUNCTIONS => {
                    let source = input.read_string()?;
                    break source.map_or(Item::SkippedLibrary(Vec::new()), Item::Library);
                }
                code::OP_FUNCTIONS_PRERELEASE => {
                    let name = read_first_line(input)?;
                    // Skip the engine name, an optional description and the source code.
                    skip_fields(input, &[Text, Repeated(&[Text]), Text])?;
                    break Item::SkippedLibrary(name);
                }
                code::OP_SLOT_IMPORT if self.version >= VALKEY_VERSION => {
                    skip_fields(input, &[Text, Repeated(&[Lengths(2)])])?;
                    break Item::SlotImport;
                }
                code::OP_KEY_METADATA if has_redis_8_types(self.version) => {
                    metadata = Some(skip_key_metadata(input)?);
                }
                // This is an unknown opcode (opcodes count down from 255), so no key follows.
                code @ 0x80.. => return Err(Error::UnknownType(code)),
                code if code > code::TYPE_ARRAY => {
                    self.failed_key = input.read_string_up_to(VALUE_MAX).ok().flatten();
                    return Err(Error::UnknownType(code));
                }
                code => {
                    let key = input.read_string_up_to(VALUE_MAX)?;
                    let value = value::read_value(input, code, self.version, usize::MAX);
                    let value = value.inspect_err(|_| self.failed_key.clone_from(&key))?;
                    let value = metadata.unwrap_or(value);
                    break Item::Key(Record { database: self.database, key, value, expiry_ms });
                }
            }
        };
        Ok(Some(item))
    }

    /// Verifies the checksum, if any: files before version 5 have none, and `rdbchecksum no` writes zero.
    fn verify_checksum(&mut self) -> Result<(), Error> {
        let computed = self.input.checksum()?;
        let stored =
            if self.version < 5 { 0 } else { u64::from_le_bytes(self.input.read_array()?) };
        self.input.consume()?;
        if stored == 0 || stored == computed { Ok(()) } else { Err(Error::Checksum) }
    }
}

fn read_first_line(input: &mut Input<impl BufRead>) -> Result<Vec<u8>, Error> {
    Ok(input.read_string()?.into_iter().flatten().take_while(|&byte| byte != b'\n').collect())
}
