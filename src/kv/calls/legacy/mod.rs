//! Guessed replies, which scripts across groups got in cluster version 4. Logs of that version replay by this code for ever.
//!
//! Later versions rehearse such scripts at the gateway, and only use `guesses::reply_to`, for a request that has no receipt yet.

pub(crate) mod guesses;
pub(crate) mod hints;
