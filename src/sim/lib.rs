//! Deterministic simulation of a whole cluster in one thread: the production reactors, under virtual time, on a
//! simulated network and simulated disks.
//!
//! ```text
//!   clients (client::core::Core) ◀──bytes──▶ network ◀──▶ process ─ cores ─ reactors
//!                                            ways cut       │  what `io` does, turn by turn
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

mod ambushes;
pub mod atlas;
mod calls;
mod churn;
mod client;
mod clock;
mod costs;
mod cuts;
pub mod disk;
mod emergency;
mod event;
mod faults;
mod gateway;
mod governor;
mod hardware;
mod harm;
mod illness;
mod invariants;
mod letter;
mod lives;
mod network;
mod node;
mod owners;
mod packet;
mod peers;
mod plan;
mod process;
mod redis;
mod replacement;
mod reports;
mod run;
mod scale;
mod schedule;
mod seeker;
mod shape;
mod shrink;
mod siege;
mod sockets;
mod steady;
mod surroundings;
mod swarm;
mod trace;
mod trials;
mod turn;
mod verdict;
mod volumes;
mod weather;
mod witness;
mod workload;
mod world;

pub use costs::{NodeCosts, Traffic, measure_costs};
pub use faults::{Counts, Fault};
pub use hardware::Hardware;
pub use run::{Monitor, RunUpdate, has_cross_group_txns, has_gateways, run};
pub use scale::{PhaseCosts, ScaleRun};
pub use shape::Shape;
pub use shrink::{MinimizedRun, shrink};
pub use siege::Siege;
pub use verdict::{CommandCounts, Failure, Limits, Report};
pub use weather::Quality;
pub use world::{ClientEvent, World};
