//! Identifies the gateway that opened a session, so that the session can end when the gateway restarts.

use crate::{NodeId, WallTime};

/// Identifies the gateway that opened a session, by its node, core and start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionOwner {
    /// The node of the gateway that opened the session; never 0.
    pub node: NodeId,
    /// The number of the gateway's core.
    pub core: u64,
    /// When the gateway was started, by its node's clock.
    pub started: WallTime,
}

impl SessionOwner {
    /// Whether `self` is the same gateway as `other`, but started later. Comparing start times keeps a delayed request
    /// from before a restart from ending the sessions opened since.
    pub fn succeeds(self, other: Self) -> bool {
        (self.node, self.core) == (other.node, other.core) && self.started > other.started
    }

    /// Returns the fields in their serialized order.
    pub const fn to_words(self) -> [u64; 3] {
        [self.node.0, self.core, self.started.0]
    }

    /// Decodes the output of [`Self::to_words`]. Returns `None` for node 0, which means no owner.
    pub fn from_words([node, core, started]: [u64; 3]) -> Option<Self> {
        (node != 0).then_some(Self { node: NodeId(node), core, started: WallTime(started) })
    }
}
