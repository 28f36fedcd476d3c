//! The execution context of the handlers in `commands`: the keys that a call sees, its arguments, its reply or failure,
//! and its limits.
//!
//! A call's work is charged to the meter (`work`), and a call that exceeds a limit is rolled back (`atomicity`).

mod access_stats;
pub(crate) mod arguments;
pub(crate) mod atomicity;
pub(crate) mod call;
pub(crate) mod failure;
pub(crate) mod float;
pub(crate) mod inline_args;
pub(crate) mod key_usage;
pub(crate) mod keyspace;
mod locking;
pub(crate) mod memory;
pub(crate) mod named_keys;
pub(crate) mod number;
pub(crate) mod ready_keys;
pub(crate) mod remote;
pub(crate) mod replay;
pub(crate) mod reply;
pub(crate) mod reply_parsing;
pub(crate) mod wait;
pub(crate) mod work;

pub(crate) use self::arguments::Args;
pub(crate) use self::failure::Outcome;
pub(crate) use self::keyspace::{Handler, Keyspace};
pub(crate) use self::reply::Reply;
