//! What `/status` says, and what follows from it for readiness and health.

use serde::Serialize;

use crate::base::{ClusterVersion, Incarnation, NodeId};
use crate::peering::{ClockOffset, clocks_apart};
use crate::placement::FIRST_EPOCH;
use crate::reactor::{CoreStatus, GroupStatus};

/// What became of a node that the shard map names no longer.
pub(crate) const REMOVED: &str = "was removed from the cluster: it serves nothing any more and may be stopped; \
    what it held is elsewhere";

/// How one core is.
#[derive(Debug, Serialize)]
pub(crate) struct CoreReport {
    #[serde(flatten)]
    pub(crate) status: CoreStatus,
    /// Calls that waited, moved bytes or woke another core, since the start.
    pub(crate) system_calls: u64,
    /// Sockets of any kind.
    pub(crate) connections: usize,
    /// Bytes of clients' frames that are not whole, and of replies that clients have not taken.
    pub(crate) client_buffers_bytes: usize,
    /// As many of them as may be; past it the client that holds most is closed.
    pub(crate) client_buffers_max: usize,
    /// The same of links to and from other nodes.
    pub(crate) link_buffers_bytes: usize,
    /// Gaps of more than a second between two ticks.
    pub(crate) stalls: u64,
    /// The longest gap.
    pub(crate) stall_max_ms: u64,
}

/// How another node is, as this one sees it.
#[derive(Debug, Serialize)]
pub(crate) struct PeerReport {
    pub(crate) node: NodeId,
    pub(crate) up: bool,
    /// If not, it is only presumed to be up.
    pub(crate) watched: bool,
    pub(crate) incarnation: Incarnation,
    /// How far its clock is ahead of this node's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) clock: Option<ClockOffset>,
}

/// A node that is not let in, since another incarnation of it is known.
#[derive(Debug, Serialize)]
pub(crate) struct RefusedReport {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) remedy: String,
}

const DISK_FULL: &str =
    "the disk is full: writes are refused until there is room, which is noticed within a second";

/// How the node is.
#[derive(Debug, Serialize)]
pub(crate) struct NodeReport {
    pub(crate) node: NodeId,
    pub(crate) cluster: String,
    pub(crate) incarnation: Incarnation,
    pub(crate) version: &'static str,
    pub(crate) smp: u16,
    pub(crate) uptime_s: u64,
    /// Of the shard map that the node goes by.
    pub(crate) epoch: u64,
    /// That map does not name the node any more.
    pub(crate) removed: bool,
    /// Of all cores together.
    pub(crate) stalls: u64,
    /// The longest of any core.
    pub(crate) stall_max_ms: u64,
    pub(crate) peers: Vec<PeerReport>,
    pub(crate) refused: Vec<RefusedReport>,
    /// What groups go by in a moment.
    #[serde(skip)]
    pub(crate) version_at_hand: ClusterVersion,
    pub(crate) cores: Vec<CoreReport>,
}

impl NodeReport {
    /// What keeps the node from being ready.
    pub(super) fn reasons(&self) -> Vec<String> {
        let groups = self.cores.iter().flat_map(|core| &core.status.groups);
        let removed = self.removed.then(|| format!("{} {REMOVED}", self.node));
        let full =
            self.cores.iter().any(|core| core.status.disk_full).then(|| DISK_FULL.to_owned());
        let own = removed.into_iter().chain(full);
        // Only of a new cluster: an upgrade must not take all nodes out of service at once.
        let is_new = self.epoch == FIRST_EPOCH && groups.clone().all(|group| group.keys == 0);
        let version = self.version_at_hand;
        let outdated = |it: &GroupStatus| {
            let waits = is_new && it.group.lane() == 0 && it.version < version.0;
            waits.then(|| format!("group {} is changing to version {version}", it.group))
        };
        own.chain(groups.filter_map(|group| group.trouble().or_else(|| outdated(group)))).collect()
    }

    /// What is wrong and keeps nobody from being served.
    pub(super) fn warnings(&self) -> Vec<String> {
        let peers = self.peers.iter().filter(|peer| peer.up);
        let clocks: Vec<_> = peers.filter_map(|peer| Some((peer.node, peer.clock?))).collect();
        let apart = clocks_apart(self.node, &clocks).into_iter().map(|(node, ahead)| {
            let (millis, word) = (ahead.unsigned_abs() / 1_000, if ahead > 0 { "ahead of" } else { "behind" });
            format!("the clock of {node} is {millis} ms {word} that of the other nodes: set it, by NTP for good")
        });
        apart.collect()
    }
}
