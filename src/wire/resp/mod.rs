//! RESP2 and RESP3, the protocols of Redis: the commands that its clients send.
//!
//! Replies are in [`sunstar_base::resp`], because the state machine and scripts read and write them too.
//!
//! The parser goes on where it stopped, so that a command that comes in a thousand pieces is read
//! once; it allocates a range per argument that is there, and nothing for what a length claims.
//!
//! Sources: "Redis serialization protocol specification"; `networking.c` of Redis 7.2 for limits and
//! the texts of errors.

mod inline;
mod passing;
mod request;

pub use passing::{Passed, Passing};
pub use request::{Limits, ProtocolError, RequestParser, Step};
pub use sunstar_base::resp::{
    Line, Protocol, ReadError, Reader, Token, Writer, convert, elements_of,
};

#[cfg(test)]
mod tests;
