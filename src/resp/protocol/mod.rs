//! A command's arguments, the texts of replies, and the buffers of long ones. No connection is known here.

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

pub(crate) use args::{Args, ENVELOPE_MAX, INNER, LIMITS};
pub(crate) use budget::{Budget, Charge};
pub(crate) use errors::{
    DISABLED, ECHOED_MAX, NO_MAJORITY, NO_ROOM, NOT_AN_INTEGER, STOPPING, SYNTAX, VALUE_TOO_LARGE,
    arity_of, echoed, too_many, unknown, wrong_arity,
};
pub(crate) use failure::{
    Answered, Code, Extent, Failure, Refusal, UNANSWERED, UNREADABLE, reply_of,
};
pub(crate) use fields::{WriteFields, request_of};
pub(crate) use keys::{CROSS_SLOT, Unfit, declared_keys};
pub(crate) use replies::{elements_in, write_encoded, write_failure};
pub(crate) use rope::{Rope, Shared};
pub(crate) use verdict::{Handled, Unresolved, Verdict};
