//! Messages, entries, the hard state and a snapshot's position as bytes, for a host's network and disk.
//!
//! Each encoding begins with a version byte and fills the slice that it is read from. It has neither a length in front
//! nor a checksum: the host's frames and records supply both. `schema/raft-messages.md` has the byte tables.
//!
//! Decoding checks the form only. Whether a message makes sense is checked by the replica that receives it.

use sunstar_base::{Bytes, Index, Micros, NodeId, Term, Time, WallTime};

use super::{
    Configuration, ConfigurationError, Entry, EntryKind, HardState, Message, MessageBody, Refusal,
    SnapshotMeta, Standing,
};

/// Why bytes could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes are of another version of the format, or are damaged.
    #[error("the Raft encoding has version {0}, but this program reads only version {VERSION}")]
    Version(u8),
    /// The input ends in the middle of a field, or is shorter than an encoded length or count requires.
    #[error("the Raft encoding is cut short")]
    Truncated,
    /// The input has the given number of extra bytes after the encoded value.
    #[error("{0} bytes follow the end of the Raft encoding")]
    TrailingBytes(usize),
    /// An enum tag or a flag has an unknown value.
    #[error("the Raft encoding has an unknown {field}: {value}")]
    Unknown {
        /// The name of the field that holds the unknown value.
        field: &'static str,
        /// The unknown value.
        value: u8,
    },
    /// The configuration of a snapshot, or in an entry, is invalid.
    #[error(transparent)]
    Configuration(#[from] ConfigurationError),
}

impl Message {
    /// Appends the message to `out`. The bytes name no group: a host with several puts that in its frame.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode(self, out);
    }

    /// Decodes a message from all of `bytes`.
    ///
    /// # Errors
    /// If `bytes` are not exactly one message of a known version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

impl Entry {
    /// Appends the entry to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode(self, out);
    }

    /// Decodes an entry from all of `bytes`.
    ///
    /// # Errors
    /// If `bytes` are not exactly one entry of a known version, or it holds an invalid configuration.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let entry: Self = decode(bytes)?;
        if entry.kind == EntryKind::Configuration {
            // The configuration is validated here, because `Raft::new` panics on an invalid one.
            Configuration::decode(&entry.payload)?;
        }
        Ok(entry)
    }
}

impl HardState {
    /// Appends the hard state to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode(self, out);
    }

    /// Decodes a hard state from all of `bytes`.
    ///
    /// # Errors
    /// If `bytes` are not exactly one hard state of a known version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

impl SnapshotMeta {
    /// Appends the snapshot's position and configuration to `out`.
    ///
    /// # Panics
    /// As [`Configuration::encode`]: if the configuration is neither valid nor empty.
    pub fn encode(&self, out: &mut Vec<u8>) {
        encode(self, out);
    }

    /// Decodes a snapshot's log position and configuration. A joining replica's configuration may be empty.
    ///
    /// # Errors
    /// If `bytes` are not exactly one encoding of a known version, or the configuration is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

fn encode(value: &impl Codec, out: &mut Vec<u8>) {
    out.push(VERSION);
    value.write(out);
}

fn decode<T: Codec>(mut bytes: &[u8]) -> Result<T, DecodeError> {
    let version = u8::read(&mut bytes)?;
    if version != VERSION {
        return Err(DecodeError::Version(version));
    }
    let value = T::read(&mut bytes)?;
    if bytes.is_empty() { Ok(value) } else { Err(DecodeError::TrailingBytes(bytes.len())) }
}

/// A type that can be encoded as part of a message or stored record.
trait Codec: Sized {
    fn write(&self, out: &mut Vec<u8>);

    /// Decodes a value from the start of `bytes`, and advances `bytes` past it.
    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError>;
}

macro_rules! newtype_codec {
    ($($name:ident),*) => {$(
        impl Codec for $name {
            fn write(&self, out: &mut Vec<u8>) {
                self.0.write(out);
            }

            fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
                u64::read(bytes).map(Self)
            }
        }
    )*};
}

/// Implements `Codec` for a struct, encoded as its fields in the order listed.
macro_rules! struct_codec {
    ($name:ident { $($field:ident),* }) => {
        impl Codec for $name {
            fn write(&self, out: &mut Vec<u8>) {
                $(self.$field.write(out);)*
            }

            fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
                Ok(Self { $($field: Codec::read(bytes)?),* })
            }
        }
    };
}

/// Implements `Codec` for an enum, encoded as a tag byte and then the variant's fields in the order listed.
macro_rules! enum_codec {
    ($name:ident, $what:literal, $($tag:literal => $variant:ident $({ $($field:ident),* })?,)*) => {
        impl Codec for $name {
            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $({ $($field),* })? => {
                        out.push($tag);
                        $($($field.write(out);)*)?
                    })*
                }
            }

            fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
                match u8::read(bytes)? {
                    $($tag => Ok(Self::$variant $({ $($field: Codec::read(bytes)?),* })?),)*
                    value => Err(DecodeError::Unknown { field: $what, value }),
                }
            }
        }
    };
}

