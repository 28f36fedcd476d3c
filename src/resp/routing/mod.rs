//! Takes a command or a transaction to the groups of its keys, in one call or in several. It owns the multi-step commands.

mod keyed;
mod multi_step;
mod pops;
mod registry;
mod spread;
mod state;
mod transaction;

pub(crate) use keyed::call_subcommand;
pub(crate) use registry::{READ, TOO_OLD, WRITE};
pub(crate) use state::{EncodedMultiStep, MultiStep, Router};
