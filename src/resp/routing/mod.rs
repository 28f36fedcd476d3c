//! Sends the calls of the route that the planner has chosen (`plan/planner.rs`), and makes one reply of their outcomes.
//!
//! | Route | Files |
//! |---|---|
//! | all | `admission` asks the planner; `keyed`, `scripts` and `keyspace` bring it the commands; `multi_step` drives the calls; `reply_room` makes them wait for memory |
//! | one group | `keyed` and `scripts` without a buffer of their own; `atomic` and `multi_slot` for several slots; `glance` for all |
//! | locked batch | `locked/` |
//! | validated read | `stamped_read`, `consistent_scan`, `lock_aware_scan`, `read_ahead` |
//! | commit | `commit/`, begun by `atomic` and `batch_commit`; `resolver` finishes abandoned ones |
//! | split | `multi_slot` |
//! | wait | `waiting/` at the gateway; `crate::blocking` in one group |

mod admission;
mod atomic;
mod batch_commit;
mod commit;
mod consistent_scan;
mod glance;
mod keyed;
mod keyspace;
mod local_scripts;
mod lock_aware_scan;
mod locked;
mod multi_slot;
mod multi_step;
mod read_ahead;
mod registry;
mod reply_room;
mod resolver;
mod scripts;
mod stamped_read;
mod state;
mod waiting;

pub(crate) use keyspace::keyspace_call_header;
pub(crate) use read_ahead::{NO_READ_AHEAD_TAG, ReadAheadWindow, SlotRangeReadAhead};
pub(crate) use registry::{REGISTRY_READ_COMMAND, REGISTRY_WRITE_COMMAND};
pub(crate) use scripts::ScriptCall;
pub(crate) use state::{MultiStepJob, Router};
pub(crate) use waiting::{BlockingCommand, end_cross_group_wait, handle_watcher_outcome};
