//! Backups: takes a consistent point-in-time view of a cluster, copies it, and stores it in numbered files (*parts*).
//!
//! ```text
//! cut ──▶ a snapshot of each group ──copy──▶ pieces of slots ──files──▶ numbered files
//! ```
//!
//! A backup is a log of changes to slots, in which *cuts* mark consistent states of the whole cluster. To add a cut,
//! [`Backup`] sends the replicas the content hash that it has for each slot. A replica sends nothing if the hash is
//! current, the changed keys if it has an *image* (in-memory snapshot) with that hash, and the whole slot otherwise.
//! The first copy, following, resuming, a moved slot and a lost replica are all this one operation.
//!
//! Linearizable reads confirm a cut (`cut.rs`). Unlike a logged cut that holds back replies, that needs no new rule for
//! lanes, leases or moving slots, and a failed pause costs only a retry.
//!
//! The crate does no I/O: its [`BackupIo`] does. Format: `schema/backup.md`.

mod compression;
mod copy;
mod cut;
mod encryption;
mod files;
mod io;
mod keys;
mod load_queue;
mod restore_marker;
mod source_queue;
#[cfg(test)]
mod tests;

pub use compression::{compress_file, decompress_file};
pub use copy::Backup;
pub use encryption::{EncryptedHeader, KeyError, Keyring, UnpackedFile, encrypt_file};
pub use files::{
    BackupFile, BackupIds, FILE_BYTES_MAX, FileError, RestorePoint, SummarizedFile, Verifier,
    file_name, parse_file_number,
};
pub use io::{
    BackupError, BackupIo, FETCH_BYTES_MAX, PendingSummary, Progress, ReplicaId, Request, Response,
};
pub use keys::{BackupKey, KeyFileError, KeyId};
pub use load_queue::{LOAD_PIECE_BYTES, Load, LoadQueue, SentLoad, load_call, loads_of, pieces_of};
pub use sunstar_kv::RESTORE_MARKER;
