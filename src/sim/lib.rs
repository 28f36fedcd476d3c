//! Deterministic simulation of a whole cluster in one thread: the production reactors, under virtual time, on a
//! simulated network and simulated disks.
//!
//! ```text
//!   clients (client::core::Core) ◀──bytes──▶ network ◀──▶ process ─ cores ─ reactors
//!                                            links cut      │  what `io` does, turn by turn
//!                                            packets late   ▼
//!                                                         disk · clock
//! ```
//!
//! - Time jumps from event to event ([`World::step`]): there are no rounds, and idle time costs nothing.
//! - Everything random comes from the seed; a run is the same every time, which [`World::trace_hash`]
//!   shows.
//! - Handshakes, links, failure detection and the Redis gateway are the server's own code. The simulator supplies what
//!   `io` does: event-loop turns, sockets and durability.
//!
//! Sources: "`FoundationDB`: A Distributed Unbundled Transactional Key Value Store" (SIGMOD 2021), section
//! 4; `TigerBeetle`'s simulator.

pub mod atlas;
mod bootstrapper;
mod calls;
mod churn;
mod client;
mod clock;
mod commit_delays;
mod costs;
pub mod disk;
mod disk_damage;
mod emergency;
mod environment;
mod event;
mod fault_injection;
mod fault_mix;
mod faults;
mod gateway;
mod hardware;
mod inbox;
mod invariants;
mod lasting_fault;
mod lives;
mod map_admin;
mod network;
mod network_conditions;
mod node;
mod owners;
mod packet;
mod partitions;
mod peers;
mod plan;
mod probes;
mod process;
mod redis;
mod replacement;
mod reports;
mod run;
mod scale;
mod schedule;
mod shape;
mod shrink;
mod sockets;
mod steady;
mod trace;
mod trials;
mod turn;
mod verdict;
mod volumes;
mod workload;
mod world;

pub use costs::{NodeCosts, Traffic, measure_costs};
pub use faults::{Fault, FaultCounts};
pub use hardware::Hardware;
pub use lasting_fault::FaultKind;
pub use network_conditions::LinkQuality;
pub use run::{Monitor, RunUpdate, has_cross_group_txns, has_gateways, run};
pub use scale::{PhaseCosts, ScaleRun};
pub use shape::Spec;
pub use shrink::{MinimizedRun, shrink};
pub use verdict::{CommandCounts, Failure, Limits, Report};
pub use world::{ClientEvent, World};
