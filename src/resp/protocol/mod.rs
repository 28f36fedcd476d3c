//! Command arguments, error texts, and buffers for long calls and replies. Nothing here depends on connections.

mod args;
mod errors;
mod failure;
mod fields;
pub(crate) mod keys;
pub(crate) mod patterns;
mod replies;
mod rope;
mod run_status;

pub(crate) use args::{
    Args, BYTES_AROUND_PAYLOAD_MAX, IN_PLACE_PARSER_LIMITS, ONCE_COMMAND_ARG_INDEX,
};
pub(crate) use errors::{
    CLUSTER_DISABLED, ECHOED_BYTES_MAX, MEMORY_FULL, NO_MAJORITY, NOT_AN_INTEGER, OOM_ERROR,
    SHUTDOWN_ERROR, SYNTAX_ERROR, VALUE_TOO_LARGE, arity_text, printable_prefix, unknown_command,
    wrong_arity,
};
pub(crate) use failure::{
    BAD_REPLY, CallResult, ErrorClass, Failure, PartialExecution, Refusal, StepResult,
    UNANSWERED_WRITE_FAILURE, reply_or_failure,
};
pub(crate) use fields::{WriteFields, encode_request};
pub(crate) use keys::{CROSS_SLOT, KeyError, declared_script_keys};
pub(crate) use replies::{split_exec_reply, write_encoded, write_failure};
pub(crate) use rope::{Rope, SharedBytes};
pub(crate) use run_status::{EarlyExit, Handled, Verdict};
