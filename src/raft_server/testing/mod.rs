//! Tests your state machine on a whole cluster in one thread, in virtual time, under faults that a seed chooses.
//!
//! The hosts are the real ones. Only their disks, network and clocks are simulated, so a minute of crashes takes
//! a fraction of a second, and the same seed gives the same run.
//!
//! ```
//! use sunstar_raft_server::testing::{Cluster, Faults};
//! use sunstar_raft_server::{BoxError, Position, StateMachine};
//!
//! #[derive(Debug, Default, PartialEq)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Output = u64;
//!
//!     fn apply(&mut self, _command: &[u8], _: Position) -> u64 {
//!         self.0 += 1;
//!         self.0
//!     }
//!
//!     fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
//!         std::iter::once(self.0.to_le_bytes().to_vec())
//!     }
//!
//!     fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
//!         self.0 = u64::from_le_bytes(record.try_into()?);
//!         Ok(())
//!     }
//! }
//!
//! for seed in 0..5 {
//!     let cluster = Cluster::new(seed, 3, Counter::default);
//!     cluster.start_faults(Faults::all());
//!     let answered = cluster.block_on(async {
//!         let mut answered = 0;
//!         for _ in 0..200 {
//!             answered += u64::from(cluster.any_server().await.submit("+1").await.is_ok());
//!             cluster.sleep(std::time::Duration::from_millis(50)).await;
//!         }
//!         answered
//!     });
//!     let Counter(count) = cluster.check();
//!     assert!((answered..=200).contains(&count), "seed {seed}");
//! }
//! ```
//!
//! [`Cluster`] runs one group. For anything else, put [`Host::new`](crate::Host::new) on the parts yourself: a
//! [`Simulation`] runs the futures, with a [`Disk`], a [`Network`] and a [`VirtualClock`].

mod clock;
mod cluster;
mod disk;
mod faults;
mod final_check;
mod history;
mod network;
mod simulation;

pub use clock::VirtualClock;
pub use cluster::{Cluster, ClusterConfig};
pub use disk::{Disk, MemoryReader, MemoryStorage, MemoryWriter};
pub use faults::Faults;
pub use network::{Conditions, MemoryTransport, Network};
pub use simulation::{Simulation, Sleep, Task};
