//! Features that involve all cores of the node: broadcast requests, `MONITOR` and Sentinel.

mod broadcast;
mod monitor;
mod sentinel;

pub(crate) use broadcast::{Broadcast, Broadcasts};
pub(crate) use monitor::Monitors;
pub(crate) use sentinel::{Sentinel, choose_master, master_address_if_replica};
