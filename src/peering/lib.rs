//! Connection admission, peer links and failure detection, without I/O.
//!
//! Each core has one [`Peering`]. The server drives it with sockets and files, and the simulator without them.
//!
//! | file | decides |
//! |---|---|
//! | `bootstrap.rs`, `identity.rs`, `first_lanes.rs` | to which cluster a node with an empty data directory belongs |
//! | `handshake.rs` | whether a handshake is acceptable |
//! | `machine/greetings.rs` | what handshake messages hold, and how they are answered |
//! | `machine/rivals.rs` | whether a founder yields to another cluster |
//! | `clones.rs` | whether two processes run as one node |
//! | `machine/links.rs` | when the one-way links between cores are made, and what waits for them |
//! | `machine/detection.rs`, `detector.rs` | when a node is up or down |
//! | `machine/dormancy.rs` | when a node of a large cluster is not watched |
//! | `machine/digests.rs` | when other nodes are asked for their parts of the status page |
//! | `registry.rs`, `incarnations.rs` | which incarnation of a node is accepted |

mod bootstrap;
mod call;
mod clock_offset;
mod clones;
mod deadlines;
mod detector;
mod first_lanes;
#[cfg(test)]
mod fixtures;
mod handshake;
mod identity;
mod incarnations;
mod machine;
mod output;
mod planted;
mod registry;

pub use bootstrap::{
    Bootstrap, Cluster, FoundingConfig, InitialState, NewCluster, SettingMismatch, StartMode,
};
pub use call::Dialer;
pub use clock_offset::{ClockOffset, clocks_apart};
pub use deadlines::Deadlines;
pub use detector::{Action, Detector, silence_max};
pub use first_lanes::InitialLaneCounts;
pub use handshake::{check_batch, check_request};
pub use identity::Founders;
pub use incarnations::{
    Accepted, IncarnationMismatch, Incarnations, REFUSAL_TTL, REFUSED_INCARNATIONS_MAX,
};
pub use machine::{PeerNode, Peering, Settings};
pub use output::{Dial, Ending, InboundLink, Output, PeerEvent, ReachedNode, RivalCluster};
#[doc(hidden)]
pub use planted::PLANTED_BUGS;
pub use registry::{NoSpace, Storage};
