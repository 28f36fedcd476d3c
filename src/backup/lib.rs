//! Backups: finding one moment of a cluster, copying it, and the files that hold it.
//!
//! ```text
//! cut ──▶ an image of each group ──copy──▶ pieces of slots ──chain──▶ numbered parts
//! ```
//!
//! A backup is a log of changes to slots, in which *cuts* mark the points that are one moment of the cluster. To
//! add a cut, [`Backup`] tells the replicas the content hash that it has for each slot. A replica sends nothing if
//! the hash is current, the changed keys if it has an image with that hash, and the whole slot otherwise. The first
//! copy, following, resuming, a moved slot and a lost replica are all this one operation.
//!
//! Linearizable reads confirm a cut (`cut.rs`). Unlike a logged cut that holds back replies, that needs no new rule for
//! lanes, leases or moving slots, and a failed pause costs only a retry.
//!
//! The crate does no I/O: its [`Host`] does. Format: `schema/backup.md`.

mod chain;
mod copy;
mod cut;
mod host;
mod marker;
mod packing;
mod rotation;
#[cfg(test)]
mod tests;

pub use chain::{Chain, Cut, Damage, Identity, PART_BYTES_MAX, Part, part_name, part_number};
pub use copy::Backup;
pub use host::{BackupError, Host, NODE_BYTES, Progress, Question, Replica, Response};
pub use marker::RESTORE_MARKER;
pub use packing::{pack, unpack};
