//! The table of commands: one row for each command and subcommand, in one file for each family.
//!
//! ```text
//! name ─▶ Command::named ─▶ row ─┬─ arity, keys, flags ──▶ routing, transactions, replicas
//!                                ├─ categories, needs ───▶ rights
//!                                ├─ event ───────────────▶ keyspace notifications
//!                                ├─ tips, synopsis, … ───▶ COMMAND
//!                                └─ id ──────────────────▶ the handler, by an exhaustive match
//! ```
//!
//! The gateway checks and routes a command by its row, and every replica checks it again when the entry is applied. So
//! the arity, flags and keys of a command that groups execute change only with a new cluster version. Entries hold
//! names: an [`Id`] is never stored or sent.
//!
//! Source: `COMMAND` and `COMMAND DOCS` of Redis 7.4, and of Redis 8.8 and Valkey 9.1 for what is newer.

#![expect(non_camel_case_types, reason = "an id is spelled like its command")]

mod category;
mod command;
pub mod cursor;
mod event;
mod families;
mod flags;
pub mod grants;
mod index;
mod keys;
pub mod rights;
pub mod script_notes;
#[cfg(test)]
mod tests;

pub use category::{Categories, Risk};
pub use command::{BehaviorInScripts, ChannelArgs, Command, CommandTip};
pub use event::{EventLabel, KeyspaceEventRule};
pub use families::{
    BitmapCommand, CallCommand, ClusterCommand, ConnectionCommand, FeedCommand, GenericCommand,
    GeoCommand, HashCommand, HyperLogLogCommand, Id, KeyspaceCommand, ListCommand, PubSubCommand,
    ScriptingCommand, ServerCommand, SetCommand, SortedSetCommand, StreamCommand, StringCommand,
    TransactionCommand,
};
pub use flags::Flags;
pub use keys::{Access, KeySearchMethod, KeySpec};
