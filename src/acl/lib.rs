//! Users and their permissions, as Redis defines them.
//!
//! ```text
//!  ACL SETUSER ─▶ Editor ──whole table──▶ shard master ──▶ every core's Acl ──▶ Login of each connection
//! ```
//!
//! A [`User`] has passwords and selectors; a selector permits commands and keys. [`Users`] is the cluster's table of
//! them. Everything outside this crate treats the table as bytes (`schema/users.md`). What a command needs, and the
//! check itself, are in `sunstar_commands::rights`.
//!
//! Source: "ACL" and "ACL SETUSER" in the documentation of Redis 7.2.

mod audit;
mod editor;
mod guard;
mod log;
mod password;
mod patterns;
mod peer_secrets;
mod selector;
mod session_cipher;
#[cfg(test)]
mod tests;
mod throttle;
mod user;
mod users;

pub use audit::audit;
pub use editor::{EditAnswer, EditorOutput, UsersEditor};
pub use guard::{Acl, Login, LoginError, LoginPolicy};
pub use log::{DenialEvent, DenialLog, DenialReason, LogEntry};
pub use password::Digest;
pub use peer_secrets::{PeerSecrets, Proof};
pub use selector::{CommandRequest, LookupFn, Selector};
pub use session_cipher::SessionCipher;
pub use user::{DEFAULT_USER, User};
pub use users::{Edit, PUBSUB_DEFAULT_SETTING, Users};
