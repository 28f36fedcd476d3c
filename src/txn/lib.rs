//! Transactions across groups, without I/O: the messages of two-phase commit (`schema/across.md`), and the [`coordinator`]
//! that gateways and the Rust client run. The state machine decodes the steps with [`envelope`], and executes them.
//!
//! ```text
//! coordinator ──TRY call, receipts──▶ home slot ──▶ Needs: these requests must be answered by other slots
//!             ──HOLD requests───────▶ each other slot ──▶ prepared: a receipt with the replies; their keys are locked
//!             ──TRY call, receipts──▶ home slot ──▶ Committed: executed there, and decided for all
//!             ──RUN─────────────────▶ each other slot;  then FORGET at the home
//! ```
//!
//! A call whose commands depend on each other's replies is [rehearsed](rehearsal) instead of tried. Where the groups allow it,
//! one slot of each group takes the steps for all the others there ([`Keepers`]).
//!
//! Stored calls have words of their own:
//!
//! | There | Means |
//! |---|---|
//! | `HOLD`, `RUN`, `DROP` | prepare, commit and abort at another slot |
//! | `CLAIM` | a pipeline's lock on whole slots, in cluster version 4 |
//! | `RUNS` | slot ranges |

mod answer;
pub mod coordinator;
pub mod dating;
pub mod encoding;
pub mod envelope;
pub mod guests;
mod keepers;
pub mod locks;
mod reads;
pub mod rehearsal;
mod slot_ranges;
mod step;
pub mod traces;
mod transaction;

pub use answer::{Answer, FOREIGN_KEY_ANSWER, REPLY_TOO_LARGE, STRAYED};
pub use keepers::Keepers;
pub use reads::{ReadKeys, TRACK_READS_PREFIX};
pub use slot_ranges::SlotRanges;
pub use step::{CLAIMED_MAX, CROSS, EACH, GROUPED, RUNS, Step, WITHIN};
pub use transaction::{NO_FENCE, Transaction, Unfinished};
