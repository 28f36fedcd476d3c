//! Redis' RDB format: snapshot files, and the payloads of `DUMP` and `RESTORE`.
//!
//! ```text
//! file:     "REDIS0011" | "VALKEY080"   (opcode … | [expiry] type key value)*   0xFF   CRC-64
//! payload:  type value   version (2 bytes)   CRC-64
//! ```
//!
//! [`Reader`] and [`Writer`] stream: the first holds one key at a time, the second one run of elements. Strings and
//! collections are decoded. Other types carry no
//! total length, so `value.rs` walks their structure to skip them. To support such a type, give [`Value`] a variant and
//! decode it there; the compiler then points at `RESTORE` and the importer.
//!
//! Newer versions than those known are tried: they have added types and opcodes, and a changed listpack is noticed.
//!
//! Source: `rdb.h` of Redis 7.4 and Valkey 9, and the files in `fixtures`, which those servers and Redis 8 wrote.

mod collection;
mod error;
mod expiring_hash;
mod input;
mod output;
mod packed;
pub mod payload;
mod reader;
mod stream;
mod stream_id;
mod stream_state;
mod summary;
mod value;
mod writer;

pub use collection::{Collection, Type};
pub use error::Error;
pub use expiring_hash::shifted_expiry;
pub use reader::{Decoding, Item, Reader, Record};
pub use stream_id::StreamId;
pub use stream_state::{Consumer, ConsumerGroup, PendingEntry, StreamState};
pub use summary::{CollectionSummary, Element};
pub use value::{TypeName, Value};
pub use writer::{CollectionWriter, FragmentEnd, Writer};

/// The RDB version of Redis 7.4.
pub const REDIS_7_4_VERSION: u16 = 12;

/// The RDB version of Redis 8.8: the newest Redis version whose types are all known.
pub const REDIS_8_8_VERSION: u16 = 14;

/// The RDB version of Valkey 9. It extends version 11, and gives the codes that Redis added later other meanings.
const VALKEY_VERSION: u16 = 80;

/// Whether a version has the types and opcodes that Redis added after 7.4.
const fn has_redis_8_types(version: u16) -> bool {
    version > REDIS_7_4_VERSION && version < VALKEY_VERSION
}

type Crc64Digest = crc_fast::Digest;

fn new_digest() -> Crc64Digest {
    Crc64Digest::new(crc_fast::CrcAlgorithm::Crc64Redis)
}

/// The opcodes that start each part of a file. `value.rs` has the types other than strings.
mod code {
    pub(crate) const TYPE_STRING: u8 = 0;
    /// The highest known type code.
    pub(crate) const TYPE_ARRAY: u8 = 28;
    /// The opcode of an unfinished slot import in Valkey. Redis uses the same number for key metadata.
    pub(crate) const OP_SLOT_IMPORT: u8 = 243;
    /// The opcode of a key's module metadata in Redis. Valkey uses the same number for slot imports.
    pub(crate) const OP_KEY_METADATA: u8 = 243;
    pub(crate) const OP_SLOT_INFO: u8 = 244;
    pub(crate) const OP_FUNCTIONS: u8 = 245;
    pub(crate) const OP_FUNCTIONS_PRERELEASE: u8 = 246;
    pub(crate) const OP_MODULE_AUX: u8 = 247;
    pub(crate) const OP_IDLE_TIME: u8 = 248;
    pub(crate) const OP_LFU_FREQUENCY: u8 = 249;
    pub(crate) const OP_AUX_FIELD: u8 = 250;
    pub(crate) const OP_RESIZE_DB: u8 = 251;
    pub(crate) const OP_EXPIRY_MS: u8 = 252;
    pub(crate) const OP_EXPIRY_SECONDS: u8 = 253;
    pub(crate) const OP_SELECT_DB: u8 = 254;
    pub(crate) const OP_EOF: u8 = 255;
}

#[cfg(test)]
mod tests;
