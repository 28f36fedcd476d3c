//! Runs a command once, however often and on whichever members it is submitted.
//!
//! [`Sessions`] wraps a state machine, and keeps each client's last outputs in the replicated state. A session's calls
//! are commands with a prefix, so the server sees sessions only when a snapshot passes between memory and disk.
//! `docs/raft-sessions.md` is the manual.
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
