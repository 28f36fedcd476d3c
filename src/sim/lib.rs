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
mod client;
mod clock;
mod cluster_spec;
mod commit_delays;
mod convergence;
mod costs;
mod defragmenter;
pub mod disk;
mod disk_damage;
mod emergency;
mod environment;
mod event;
mod event_loop;
mod fault_injection;
mod fault_mix;
mod faults;
mod gateway;
mod group_changes;
mod hardware;
mod inbox;
mod invariants;
mod lasting_fault;
mod lifecycle;
mod limit_trials;
mod map_admin;
mod network;
mod network_conditions;
mod node;
mod packet;
mod partitions;
mod peers;
mod plan;
mod pool;
mod probes;
mod process;
mod redis;
mod redis_calls;
mod replacement;
mod reports;
mod run;
mod run_report;
mod scale;
mod schedule;
mod shrink;
mod slot_owners;
mod sockets;
mod testbench;
mod trace;
mod volume_loss;
mod workload;
mod world;

pub use cluster_spec::ClusterSpec;
pub use costs::{NodeCosts, TrafficCounts, measure_costs};
pub use faults::{Fault, FaultCounts};
pub use hardware::Hardware;
pub use lasting_fault::LastingFaultKind;
pub use network_conditions::LinkQuality;
pub use run::{RunMonitor, RunProgressUpdate, has_cross_group_txns, has_feeds, has_gateways, run};
pub use run_report::{CommandCounts, Failure, Report, RunOptions};
pub use scale::{PhaseCosts, ScaleRun};
pub use shrink::{MinimizedRun, shrink};
pub use testbench::{NativeClient, Testbench};
pub use world::{ClientEvent, World};
