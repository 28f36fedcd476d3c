//! A command's arguments, and the texts of replies. No state.

mod args;
mod errors;
pub(crate) mod keys;
pub(crate) mod patterns;
mod replies;
mod verdict;

pub(crate) use args::{Args, INNER, LIMITS};
pub(crate) use errors::{
    DISABLED, NO_MAJORITY, NOT_AN_INTEGER, SYNTAX, TOLD_MAX, told, too_many, unknown, wrong_arity,
};
pub(crate) use keys::{CROSS_SLOT, Unfit, declared_keys};
pub(crate) use replies::{
    UNCERTAIN, UNREADABLE, elements_in, is_unknown_call, refusal, reply_of, write_array,
    write_encoded, write_names, write_reply,
};
pub(crate) use verdict::{Unresolved, Verdict};
