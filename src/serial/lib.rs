//! Checks whether transactions over several keys were strictly serializable.
//!
//! They were if one order of them explains every result, and puts a transaction that ended before another
//! began first. A failed transaction is not in that order. One of unknown outcome may be anywhere after its
//! start, or nowhere. Every key is absent at first.
//!
//! ```text
//!  History ─▶ accesses ─▶ lists, registers, counters ─▶ graph ─▶ search ─▶ replay
//!                │                  │                     │        │         │
//!          contradicts itself   impossible value        cycle   no order   Verdict::Serializable
//!                └──────────────────┴─ Verdict::Violated ─┴────────┘└─ out of steps: Verdict::Undecided
//! ```
//!
//! The graph holds only edges that every valid order obeys, so a cycle is a proof. The absence of a cycle proves
//! nothing: the search has to find an order, and the replay executes it. For lists the graph leaves no choice that
//! matters, so they are always decided, in O(n log n). In general the problem is NP-complete, and the search has a
//! limit.
//!
//! ```
//! use sunstar_serial::{History, Kind, Operation, Outcome, Transaction, Verdict, check};
//!
//! let write = |key: &str| Operation::Write { key: key.into(), value: Some(1.into()) };
//! let absent = |key: &str| Operation::Read { key: key.into(), value: None };
//! let mut history = History::default();
//! history.push(Transaction::new(1, 0..=9, Outcome::Ok, vec![absent("x"), write("y")]))?;
//! history.push(Transaction::new(2, 0..=9, Outcome::Ok, vec![absent("y"), write("x")]))?;
//! let Verdict::Violated { anomalies, .. } = check(&history) else { panic!("write skew") };
//! assert_eq!(anomalies[0].kind, Kind::WriteSkew);
//! # Ok::<(), sunstar_serial::InputError>(())
//! ```
//!
//! The dependencies and the names G0 to G2 are from Adya's thesis, "Weak Consistency" (1999). Reading the
//! order of writes from lists is the idea of Kingsbury and Alvaro's Elle (2020).
//!
//! Out of scope: reads by predicate, weaker isolation levels, and the order within a client's pipeline.

mod accesses;
mod anomaly;
mod candidates;
mod counters;
mod cycles;
mod explanation;
mod file;
mod graph;
mod history;
mod lists;
mod model;
mod registers;
mod replay;
mod schedule;
mod search;
#[cfg(test)]
mod tests;
mod transaction;
mod verdict;
mod writer_chain;

pub use anomaly::{Anomaly, Kind, TxnRef};
pub use file::Header;
pub use history::{History, InputError, Summary};
pub use model::{Config, PlantedDatabaseBug, Workload, generate};
pub use transaction::{Operation, Outcome, Transaction, Value};
pub use verdict::{Verdict, check, check_with_search_budget};
