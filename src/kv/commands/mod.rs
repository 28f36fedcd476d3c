//! Redis' commands on the keys of one slot.
//!
//! ```text
//! call ─▶ entry ─▶ dispatch: row, arity, keys ─▶ a family's `handler`: keys, strings, collections, streams, …
//!                     ▲                          transactions, blocking, scripts, cross
//!                     └──── Keyspace::dispatch ──┘ these run further commands
//! ```
//!
//! Arguments are as clients gave them, the name in upper case. The reply, also the words of an error, is what
//! Redis 7.4 says; gateways pass it on. The calls that no client sends are in `schema/values.md`.
//!
//! A command is carried out on one slot, where its entry is applied, and does the same on every replica: times
//! are the log's, numbers are rounded alike, and no order is taken from memory.
//!
//! Source: the Redis 7.4 documentation and, where it is silent, its replies.

#![expect(
    clippy::unnecessary_wraps,
    reason = "all commands are carried out by functions of one kind"
)]

mod bitmaps;
pub(crate) mod blocking;
mod collections;
pub(crate) mod cross;
mod describe;
pub(crate) mod dispatch;
pub(crate) mod entry;
mod feeds;
mod geo;
mod hyperloglog;
mod keys;
mod keyspace;
pub(crate) mod load_backup;
pub(crate) mod native;
mod notifications;
pub(crate) mod rehearsal;
mod scripts;
mod streams;
mod strings;
pub(crate) mod transactions;

#[cfg(test)]
mod tests;
