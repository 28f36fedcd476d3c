//! Copies of keys that a gateway's rehearsal has written, kept from one of its reads to the next.
//!
//! They are no part of the state. A rehearsal that finds its copy gone, as after a change of leader, runs again.
//!
//! A copy goes with the `PREPARE` of its slot, or when its gateway releases it. Only the copy of a gateway that is gone or
//! out of reach waits for the end of its lease.

use std::collections::BTreeMap;

use sunstar_store::collection::Progress;
use sunstar_store::slots::{IMAGE_PAGES, Overwritten, SlotTables};

/// How long a copy stays after its last use, in milliseconds.
const KEPT_MS: u64 = 30_000;

/// The scratch copies that a replica keeps for one group.
#[derive(Default)]
pub(crate) struct Scratches {
    /// The copies by the number that their rehearsals have given them, each with the end of its lease.
    all: BTreeMap<u64, (Box<Scratch>, u64)>,
    /// The sum of the copies' `bytes`.
    bytes: u64,
    next_sweep_ms: u64,
}

#[derive(Default)]
pub(crate) struct Scratch {
    /// The copied keys. `None` until a query needs them.
    pub(crate) tables: Option<SlotTables>,
    /// How many reads the copy has had, and the receipt of the last. Client cores may send a read again.
    pub(crate) reads: u32,
    pub(crate) receipt: Vec<u8>,
    /// The beginning of queries that are longer than one read.
    pub(crate) fragments: Vec<u8>,
    /// Where to go on in a value that is fetched in parts.
    pub(crate) export: Option<Progress>,
    /// About how much memory the copy did not share with the keys when it was last kept.
    bytes: u64,
}

impl Scratches {
    pub(crate) fn take(&mut self, number: u64) -> Option<Box<Scratch>> {
        let (scratch, _) = self.all.remove(&number)?;
        self.bytes -= scratch.bytes;
        Some(scratch)
    }

    /// Keeps a copy that was taken, or a new one. `keys`: the tables that it was made from.
    pub(crate) fn keep(&mut self, number: u64, mut scratch: Box<Scratch>, keys: &SlotTables) {
        let (now_ms, mut own) = (keys.read_time_ms(), Overwritten::default());
        self.expire(now_ms);
        if let Some(tables) = &scratch.tables {
            own.measure(&tables.share(), keys, 0..IMAGE_PAGES);
        }
        scratch.bytes = own.bytes() + (scratch.receipt.len() + scratch.fragments.len()) as u64;
        self.bytes += scratch.bytes;
        self.all.insert(number, (scratch, now_ms + KEPT_MS));
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// About how much memory the copies take beside the keys.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Frees the copies whose leases have ended.
    #[inline]
    pub(crate) fn expire(&mut self, now_ms: u64) {
        if !self.all.is_empty() && now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + KEPT_MS / 8;
            self.all.retain(|_, (_, until_ms)| now_ms < *until_ms);
            self.bytes = self.all.values().map(|(scratch, _)| scratch.bytes).sum();
        }
    }
}
