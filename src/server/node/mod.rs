//! The subcommands that take a node's settings: they run the node, check its machine, or repair its data.

pub(crate) mod check;
mod joining;
mod logging;
pub(crate) mod recover_password;
pub(crate) mod recover_quorum;
mod reloading;
pub(crate) mod start;
