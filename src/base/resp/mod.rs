//! Replies in RESP2 and RESP3, the protocols of Redis: the one reader and the one writer.
//!
//! A call's reply is written once, remembered by its session, and may be sent to a client of either protocol. So it is
//! kept in a *stored form*: RESP3 with three additions that say what RESP2 makes of it (`schema/values.md`).
//!
//! | stored | RESP3 | RESP2 |
//! |---|---|---|
//! | `*-1` | null | null array |
//! | `*+N` | an array of N arrays of two | a flat array of 2N values |
//! | `%+N` | a map | an array of N arrays of two |
//!
//! State hashes cover stored replies, so the bytes of that form belong to the cluster version.
//!
//! Source: "Redis serialization protocol specification".

mod convert;
mod reader;
mod writer;

pub use convert::convert;
pub use reader::{Line, ReadError, Reader, Token, elements_of};
pub use writer::{Protocol, Writer};
