//! Scratch copies of the keys that a gateway's trial run has written, kept between its requests.
//!
//! They are not replicated. A run that finds its copy gone, as after a leader change, is retried.
//!
//! A copy is freed by its slot's `PREPARE`, or when its gateway releases it. If the gateway is dead or unreachable, the
//! copy's lease expires.

use std::collections::BTreeMap;

use sunstar_store::collection::DiffCursor;
use sunstar_store::slots::{RetainedMemory, SNAPSHOT_PAGE_COUNT, SlotTables};

/// The time for which a scratch copy is kept after its last use, in milliseconds.
const SCRATCH_TTL_MS: u64 = 30_000;

/// The temporary key copies that a group's replica keeps for gateways' trial runs.
#[derive(Default)]
pub(crate) struct ScratchCopies {
    /// Each trial run's temporary key copies, by gateway-assigned ID, with the time at which they expire.
    by_id: BTreeMap<u64, (Box<ScratchCopy>, u64)>,
    bytes: u64,
    next_sweep_ms: u64,
}

#[derive(Default)]
pub(crate) struct ScratchCopy {
    /// The temporary copies of the keys that a gateway's trial run uses. `None` until a query needs them.
    pub(crate) tables: Option<SlotTables>,
    /// The number of requests served, and the last response, kept in case the gateway resends its request.
    pub(crate) served_request_count: u32,
    pub(crate) last_response: Vec<u8>,
    /// The fragments received so far of queries that span several requests.
    pub(crate) query_fragments: Vec<u8>,
    /// The position of the next part of a value that is being fetched in parts.
    pub(crate) next_chunk_cursor: Option<DiffCursor>,
    /// The approximate bytes that these copies do not share with the real keys, measured when they were last stored.
    bytes: u64,
}

impl ScratchCopies {
    pub(crate) fn take(&mut self, number: u64) -> Option<Box<ScratchCopy>> {
        let (scratch, _) = self.by_id.remove(&number)?;
        self.bytes -= scratch.bytes;
        Some(scratch)
    }

    /// Stores a trial run's temporary key copies and restarts their TTL. `keys`: the tables that they were copied from.
    pub(crate) fn insert(&mut self, number: u64, mut scratch: Box<ScratchCopy>, keys: &SlotTables) {
        let (now_ms, mut retained) = (keys.read_time_ms(), RetainedMemory::default());
        self.expire(now_ms);
        if let Some(tables) = &scratch.tables {
            retained.measure_pages(&tables.snapshot_pages(), keys, 0..SNAPSHOT_PAGE_COUNT);
        }
        scratch.bytes =
            retained.bytes() + (scratch.last_response.len() + scratch.query_fragments.len()) as u64;
        self.bytes += scratch.bytes;
        self.by_id.insert(number, (scratch, now_ms + SCRATCH_TTL_MS));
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
            self.next_sweep_ms = now_ms + SCRATCH_TTL_MS / 8;
            self.by_id.retain(|_, (_, until_ms)| now_ms < *until_ms);
            self.bytes = self.by_id.values().map(|(scratch, _)| scratch.bytes).sum();
        }
    }
}
