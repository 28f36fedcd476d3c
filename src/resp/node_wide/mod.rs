//! What concerns all cores of the node: inquiries, `MONITOR` and Sentinel.

mod inquiry;
mod monitor;
mod sentinel;

pub(crate) use inquiry::{Inquiries, Inquiry};
pub(crate) use monitor::Monitors;
pub(crate) use sentinel::{Sentinel, followed_address, master_of};
