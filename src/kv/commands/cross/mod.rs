//! Transactions across groups: the steps of `txn`, and their records (`schema/across.md`).
//!
//! A transaction is decided in one slot, its *primary*. Each other slot is a `participant`: it locks its keys, dry-runs
//! its *requests*, and keeps them in a record (`prepared`) until it is told to commit. The requests come from a
//! gateway's `rehearsal`, or from the `primary`, which tries the call itself and splits commands on several slots
//! (`elsewhere`). In a `grouped` step one slot does all this for its whole group.
//!
//! **Invariant:** a locked key changes only by the prepared requests, at the time and with the random numbers that
//! their replies had. So the commit does what the replies said, and needs no memory beyond the record's own.

pub(super) mod answers;
mod combining;
pub(super) mod elsewhere;
pub(super) mod everywhere;
mod fetching;
pub(super) mod grouped;
mod guesses;
pub(super) mod legacy;
pub(super) mod local;
pub(crate) mod participant;
pub(super) mod peeking;
pub(super) mod pipelines;
pub(crate) mod prepared;
pub(super) mod primary;
pub(super) mod proposal;
pub(super) mod replies;
mod requests;
mod scratch_tables;
pub(crate) mod traces;
pub(super) mod transfers;
mod whole_values;
