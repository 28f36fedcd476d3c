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

/// The prepare result of a slot whose keys changed after the trial run read them. Otherwise the result is empty.
pub const KEYS_CHANGED: &[u8] = &[1];

/// Per-slot payloads of a step or of its responses.
pub type SlotPayloads = Vec<(Slot, Vec<u8>)>;

/// The next action that a transaction's trial run at the gateway needs from the coordinator.
#[derive(Debug)]
pub enum Cue {
    /// Send these `ASK` reads. Their results may be stale, because the keys are validated at the end.
    Ask(SlotPayloads),
    /// Validate the keys of a read-only trial run with these `ASK` reads, whose results must be up to date.
    Validate(SlotPayloads),
    /// Store this chunk of a large value in the given slot, with a `PREPARE` step.
    Stage(Slot, Vec<u8>),
    /// Restart the trial run with all slots locked.
    Ranges,
    /// Yield to the event loop, then resume the trial run.
    Pause,
    /// Commit the finished trial run's plan. The run is resumed only if a key has changed.
    Commit(CommitPlan),
    /// The trial run was read-only and has its reply, so there is nothing to commit.
    Done,
}

/// The reads to validate and the writes to commit after a trial run at the gateway.
#[derive(Debug)]
pub struct CommitPlan {
    /// The `PREPARE` payload for each slot. The slots that the trial run wrote come first.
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
