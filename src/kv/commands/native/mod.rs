//! The operations of the native protocol, alone or gathered in a call.

pub(crate) mod execute;
pub(crate) mod lifetimes;
pub(super) mod operations;
