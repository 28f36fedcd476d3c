//! Copies of keys that a gateway's rehearsal has written, kept from one of its reads to the next.
//!
//! They are no part of the state. A rehearsal that finds its copy gone, as after a change of leader, runs again.

use std::collections::BTreeMap;

use sunstar_store::collection::Progress;
use sunstar_store::slots::SlotTables;

/// How long a copy stays after its last use, in milliseconds. A commit takes it away sooner.
const KEPT_MS: u64 = 30_000;

/// All that a replica keeps for one group.
#[derive(Default)]
pub(crate) struct Scratches {
    /// By the number that their rehearsals have given them, each with the end of its lease.
    all: BTreeMap<u64, (Box<Scratch>, u64)>,
    next_sweep_ms: u64,
}

#[derive(Default)]
pub(crate) struct Scratch {
    /// `None` until a query needs them.
    pub(crate) tables: Option<SlotTables>,
    /// How many reads it has had, and the receipt of the last. Client cores may send a read again.
    pub(crate) reads: u32,
    pub(crate) receipt: Vec<u8>,
    /// The beginning of queries that are longer than one read.
    pub(crate) fragments: Vec<u8>,
    /// Where to go on in a value that is fetched in parts.
    pub(crate) export: Option<Progress>,
}

impl Scratches {
    pub(crate) fn take(&mut self, number: u64) -> Option<Box<Scratch>> {
        self.all.remove(&number).map(|(scratch, _)| scratch)
    }

    pub(crate) fn keep(&mut self, number: u64, scratch: Box<Scratch>, now_ms: u64) {
        self.expire(now_ms);
        self.all.insert(number, (scratch, now_ms + KEPT_MS));
    }

    /// Lets go of what nobody will ask for.
    #[inline]
    pub(crate) fn expire(&mut self, now_ms: u64) {
        if !self.all.is_empty() && now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + KEPT_MS / 8;
            self.all.retain(|_, (_, until_ms)| now_ms < *until_ms);
        }
    }
}
