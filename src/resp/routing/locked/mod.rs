//! Locked batches: the commands of pipelines go to several groups at once, and still take effect in the order sent.
//!
//! ```text
//! queue ─┬─ a few slots ──▶ one slot after another
//!        ├─ only reads ───▶ all at once; the replies count as far as the keys have not changed lately
//!        └─ otherwise ────▶ lock the keys ─▶ all at once, as far as these were granted
//! ```
//!
//! Commands that did not run are retried in the same way. The pipelines of one core share a lock.

mod closed_loop;
mod lock;
mod pipeline;
mod sequencer;
mod wakeup_keys;

pub(super) use sequencer::PipelineSequencer;
