//! Runs a command once, however often and on whichever members it is submitted.
//!
//! [`Sessions`] wraps a state machine, and keeps each client's last outputs in the replicated state. The server knows
//! nothing of it: a session's calls are commands with a prefix. `docs/raft-sessions.md` is the manual.
//!
//! Source: Ongaro's thesis, section 6.3.

mod calls;
mod command;
mod machine;
mod output;
mod table;

pub use command::{RequestId, Session, SessionError, SessionReply};
pub use machine::{SessionStore, Sessions};
pub use output::SessionOutput;
