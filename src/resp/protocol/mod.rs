//! Command arguments, error texts, and buffers for long calls and replies. Nothing here depends on connections.

mod args;
mod budget;
mod errors;
mod failure;
mod fields;
pub(crate) mod keys;
pub(crate) mod patterns;
mod replies;
mod rope;
mod verdict;

pub(crate) use args::{Args, ENVELOPE_BYTES_MAX, INNER_INDEX, LIMITS};
pub(crate) use budget::{MemoryBudget, MemoryCharge};
pub(crate) use errors::{
    CLUSTER_DISABLED, ECHOED_BYTES_MAX, NO_MAJORITY, NO_MEMORY, NOT_AN_INTEGER, STOPPING, SYNTAX,
    VALUE_TOO_LARGE, arity_text, printable_prefix, too_many_arguments, unknown, wrong_arity,
};
pub(crate) use failure::{
    CallResult, Code, Extent, Failure, Refusal, UNANSWERED, UNREADABLE, reply_of,
};
pub(crate) use fields::{WriteFields, encode_request};
pub(crate) use keys::{CROSS_SLOT, KeyError, declared_keys};
pub(crate) use replies::{split_exec_reply, write_encoded, write_failure};
pub(crate) use rope::{Rope, Shared};
pub(crate) use verdict::{EarlyExit, Handled, Verdict};
