//! Temporary copies of keys, which hold the uncommitted writes of a transaction while a gateway runs it.
//!
//! They are not replicated. A run that finds its copy gone, as after a leader change, is retried.
//!
//! A copy is freed by its slot's `PREPARE`, or when its gateway releases it. If the gateway is dead or unreachable, the
//! copy's lease expires.

use std::collections::BTreeMap;

use sunstar_store::collection::ValueDiffCursor;
use sunstar_store::slots::{SNAPSHOT_PAGE_COUNT, SlotTables, SnapshotRetainedMemory};

/// The time for which a scratch copy is kept after its last use, in milliseconds.
const SCRATCH_COPY_TTL_MS: u64 = 30_000;

/// A replica's temporary copies of keys, which hold the uncommitted writes of transactions running at gateways.
#[derive(Default)]
pub(crate) struct ScratchCopies {
    /// The temporary key copies of each transaction that a gateway is running, by its ID, with their expiry time.
    by_id: BTreeMap<u64, (Box<ScratchCopy>, u64)>,
    bytes: u64,
    next_sweep_ms: u64,
}

#[derive(Default)]
pub(crate) struct ScratchCopy {
    /// The temporary copies of the keys that a gateway's rehearsal uses. `None` until a query needs them.
    pub(crate) tables: Option<SlotTables>,
    /// The number of requests served, and the last response, kept in case the gateway resends its request.
    pub(crate) served_request_count: u32,
    pub(crate) last_response: Vec<u8>,
    /// The fragments received so far of queries that span several requests.
    pub(crate) partial_query_bytes: Vec<u8>,
    /// The position of the next part of a value that is being fetched in parts.
    pub(crate) next_piece_cursor: Option<ValueDiffCursor>,
    /// The approximate extra memory, in bytes, that these copy-on-write copies used when they were last stored.
    bytes: u64,
}

impl ScratchCopies {
    pub(crate) fn take(&mut self, number: u64) -> Option<Box<ScratchCopy>> {
        let (scratch, _) = self.by_id.remove(&number)?;
        self.bytes -= scratch.bytes;
        Some(scratch)
    }

    /// Keeps a cross-group transaction's temporary key copies for another TTL. They were copied from the tables `keys`.
    pub(crate) fn insert(&mut self, number: u64, mut scratch: Box<ScratchCopy>, keys: &SlotTables) {
        let (now_ms, mut retained) = (keys.read_time_ms(), SnapshotRetainedMemory::default());
        self.expire(now_ms);
        if let Some(tables) = &scratch.tables {
            retained.measure_pages(&tables.snapshot_pages(), keys, 0..SNAPSHOT_PAGE_COUNT);
        }
        scratch.bytes = retained.bytes()
            + (scratch.last_response.len() + scratch.partial_query_bytes.len()) as u64;
        self.bytes += scratch.bytes;
        self.by_id.insert(number, (scratch, now_ms + SCRATCH_COPY_TTL_MS));
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Estimates the memory that the temporary copies do not share with the real keys.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    #[inline]
    pub(crate) fn expire(&mut self, now_ms: u64) {
        if !self.by_id.is_empty() && now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + SCRATCH_COPY_TTL_MS / 8;
            self.by_id.retain(|_, (_, until_ms)| now_ms < *until_ms);
            self.bytes = self.by_id.values().map(|(scratch, _)| scratch.bytes).sum();
        }
    }
}
