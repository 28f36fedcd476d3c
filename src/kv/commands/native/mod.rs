//! The operations of the native protocol, executed singly or batched in a call.

pub(crate) mod execute;
pub(crate) mod fast_path;
pub(super) mod operations;
