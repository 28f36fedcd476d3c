//! A client's connection: its input, the commands in flight, and its replies in order.
//!
//! [`Connection`] also holds each subsystem's per-client state. Nothing here knows another connection or a group.

mod attempts;
mod blocked;
mod charges;
mod chunked_output;
mod client;
mod cross_group_wait;
mod feed_reader;
mod filter;
mod input;
mod listing;
mod log_args;
mod logged_reads;
mod long_command;
mod long_reply;
mod own_writes;
mod pacing;
mod pending;
mod pipeline_batch;
mod pool_share;
mod pop_reply;
mod prefetch;
mod pushes;
mod queue;
mod read_window;
mod registry;
mod replies;
mod speculation;
mod state;
mod subscriber;
mod tracking;

pub(crate) use attempts::TIMEOUT_REPLY;
pub(crate) use blocked::{
    BlockedCommand, CancelReason, OUTAGE_WAIT_MAX, SingleGroupWait, WaitOutcome,
};
pub(crate) use chunked_output::{CHUNK_BYTES, CHUNK_BYTES_MIN};
pub(crate) use client::Client;
pub(crate) use cross_group_wait::{CrossGroupWait, KeyWatcher, WaitPhase};
pub(crate) use feed_reader::{FeedReader, SharedReply};
pub(crate) use filter::ClientFilter;
pub use input::READ_AHEAD_MAX;
pub(crate) use input::{BACKLOG_CHUNK_BYTES, SHORT_COMMAND_MAX};
pub(crate) use log_args::LoggedArgs;
pub(crate) use long_command::{COMMAND_TOO_LARGE, LongCommand, SizeLimits};
pub(crate) use long_reply::{LongReply, SHORT_REPLY_BYTES_MAX};
pub(crate) use pacing::ClientPhase;
pub(crate) use pending::{DeferredPublish, DeferredReply, Pending, ReplyShape, SequencerRequest};
pub(crate) use pipeline_batch::UnsentWorkKind;
pub(crate) use pool_share::COMMAND_OVERHEAD_BYTES;
pub(crate) use pop_reply::PopReply;
pub(crate) use queue::{
    CommandQueue, IN_FLIGHT_COMMANDS_MAX, QueueReason, QueuedCommand, WINDOW_MIN, is_outage,
};
pub(crate) use registry::Connections;
pub(crate) use replies::ReplyMode;
pub use replies::UNREAD_MAX;
pub(crate) use speculation::SpeculationLoad;
pub(crate) use state::Connection;
pub(crate) use subscriber::Subscriber;
pub(crate) use tracking::{
    CommandTrackingInfo, StaleKeys, Tracking, TrackingMode, TrackingOptions, matching_prefix,
    write_invalidation,
};
