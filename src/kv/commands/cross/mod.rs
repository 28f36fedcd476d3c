//! Transactions across groups: the steps of `txn`, and their records (`schema/across.md`).
//!
//! A transaction is decided in one slot, its *home*. Each other slot locks its keys, tries its *requests* out, and keeps
//! them in a *hold* until it is told to run them (`holding`). The requests come from a gateway's `rehearsal`, or from the
//! home, which tries the call itself (`home`) and takes commands on several slots apart (`elsewhere`).
//!
//! **Invariant:** a locked key changes only by the requests of its hold, at the time and with the random numbers that
//! their replies had. So running them does what the replies said, and needs no memory beyond the hold's own.

pub(super) mod answers;
pub(super) mod elsewhere;
pub(super) mod everywhere;
pub(super) mod hold;
pub(crate) mod holding;
pub(super) mod home;
pub(super) mod peeking;
pub(super) mod pipelines;
pub(super) mod proposal;
pub(super) mod replies;
mod requests;
pub(super) mod steps;
pub(crate) mod traces;
pub(super) mod transfers;
mod version4;
mod workbench;