newtype_codec!(NodeId, Term, Index, Time, WallTime, Micros);

struct_codec!(Message { from, to, term, body });
struct_codec!(Entry { term, index, timestamp, kind, payload });
struct_codec!(HardState { term, vote });
struct_codec!(SnapshotMeta { index, term, timestamp, configuration });
struct_codec!(Standing { certain, blank, last });

enum_codec! {
    MessageBody, "kind of message",
    1 => PreVote { last_index, last_term },
    2 => PreVoteResponse { granted },
    3 => Vote { last_index, last_term, transfer },
    4 => VoteResponse { granted },
    5 => Append { previous_index, previous_term, commit_index, entries },
    6 => AppendResponse { match_index, provisional, partial },
    7 => AppendReject { rejected_index, hint_index, hint_term, provisional },
    8 => Heartbeat { commit_index, round },
    9 => HeartbeatResponse { round, commit_index, promised, clock, provisional },
    10 => ReadIndex { request },
    11 => ReadIndexResponse { request, index },
    12 => TimeoutNow,
    13 => WhoLeads,
    14 => Propose { request, kind, payload },
    15 => ProposeResponse { request, result },
    16 => Survey { request },
    17 => SurveyResponse { request, standing },
}

enum_codec! {
    EntryKind, "kind of entry",
    1 => Command,
    2 => Noop,
    3 => Configuration,
}

enum_codec! {
    Refusal, "refusal",
    1 => NotLeader { leader },
    2 => Overloaded,
    3 => NotReady,
    4 => UnderWay,
    5 => NoChange,
    6 => Invalid,
}

impl Codec for u8 {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(*self);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        bytes.split_off_first().copied().ok_or(DecodeError::Truncated)
    }
}

impl Codec for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        let (number, rest) = bytes.split_first_chunk().ok_or(DecodeError::Truncated)?;
        *bytes = rest;
        Ok(Self::from_le_bytes(*number))
    }
}

impl Codec for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        match u8::read(bytes)? {
            0 => Ok(false),
            1 => Ok(true),
            value => Err(DecodeError::Unknown { field: "flag", value }),
        }
    }
}

impl<T: Codec> Codec for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        bool::read(bytes)?.then(|| T::read(bytes)).transpose()
    }
}

impl<T: Codec, E: Codec> Codec for Result<T, E> {
    fn write(&self, out: &mut Vec<u8>) {
        self.is_ok().write(out);
        match self {
            Ok(value) => value.write(out),
            Err(error) => error.write(out),
        }
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        if bool::read(bytes)? { T::read(bytes).map(Ok) } else { E::read(bytes).map(Err) }
    }
}

impl Codec for (Term, Index) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok((Term::read(bytes)?, Index::read(bytes)?))
    }
}

impl Codec for Bytes {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        out.extend_from_slice(self);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        read_slice(bytes).map(Self::copy_of)
    }
}

impl Codec for Vec<Entry> {
    fn write(&self, out: &mut Vec<u8>) {
        (self.len() as u64).write(out);
        // Reserving once avoids copying the earlier payloads each time the buffer grows.
        out.reserve(self.iter().map(|entry| ENTRY_BYTES_MIN + entry.payload.len()).sum());
        for entry in self {
            entry.write(out);
        }
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        let count = read_count(bytes, ENTRY_BYTES_MIN)?;
        let mut entries = Self::with_capacity(count);
        for _ in 0..count {
            entries.push(Entry::read(bytes)?);
        }
        Ok(entries)
    }
}

impl Codec for Configuration {
    fn write(&self, out: &mut Vec<u8>) {
        self.encode().write(out);
    }

    fn read(bytes: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self::decode_or_empty(read_slice(bytes)?)?)
    }
}

fn read_slice<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let length = read_count(bytes, 1)?;
    bytes.split_off(..length).ok_or(DecodeError::Truncated)
}

/// Reads a number of items, and checks that the rest of `bytes` has room for them.
fn read_count(bytes: &mut &[u8], item_bytes_min: usize) -> Result<usize, DecodeError> {
    let count = usize::try_from(u64::read(bytes)?).ok();
    count.filter(|&count| count <= bytes.len() / item_bytes_min).ok_or(DecodeError::Truncated)
}

/// The first byte of every encoding.
const VERSION: u8 = 1;

/// The size of an entry with an empty payload, within a message.
const ENTRY_BYTES_MIN: usize = 33;

#[cfg(test)]
mod tests;
