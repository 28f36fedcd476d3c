//! RESP2 and RESP3, the protocols of Redis: what its clients send, and what they are answered.
//!
//! ```text
//! bytes ──RequestParser──▶ arguments, in place           Writer ──▶ bytes, as the connection's protocol has it
//!                                            RESP3 reply ──convert──▶ the same for RESP2
//! bytes ◀── Writer, as arrays of bulk strings                         Token ◀── replies, in place
//! ```
//!
//! The parser goes on where it stopped, so that a command that comes in a thousand pieces is read
//! once; it allocates a range per argument that is there, and nothing for what a length claims.
//!
//! Sources: "Redis serialization protocol specification"; `networking.c` of Redis 7.2 for limits and
//! the texts of errors.

mod inline;
mod passing;
mod reply;
mod request;
mod token;

pub use passing::Passing;
pub use reply::{MalformedReply, Protocol, Writer, convert, elements_of};
pub use request::{Limits, ProtocolError, RequestParser, Step};
pub use token::Token;

#[cfg(test)]
mod tests;
