//! Takes a command or a transaction to the groups of its keys, in one call or in several. It owns the multi-step commands.

mod admission;
mod atomic;
mod census;
mod coordination;
mod crossing;
mod divided;
mod flushing;
mod fourth_version;
mod keyed;
mod keyspace;
mod local_scripts;
mod merger;
mod merging;
mod multi_step;
mod pipeline;
mod pipeline_lock;
mod recurring;
mod registry;
mod resolver;
mod script_places;
mod sequencer;
mod stamped_read;
mod state;
mod survey;
mod waiting;

pub(crate) use keyspace::keyspace_head;
pub(crate) use registry::{READ, WRITE};
pub(crate) use state::{EncodedMultiStep, MultiStep, Router};
pub(crate) use waiting::{BlockingCommand, end_wait_across, note_watcher};
