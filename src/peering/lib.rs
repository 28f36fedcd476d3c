//! Connection admission, peer links and failure detection, without I/O.
//!
//! Each core has one [`Peering`]. The server drives it with sockets and files, and the simulator without them.
//!
//! | file | decides |
//! |---|---|
//! | `bootstrap.rs`, `identity.rs`, `lane_counts.rs` | to which cluster a node with an empty data directory belongs |
//! | `handshake.rs` | whether a handshake is acceptable |
//! | `proof.rs`, `machine/proving.rs` | whether the other node knows a secret of the cluster |
//! | `machine/hello.rs` | what handshake messages hold, and how they are answered |
//! | `machine/rivals.rs` | whether a founder yields to another cluster |
//! | `machine/stale_maps.rs` | how a node is reached that the map lacks, or lists at a former address |
//! | `clone_detector.rs` | whether two processes run as one node |
//! | `machine/links.rs` | when the one-way links between cores are made, and what waits for them |
//! | `machine/detection.rs`, `detector.rs` | when a node is up or down |
//! | `machine/dormancy.rs` | when a node of a large cluster is not watched |
//! | `machine/digests.rs` | when other nodes are asked for their parts of the status page |
//! | `registry.rs`, `incarnations.rs` | which incarnation of a node is accepted |

mod bootstrap;
mod clock_offset;
mod clone_detector;
mod deadlines;
mod detector;
mod dialer;
#[cfg(test)]
mod fixtures;
mod handshake;
mod identity;
mod incarnations;
mod lane_counts;
mod machine;
mod output;
mod proof;
mod registry;

pub use bootstrap::{
    Bootstrap, FoundingConfig, InitialState, NewCluster, SettingMismatch, StartMode,
    StartupClusterInfo,
};
pub use clock_offset::{ClockOffset, clocks_apart};
pub use deadlines::HandshakeDeadlines;
pub use detector::{Action, FailureDetector, silence_max};
pub use dialer::Dialer;
pub use handshake::{check_client_frame_kind, check_is_peer_batch_frame};
pub use identity::FoundingConfigHash;
pub use incarnations::{
    IncarnationMismatch, IncarnationRecord, PeerIncarnationTable, REFUSED_INCARNATION_TTL,
    REFUSED_INCARNATIONS_MAX,
};
pub use lane_counts::PossibleLaneCounts;
pub use machine::{PeerNodeStatus, Peering, Settings};
pub use output::{
    DialPurpose, InboundLink, Output, PeerCloseReason, PeerEvent, ReachedNode, RespAddresses,
    RivalCluster,
};
pub use proof::CallerExchange;
pub use registry::{IncarnationFile, NoSpace};
