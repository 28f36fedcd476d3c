//! A client's connection: its input, the commands in flight, and its replies in order.
//!
//! [`Connection`] also holds what each topic keeps for one client. Nothing here knows another connection or a group.

mod blocked;
mod burst;
mod client;
mod filter;
mod habit;
mod input;
mod listing;
mod logged_reads;
mod long_command;
mod long_reply;
mod notes;
mod own_writes;
mod pending;
mod popped;
mod prefetch;
mod pushes;
mod queue;
mod registry;
mod replies;
mod state;
mod subscriber;
mod tracking;
mod tries;
mod wait_across;
mod withheld;

pub(crate) use blocked::{Blocked, Ending, OUTAGE_MAX, Progress, Wait};
pub(crate) use burst::Stall;
pub(crate) use client::Client;
pub(crate) use filter::Filter;
pub(crate) use habit::Whereabouts;
pub use input::AHEAD_MAX;
pub(crate) use input::SHORT_MAX;
pub(crate) use long_command::{Bounds, COMMAND_TOO_LARGE, LongCommand};
pub(crate) use long_reply::{AT_ONCE_MAX, LongReply};
pub(crate) use notes::{Note, is_secret};
pub(crate) use pending::{Awaited, HeldMessage, Pending, Sequenced, Shape};
pub(crate) use popped::Popped;
pub(crate) use queue::{BURST_MAX, Queue, Queued, Reason, WINDOW_MIN, is_outage};
pub(crate) use registry::Connections;
pub use replies::REPLIES_MAX;
pub(crate) use replies::ReplyMode;
pub(crate) use state::Connection;
pub(crate) use subscriber::Subscriber;
pub(crate) use tracking::{
    Executed, Mode, Stale, Tracking, TrackingOptions, prefix_of, write_invalidation,
};
pub(crate) use tries::NOTHING;
pub(crate) use wait_across::{WaitAcross, WaitPhase, Watcher};
pub(crate) use withheld::PART_BYTES;
