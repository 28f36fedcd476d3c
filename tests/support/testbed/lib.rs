//! The library with which all tests, checks and benchmarks start real nodes and talk to them.
//!
//! ```text
//!  Testbed ─► Cluster ─► Node ─► Process      a program · its nodes · one's settings · one life of it
//!                │         │
//!               Ctl    http, status           how an operator asks
//!
//!  resp::Connection ─► Proxy ─► a node        how a client asks, and what may stand in between
//! ```
//!
//! ```text
//! let mut cluster = Testbed::new("target/debug/sunstar").prepare(Shape { nodes: 3, smp: 1 });
//! let addresses = cluster.serve_resp();
//! cluster.set("resp-forward", true);
//! cluster.start_all();
//! assert_eq!(resp::Connection::connect(addresses[0]).ask("INCR n"), ":1");
//!
//! cluster.node(0).terminate();
//! cluster.node(0).config_mut().program = "a/newer/sunstar".into();
//! cluster.node(0).start();
//! cluster.await_leaders();
//! ```
//!
//! The testbed knows the server only as a program, so it runs any release. Its processes are killed when
//! their owner is dropped, and when this process ends in whatever way.
//!
//! Most functions panic on failure. The `try_` functions and [`wait::poll`] do not, for programs that report
//! errors. Every wait is for a condition, and [`wait::TIMEOUT`] only ends tests that have failed.

mod address;
mod admission;
mod clock;
mod cluster;
mod config;
mod ctl;
mod extent;
pub mod http;
pub mod machine;
mod node;
pub mod process;
pub mod proxy;
mod reservation;
pub mod resp;
pub mod status;
mod testbed;
mod version;
pub mod wait;
mod workers;

pub use address::free_address;
pub use admission::admit;
pub use clock::ShiftedClock;
pub use cluster::{Cluster, Shape};
pub use config::NodeConfig;
pub use ctl::Ctl;
pub use extent::extent;
pub use node::Node;
pub use process::{Process, Signal};
pub use proxy::Proxy;
pub use testbed::Testbed;
pub use version::newest_cluster_version;
pub use wait::{wait_for, wait_until};
pub use workers::{Progress, work_during};
