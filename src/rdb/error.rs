//! Why bytes cannot be read as RDB.

use std::io;

/// Why a file or payload cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading from the underlying source failed.
    #[error(transparent)]
    Io(io::Error),
    /// The header is missing.
    #[error("not an RDB file: it does not begin with REDIS or VALKEY and a version")]
    NotRdb,
    /// The RDB version is unknown.
    #[error("RDB version {0} is not supported: the data is damaged, or not from Redis or Valkey")]
    UnknownVersion(u16),
    /// The input is truncated.
    #[error("the data ends early: it is truncated or damaged")]
    Truncated,
    /// The checksum does not match the data.
    #[error("the checksum is wrong: the data is damaged")]
    Checksum,
    /// A type or opcode whose length cannot be known.
    #[error("unknown type {0}: the data is damaged, or newer than Redis 8.8 and Valkey 9")]
    UnknownType(u8),
    /// A field has an impossible value.
    #[error("invalid {0}: the data is damaged")]
    Invalid(&'static str),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Io(error) }
    }
}
