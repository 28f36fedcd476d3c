//! Names the gateway that has opened a session, so that the session can end when that gateway is started again.

use crate::{NodeId, WallTime};

/// One run of one core's gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionOwner {
    /// The gateway's node; never 0.
    pub node: NodeId,
    /// The number of the gateway's core.
    pub core: u64,
    /// When the gateway was started, by its node's clock.
    pub started: WallTime,
}

impl SessionOwner {
    /// Whether this is a later run of the same gateway. Runs have an order so that a delayed request of a dead run ends no
    /// session of the living one.
    pub fn succeeds(self, other: Self) -> bool {
        (self.node, self.core) == (other.node, other.core) && self.started > other.started
    }

    /// The fields in the order of the formats.
    pub const fn to_words(self) -> [u64; 3] {
        [self.node.0, self.core, self.started.0]
    }

    /// The reverse of [`Self::to_words`]. Node 0 stands for no owner.
    pub fn from_words([node, core, started]: [u64; 3]) -> Option<Self> {
        (node != 0).then_some(Self { node: NodeId(node), core, started: WallTime(started) })
    }
}
