//! The operations of the native protocol, executed singly or batched in a call.

pub(crate) mod direct;
pub(crate) mod execute;
pub(super) mod operations;
