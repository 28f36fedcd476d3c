//! The interface between a coordinator and a *rehearsal*: a trial run of a call at the gateway, on copies of its keys.
//!
//! ```text
//! rehearsal ──ASK──────▶ each slot that it reads     a read: small values, or replies from a copy of large ones
//!           ──PREPARE──▶ each but the primary        its keys are locked, and compared with what it has found
//!           ──COMMIT───▶ the primary                 the same, and the decision;  then RUN and FORGET
//! ```
//!
//! If a key has changed, the locks stay and the call runs again.

use sunstar_base::Slot;

/// A slot's prepare result if its keys have changed since the gateway read them. Otherwise the result is empty.
pub const KEYS_CHANGED: &[u8] = &[1];

/// The encoded requests that a transaction coordinator sends to slots, or their responses, each with its slot.
pub type SlotPayloads = Vec<(Slot, Vec<u8>)>;

/// The next action that a transaction's trial run at the gateway needs from the coordinator.
#[derive(Debug)]
pub enum Cue {
    /// Read keys with these `ASK` requests. The results may be stale, because the transaction validates them later.
    Ask(SlotPayloads),
    /// Send these `ASK` requests, as up-to-date reads, to check that a read-only transaction's keys are unchanged.
    Validate(SlotPayloads),
    /// Store this chunk of a large value in the given slot, with a `PREPARE` step.
    Stage(Slot, Vec<u8>),
    /// Lock all slots, then rerun the transaction at the gateway from the start.
    Ranges,
    /// Yield to the event loop, then resume the trial run.
    Pause,
    /// Commit the writes that the transaction made on the gateway's key copies. It runs again only if a key changed.
    Commit(CommitPlan),
    /// The trial run was read-only and has its reply, so there is nothing to commit.
    Done,
}

/// The reads to validate and the writes to commit after a trial run at the gateway.
#[derive(Debug)]
pub struct CommitPlan {
    /// The encoded reads and writes that each slot receives in its `PREPARE` request. Written slots come first.
    pub payloads: SlotPayloads,
    /// The slots that the trial run wrote.
    pub writers: Vec<Slot>,
    /// The calls that the primary slot runs at commit, whichever slot is chosen as primary.
    pub commit_calls: Vec<u8>,
    /// The timestamp at which the trial run executed, in Unix milliseconds.
    pub timestamp: u64,
    /// Whether a key changed during the trial run. If so, the slots are only locked for a rerun, and nothing commits.
    pub is_stale: bool,
}
