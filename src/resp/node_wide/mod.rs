//! What concerns all cores of the node: inquiries and `MONITOR`.

mod inquiry;
mod monitor;

pub(crate) use inquiry::{Inquiries, Inquiry};
pub(crate) use monitor::Monitors;
