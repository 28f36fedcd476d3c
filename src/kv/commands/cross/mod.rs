//! Transactions across groups: the steps of `txn`, and their records (`schema/across.md`).
//!
//! A transaction is decided in one slot, its *home*. Each other slot is a `participant`: it locks its keys, dry-runs
//! its *requests*, and keeps them in a record (`prepared`) until it is told to commit. The requests come from a
//! gateway's `rehearsal`, or from the `home`, which tries the call itself and splits commands on several slots
//! (`split`). In a `grouped` step one slot does all this for its whole group.
//!
//! **Invariant:** a locked key changes only by the prepared requests, at the time and with the random numbers that
//! their replies had. So the commit does what the replies said, and needs no memory beyond the record's own.

pub(super) mod all_slots;
pub(super) mod answers;
mod dumped_values;
pub(super) mod grouped;
pub(super) mod home;
pub(super) mod local;
pub(super) mod lock_free_reads;
mod multi_slot;
pub(crate) mod participant;
pub(super) mod pipelines;
mod placeholders;
mod prefetch;
pub(crate) mod prepared;
pub(super) mod replay;
mod requests;
mod scratch_tables;
pub(super) mod split;
pub(crate) mod traces;
pub(super) mod transfers;
pub(super) mod txn_step;
