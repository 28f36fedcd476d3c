//! The interface between a coordinator and a *rehearsal*: a run of a call at the gateway, on copies of its keys.
//!
//! ```text
//! rehearsal ──ASK──────▶ each slot that it reads     a read: small values, or replies from a copy of large ones
//!           ──PREPARE──▶ each but the home           its keys are locked, and compared with what it has found
//!           ──COMMIT───▶ the home                    the same, and the decision;  then RUN and FORGET
//! ```
//!
//! If a key has changed, the locks stay and the call runs again.

use sunstar_base::Slot;

/// A slot's response to a prepare if its keys have changed since the gateway read them. Success is an empty result.
pub const KEYS_CHANGED_REPLY: &[u8] = &[1];

/// The encoded requests that a transaction coordinator sends to slots, or their responses, each with its slot.
pub type MessagesBySlot = Vec<(Slot, Vec<u8>)>;

/// What the coordinator must do next for a transaction that the gateway is running tentatively on key copies.
#[derive(Debug)]
pub enum Cue {
    /// Asks the coordinator to send these reads (`ASK`). Stale results are safe, because they are validated later.
    Ask(MessagesBySlot),
    /// Send these queries (`ASK`) as linearizable reads, to check that a read-only transaction's keys are unchanged.
    Validate(MessagesBySlot),
    /// Asks the coordinator to upload this piece of a large value to the slot, in a `PREPARE` request.
    Stage(Slot, Vec<u8>),
    /// Lock all slots, then rerun the transaction at the gateway from the start.
    Ranges,
    /// Yield to the event loop, then continue running the transaction at the gateway.
    Pause,
    /// Commit the writes that the gateway got by running the transaction on copies of its keys. The transaction runs
    /// again only if one of the real keys has changed.
    Commit(CommitPlan),
    /// The rehearsal was read-only and has its reply, so there is nothing to commit.
    Done,
}

/// The result of running a transaction on copies of its keys: the reads to validate and the writes to commit.
#[derive(Debug)]
pub struct CommitPlan {
    /// Each slot's `PREPARE` body: the reads to validate and the writes to make. Slots with writes come first.
    pub payloads: MessagesBySlot,
    /// The slots whose keys the transaction wrote when it ran on the gateway's copies.
    pub writers: Vec<Slot>,
    /// The commands to run at commit in the slot whose log decides the transaction, whichever slot that will be.
    pub calls_to_run_at_commit: Vec<u8>,
    /// The timestamp at which the rehearsal executed, in Unix milliseconds.
    pub timestamp: u64,
    /// Whether a key changed after the transaction read it. If so, this attempt only takes locks for a rerun.
    pub has_stale_reads: bool,
}
