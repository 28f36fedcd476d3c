//! The shared reader and writer of RESP2 and RESP3 replies.
//!
//! A command's reply is encoded once, cached by its session, and may be sent to a client of either protocol. So it is
//! kept in a *stored form*: RESP3 with three additions that determine its RESP2 encoding (`schema/values.md`).
//!
//! | stored | RESP3 | RESP2 |
//! |---|---|---|
//! | `*-1` | null | null array |
//! | `*+N` | an array of N arrays of two | a flat array of 2N values |
//! | `%+N` | a map | an array of N arrays of two |
//!
//! State hashes cover stored replies, so the bytes of that form may change only with the cluster version.
//!
//! Source: "Redis serialization protocol specification".

mod convert;
mod reader;
mod writer;

pub use convert::convert;
pub use reader::{Line, ReadError, Reader, Token, elements_of};
pub use writer::{Protocol, Writer};
