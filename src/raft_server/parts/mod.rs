//! The components that a host runs on: storage, transport, failure detector and clock. Each is a trait, and all groups
//! of the host share them.
//!
//! The parts stay on the host's thread, so none needs to be `Send`. Pass your own to [`Host::new`](crate::Host::new),
//! which works on any runtime.

mod clock;
mod detector;
mod storage;
mod transport;

pub use clock::Clock;
pub use detector::{FailureDetector, TimeoutDetector};
pub use storage::{
    CHUNK_BYTES_MAX, Record, SnapshotReader, SnapshotWriter, Spill, Storage, StoredLog, TrailPart,
};
pub use sunstar_base::{Bytes, Index, Micros, Term, Time};
pub use sunstar_raft::{Doubt, Entry, EntryKind, HardState};
pub use transport::{Arrival, FRAME_BYTES_MAX, Transport};

pub use crate::api::storage_error::StorageError;

/// The pluggable components that a host runs on: storage, transport, failure detector and clock.
#[derive(Debug)]
#[non_exhaustive]
pub struct Parts<S, T, D, C> {
    /// Keeps logs and snapshots.
    pub storage: S,
    /// Carries frames to other hosts.
    pub transport: T,
    /// Decides which other hosts are alive.
    pub detector: D,
    /// Provides the time and the random seed.
    pub clock: C,
}

impl<S: Storage, T: Transport, D: FailureDetector, C: Clock> Parts<S, T, D, C> {
    /// Bundles the four components of a host.
    pub fn new(storage: S, transport: T, detector: D, clock: C) -> Self {
        Self { storage, transport, detector, clock }
    }
}
