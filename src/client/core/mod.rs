//! The client as a sans-I/O state machine.
//!
//! Call order, as for any protocol state machine:
//! - **Commands**: `submit`, `shut_down`.
//! - **Events**, from the driver: `handle_connected`, `handle_bytes`, `handle_closed`, `handle_timeout`. Each takes the
//!   current time, which must not decrease.
//! - **Actions**, after any of these: `poll_action` until `None`, then `poll_completion` until
//!   `None`; submit more; poll again; then wait for events until `deadline`.
//!
//! For `Action::Send` the driver writes from `unsent` and reports the byte count to `handle_sent`.

mod action;
mod batch;
mod channel;
mod completions;
mod detours;
mod fields;
mod held;
mod link;
mod long;
mod machine;
mod map_fetch;
mod planted;
mod queued;
mod relay;
mod routing;
mod shared;
mod sources;
mod stray;
mod transfer;

pub use action::Action;
#[doc(hidden)]
pub use fields::Tail;
#[cfg(feature = "tokio")]
pub(crate) use fields::{Fields, OwnedWireFields, check_batch};
#[doc(hidden)]
pub use long::LongCall;
pub use machine::Core;
#[doc(hidden)]
pub use planted::PLANTED_BUGS;
pub use shared::Counters;
#[doc(hidden)]
pub use stray::Parked;
