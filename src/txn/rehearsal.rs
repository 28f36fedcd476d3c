//! What passes between a coordinator and a call that its host *rehearses*: runs on copies of the keys.
//!
//! ```text
//! rehearsal ──ASK──────▶ each slot that it meets     a read: small values, or replies from a copy of large ones
//!           ──PREPARE──▶ each but the primary        its keys are locked, and compared with what it has found
//!           ──COMMIT───▶ the primary                 the same, and the decision;  then RUN and FORGET
//! ```
//!
//! If a key has changed, the locks stay and the call runs again.

use sunstar_base::Slot;

/// The receipt of a slot whose keys have changed since the rehearsal read them. Otherwise the receipt is empty.
pub const CHANGED: &[u8] = &[1];

/// One body for each of some slots: the body of a step, or of its receipt.
pub type Bodies = Vec<(Slot, Vec<u8>)>;

/// What a rehearsal needs next.
#[derive(Debug)]
pub enum Cue {
    /// The rehearsal needs the receipts of these `ASK`s. They may be out of date, because it validates its keys at the end.
    Ask(Bodies),
    /// The rehearsal has only read, and validates its keys by these `ASK`s. Their receipts must be up to date.
    Validate(Bodies),
    /// A part of a value must be stored in this slot, by `PREPARE`.
    Stage(Slot, Vec<u8>),
    /// The rehearsal must begin again with all slots locked.
    Ranges,
    /// The rehearsal needs another slice of its core's time.
    Pause,
    /// The rehearsal has run, and its plan must be committed. It is resumed only if a key has changed.
    Commit(Plan),
    /// The rehearsal needs nothing more: it has only read, and has its reply.
    Done,
}

/// What a rehearsal has read and written.
#[derive(Debug)]
pub struct Plan {
    /// The body of `PREPARE` for each slot, beginning with the `writers`.
    pub parts: Bodies,
    /// The slots that the rehearsal has written.
    pub writers: Vec<Slot>,
    /// What the primary does at the commit, whichever slot that is.
    pub closing: Vec<u8>,
    /// The date at which the rehearsal has run.
    pub date: u64,
    /// A key has changed, so the slots are only locked for the next run, and nothing commits.
    pub is_stale: bool,
}
