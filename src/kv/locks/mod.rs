//! A group's lock table: granted locks and the queue of waiting requests. Calls and records: `schema/across.md`.
//!
//! ```text
//! a command meets a lock ─▶ it is refused, with what it wants ─▶ its client takes a place in the queue
//!                                                                 └─ the release wakes it ─▶ the command again
//! ```
//!
//! A lock is on keys, shared or exclusive. Prepared transactions, pipelines and blocked clients take them. A command
//! takes none, because it runs at one moment. Locks and queue entries (*places*) are records, so all replicas decide
//! alike and a new leader has them.
//!
//! **Nobody starves:** a new lock does not pass an earlier place in the queue.
//!
//! **Nothing deadlocks:** a transaction that has locks waits only for a younger transaction or for a pipeline, which waits
//! for nobody. A blocked client with a reserved key waits only for older ones, and for no place in the queue.

pub(crate) mod conflicts;
pub(crate) mod invariants;
pub(crate) mod leases;
pub(crate) mod queue;
