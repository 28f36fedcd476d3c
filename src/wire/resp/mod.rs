//! RESP2 and RESP3, the protocols of Redis: the commands that its clients send.
//!
//! Replies are in [`sunstar_base::resp`], because the state machine and scripts read and write them too.
//!
//! The parser is incremental, so a command that arrives in many chunks is scanned once. It allocates one range per
//! received argument, and nothing for lengths that are merely declared.
//!
//! Sources: "Redis serialization protocol specification"; `networking.c` of Redis 7.2 for limits and
//! the texts of errors.

mod inline;
mod request;
mod streaming;

pub use request::{Limits, ParseStep, ProtocolError, RequestParser};
pub use streaming::{Chunk, StreamingParser};
pub use sunstar_base::resp::{
    Line, Protocol, ReadError, Reader, Token, Writer, convert, elements_of,
};

#[cfg(test)]
mod tests;
