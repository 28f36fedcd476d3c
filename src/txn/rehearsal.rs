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

/// The receipt of a slot whose keys are not as the rehearsal has found them. Otherwise it is empty.
pub const CHANGED: &[u8] = &[1];

/// A body for each of some slots: of a step, or of its receipt.
pub type Bodies = Vec<(Slot, Vec<u8>)>;

/// What a rehearsal needs next.
#[derive(Debug)]
pub enum Cue {
    /// The receipts of these `ASK`s.
    Ask(Bodies),
    /// A piece of a value is to be stored in this slot, by `PREPARE`.
    Stage(Slot, Vec<u8>),
    /// To begin again with all slots locked.
    Ranges,
    /// Another slice of its core's time.
    Pause,
    /// It has run. It goes on only if a key has changed.
    Commit(Plan),
    /// Nothing: it has only read, and has its reply.
    Done,
}

/// What a rehearsal has read and written.
#[derive(Debug)]
pub struct Plan {
    /// For `PREPARE`, beginning with the `writers`.
    pub parts: Bodies,
    /// The slots that it has written.
    pub writers: Vec<Slot>,
    /// What the primary does at the commit, whichever slot that is.
    pub closing: Vec<u8>,
    /// At which it has run.
    pub date: u64,
    /// A key has changed, so the others are only to be locked.
    pub is_stale: bool,
}
