//! Takes a command or a transaction to the groups of its keys, in one call or in several. It owns the multi-step commands.

mod atomic;
mod census;
mod claim;
mod coordination;
mod crossing;
mod flushing;
mod fourth_version;
mod keyed;
mod merger;
mod merging;
mod multi_step;
mod pipeline;
mod poller;
mod pops;
mod registry;
mod resolver;
mod sequencer;
mod spread;
mod state;
mod streams;
mod survey;
mod transaction;

pub(crate) use keyed::{call_subcommand, has_patterns};
pub(crate) use poller::Polled;
pub(crate) use registry::{READ, TOO_OLD, WRITE};
pub(crate) use sequencer::outage_of;
pub(crate) use spread::keyspace_head;
pub(crate) use state::{EncodedMultiStep, MultiStep, Router};
