//! Transactions across groups: the steps of `txn`, and their records (`schema/across.md`).
//!
//! A transaction runs in one slot, its *home*, as any call does. A command on a key of another slot becomes a *request*
//! (`elsewhere`), which that slot answers when it has locked their keys (`holding`). The entry in which the call ends with nothing but
//! true replies commits it (`home`).
//!
//! **Invariant:** a locked key changes only by the requests of its hold, at the time and with the random numbers that
//! their replies had. So running them does what the replies said, and needs no memory beyond the hold's own.

mod answers;
pub(super) mod elsewhere;
pub(super) mod everywhere;
mod guesses;
mod guests;
mod hold;
pub(crate) mod holding;
pub(super) mod home;
pub(super) mod peeking;
pub(super) mod pipelines;
mod proposal;
mod replies;
mod requests;
pub(super) mod steps;
pub(crate) mod traces;
mod values;
mod version4;
