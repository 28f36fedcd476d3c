//! A client's connection: its input, the commands in flight, and its replies in order.
//!
//! [`Connection`] also holds each subsystem's per-client state. Nothing here knows another connection or a group.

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

pub(crate) use blocked::{BlockedCommand, Cancel, GroupWait, OUTAGE_WAIT_MAX, WaitStep};
pub(crate) use burst::UnsentWork;
pub(crate) use client::Client;
pub(crate) use filter::Filter;
pub(crate) use habit::ClientPhase;
pub use input::READ_AHEAD_MAX;
pub(crate) use input::SHORT_COMMAND_MAX;
pub(crate) use long_command::{COMMAND_TOO_LARGE, LongCommand, SizeLimits};
pub(crate) use long_reply::{LongReply, SHORT_REPLY_BYTES_MAX};
pub(crate) use notes::{LogArgs, is_secret};
pub(crate) use pending::{Deferred, HeldMessage, Pending, SequencerCall, Shape};
pub(crate) use popped::PopReply;
pub(crate) use queue::{
    IN_FLIGHT_COMMANDS_MAX, Queue, QueuedCommand, Reason, WINDOW_MIN, is_outage,
};
pub(crate) use registry::Connections;
pub(crate) use replies::ReplyMode;
pub use replies::UNREAD_MAX;
pub(crate) use state::Connection;
pub(crate) use subscriber::Subscriber;
pub(crate) use tracking::{
    ExecutionInfo, StaleKeys, Tracking, TrackingMode, TrackingOptions, prefix_of,
    write_invalidation,
};
pub(crate) use tries::TIMEOUT_REPLY;
pub(crate) use wait_across::{MultiWait, WaitPhase, Watcher};
pub(crate) use withheld::CHUNK_BYTES;
