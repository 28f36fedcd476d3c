//! A Raft server for your own state machine.
//!
//! You write a [`StateMachine`]. The server keeps equal copies of it on several machines, and gives you futures to
//! submit commands and to read on any of them. `docs/raft.md` is the manual.
//!
//! ```text
//!  other threads, tokio        one core
//!                           ╎  Server ─┐            ┌─▶ Storage           one log for all groups
//!         Handle ───────────╎▶ Server ─┼─▶ Host ────┼─▶ Transport         one connection for all groups
//!                           ╎  Server ─┘            ├─▶ FailureDetector   so that idle groups send nothing
//!                           ╎  one for each group   └─▶ Clock
//! ```
//!
//! | type | is |
//! |---|---|
//! | [`Host`] | one core's share of all groups. It has a node ID and an address |
//! | [`Server`] | one member of one group, on that core |
//! | [`HostHandle`], [`Handle`] | the same calls for other threads and runtimes |
//! | [`DiskStateMachine`] | a machine that stores its own state |
//! | [`sessions`] | a wrapper by which a retried command runs once |
//! | [`parts`] | the traits that a host runs on, for custom implementations |
//!
//! # glommio and epoll
//! A host raises a soft limit of lockable memory that is too low for glommio. If glommio still cannot start, as in most
//! containers, the host logs a warning and runs on epoll. There the hosts of a process share one poller.
//!
//! You can open a host in a glommio executor of your own. Use this crate's re-export of glommio, so that the versions
//! agree. Two faults of glommio can affect your program:
//!
//! - An executor can hang if its thread is paused before the host opens. `IoBackend::run` prevents that.
//! - The first time that your code has 256 glommio timers pending, the executor stalls for about two seconds per day of
//!   its uptime. Keep fewer timers than that on a host's thread.
//!
//! # Code map
//! `a ← b` means that b may import a.
//!
//! ```text
//! api ← parts ← protocol ← driver ← io, sessions, testing
//! ```
//! `api` has the plain types. `protocol` is deterministic and does no I/O: it takes calls, frames and completions, and
//! produces frames, records and jobs. `driver` connects it to the parts in one future, on any runtime. `io` has the
//! real parts, and `testing` those in memory. The bytes are in `schema/raft-server.md`.
//!
//! # Deliberately absent
//! A protocol for your clients.

mod api;
mod driver;
pub mod io;
pub mod parts;
mod protocol;
pub mod sessions;
pub mod testing;
#[cfg(test)]
mod tests;

pub use api::config::{COMMAND_BYTES_MAX, GroupConfig, HostConfig};
pub use api::disk_machine::{DiskStateMachine, OnDisk, RecordReader, RecordWriter, SnapshotId};
pub use api::error::{ConfigError, Error, Reason};
pub use api::events::Event;
pub use api::machine::{BoxError, MemberChange, Position, Replicated, StateMachine};
pub use api::members::{Address, Members};
pub use api::metrics::{FollowerMetrics, HostMetrics, Metrics};
pub use api::status::{LaneStatus, Phase, Status};
pub use driver::events::Events;
pub use driver::exports::ExportMode;
pub use driver::handle::{Handle, HostHandle};
pub use driver::host::Host;
pub use driver::remote_calls::Pending;
pub use driver::server::Server;
pub use futures_lite::future::block_on;
pub use glommio;
pub use io::host::IoConfig;
pub use io::runtime::IoBackend;
pub use io::unblock::unblock;
pub use sunstar_base::{GroupId, NodeId, WallTime};
pub use sunstar_raft::Lease;
