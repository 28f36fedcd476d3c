//! Runs a command once, however often and on whichever members it is submitted.
//!
//! [`Sessions`] wraps a state machine, and keeps each client's last outputs in the replicated state. A session's calls
//! are commands with a prefix, so the server sees sessions only when a snapshot passes between memory and disk.
//! `docs/raft-sessions.md` is the manual.
//!
//! Source: Ongaro's thesis, section 6.3.
//!
//! # Limits
//! All sessions of a group use at most 64 MiB, which includes 128 bytes for each session and each output. Beyond that, a
//! session that holds half of that memory expires. If there is none, those that have been idle longest expire. A session
//! takes 41 bytes of a command's 8 MiB.
//!
//! A client on another machine can carry its session as text or as a `u128`.

mod calls;
mod command;
mod machine;
mod output;
mod table;

pub use command::{RequestId, Session, SessionError, SessionReply};
pub use machine::{SessionStore, Sessions};
pub use output::SessionOutput;
