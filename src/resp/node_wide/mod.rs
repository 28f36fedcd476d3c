//! Features that involve all cores of the node: broadcast requests, `MONITOR` and Sentinel.

mod inquiry;
mod monitor;
mod sentinel;

pub(crate) use inquiry::{Broadcast, Broadcasts};
pub(crate) use monitor::Monitors;
pub(crate) use sentinel::{Sentinel, master_of, reported_master};
