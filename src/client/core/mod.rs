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
mod blocked_calls;
mod channel;
mod completions;
mod link;
mod lock_waiters;
mod long_call;
mod machine;
mod map_fetch;
mod piece_windows;
mod redirects;
mod relay;
mod routing;
mod script_sources;
mod shared;
mod transfer;
mod unrouted;
mod wire_fields;

pub use action::Action;
#[doc(hidden)]
pub use batch::ForwardedReads;
#[doc(hidden)]
pub use long_call::LongCall;
pub use machine::Core;
pub use shared::Counters;
#[doc(hidden)]
pub use unrouted::Parked;
#[doc(hidden)]
pub use wire_fields::Tail;
#[cfg(feature = "tokio")]
pub(crate) use wire_fields::{OwnedWireFields, WireFields, check_batch};
