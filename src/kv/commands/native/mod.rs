//! The operations of the native protocol, alone or gathered in a call.

pub(crate) mod direct;
pub(crate) mod execute;
pub(super) mod operations;
