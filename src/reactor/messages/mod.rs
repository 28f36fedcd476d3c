//! The messages that the reactor exchanges with other cores, other nodes and administrators.
//!
//! Only data: [`Input`](crate::Input) and [`Effects`](crate::Effects) carry it.

pub(crate) mod admin;
pub(crate) mod lanes;
pub(crate) mod location;
pub(crate) mod master;
pub(crate) mod memory;
pub(crate) mod requests;
pub(crate) mod users;
