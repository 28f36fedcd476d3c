//! Newtypes for IDs, so that a term cannot be passed as an index, for example.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub $inner);
    };
    ($(#[$doc:meta])* $name:ident($inner:ty), $prefix:literal) => {
        id!($(#[$doc])* $name($inner));

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

id!(
    /// A node's permanent ID: `n1`, `n2`, … Zero is never a node.
    NodeId(u64),
    "n"
);
id!(
    /// One core of one node, counted from zero: one pinned thread with one reactor.
    CoreId(u16),
    "c"
);
id!(
    /// The ID of a Raft group: `g1`, `g2`, … Group 0 is reserved for the meta group (the shard master).
    ///
    /// A group with several leaders has one Raft log per leader, called a *lane* (`merge`). The first lane uses the
    /// group's own ID, such as `g5`, and represents the group everywhere; the others are `g5.1`, `g5.2`, …
    GroupId(u32)
);
id!(
    /// A Raft term. Source: Raft, section 5.1.
    Term(u64),
    ""
);
id!(
    /// A position in a Raft log; the first entry has index 1, index 0 is "nothing".
    Index(u64),
    ""
);
id!(
    /// A client's identity for exactly-once execution in one group; never reused.
    SessionId(u64),
    "s"
);
id!(
    /// The number of a request within its session, from 1, without gaps.
    Sequence(u64),
    ""
);
id!(
    /// A cluster's ID. In a client's handshake, zero matches any cluster.
    ClusterId(u64),
    ""
);
id!(
    /// A client connection, unique on its core for the life of the process.
    ConnectionId(u64),
    "conn"
);

impl ClusterId {
    /// Whether a caller that expects this cluster may connect to the cluster `found`. Zero matches any cluster.
    pub const fn accepts(self, found: Self) -> bool {
        self.0 == 0 || self.0 == found.0
    }
}

impl Index {
    /// The index before the first entry.
    pub const ZERO: Self = Self(0);

    /// The index after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// Returns the previous index, saturating at zero.
    #[must_use]
    pub const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The index `count` entries further on.
    #[must_use]
    pub const fn plus(self, count: u64) -> Self {
        Self(self.0 + count)
    }
}

impl GroupId {
    /// The low ID bits that identify the group. The high bits select a lane (one of the group's parallel Raft logs).
    const GROUP_BITS: u32 = 20;

    /// The exclusive upper bound of base group IDs. IDs from here on denote the extra Raft logs of multi-leader groups.
    pub const END: Self = Self(1 << Self::GROUP_BITS);

    /// The maximum number of lanes (parallel Raft logs) per group that IDs can represent.
    pub const LANES_MAX: u16 = 1 << (u32::BITS - Self::GROUP_BITS);

    /// Returns the ID of the group that owns this lane (one of its parallel Raft logs). A group ID maps to itself.
    #[must_use]
    pub const fn base(self) -> Self {
        Self(self.0 & (Self::END.0 - 1))
    }

    /// Returns the number of this lane (one of a group's parallel Raft logs); 0 for the base group.
    pub const fn lane(self) -> u32 {
        self.0 >> Self::GROUP_BITS
    }

    /// Returns the ID of this group's parallel Raft log number `lane`. Lane IDs ascend with their numbers, above all
    /// base group IDs.
    ///
    /// # Panics
    /// If `lane` is not below `LANES_MAX`.
    #[must_use]
    pub const fn with_lane(self, lane: u16) -> Self {
        assert!(lane < Self::LANES_MAX, "there is no such lane");
        Self(self.base().0 | (lane as u32) << Self::GROUP_BITS)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.base().0)?;
        if self.lane() > 0 { write!(f, ".{}", self.lane()) } else { Ok(()) }
    }
}

impl Term {
    /// The term before the first election.
    pub const ZERO: Self = Self(0);

    /// The term after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A core on another node: the remote endpoint of a peer link.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct PeerCore {
    /// The remote node.
    pub node: NodeId,
    /// The core on the remote node.
    pub core: CoreId,
}

impl fmt::Display for PeerCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.core)
    }
}

/// The error for text that is not a valid node ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a node id: write n1, n2, … (or 1, 2, …), from 1 to 65535")]
pub struct NodeIdError(String);

impl FromStr for NodeId {
    type Err = NodeIdError;

    /// Reads `n3` or `3`.
    ///
    /// # Errors
    /// If the text is not a number from 1 to 65535, with or without the leading `n`.
    fn from_str(text: &str) -> Result<Self, NodeIdError> {
        let digits = number_of(text, 'n');
        match digits.parse::<u16>() {
            Ok(id) if id > 0 => Ok(Self(u64::from(id))),
            _ => Err(NodeIdError(text.to_owned())),
        }
    }
}

/// The error for text that is not a valid group ID.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is no group: write g1 or 1, or g1.2 for one of its lanes")]
pub struct GroupIdError(String);

impl FromStr for GroupId {
    type Err = GroupIdError;

    /// Parses `g3` or `3`, or `g3.1` for a lane.
    ///
    /// # Errors
    /// If the group or lane number is malformed or out of range.
    fn from_str(text: &str) -> Result<Self, GroupIdError> {
        let digits = number_of(text, 'g');
        let (group, lane) = digits.split_once('.').unwrap_or((digits, "0"));
        let group = group.parse().ok().map(Self).filter(|&group| group < Self::END);
        let lane = lane.parse().ok().filter(|&lane: &u16| lane < Self::LANES_MAX);
        let id = group.zip(lane).map(|(group, lane)| group.with_lane(lane));
        id.ok_or_else(|| GroupIdError(text.to_owned()))
    }
}

/// Strips the optional `prefix`, and the spaces that people type in lists.
fn number_of(text: &str, prefix: char) -> &str {
    let text = text.trim();
    text.strip_prefix(prefix).unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_parse_with_and_without_prefix() {
        assert_eq!("n3".parse(), Ok(NodeId(3)));
        assert_eq!("3".parse(), Ok(NodeId(3)));
        assert_eq!(" n3 ".parse(), Ok(NodeId(3)));
        for bad in ["", "n", "n0", "0", "x1", "n70000", "-1"] {
            assert!(bad.parse::<NodeId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn lane_ids_encode_their_base_group() {
        let group = GroupId(7);
        let lane = group.with_lane(2);
        assert_eq!((lane.base(), lane.lane(), lane.to_string()), (group, 2, "g7.2".to_owned()));
        assert_eq!(("g7.2".parse(), group.with_lane(0)), (Ok(lane), group));
        assert!(group < GroupId::END && GroupId::END < lane && lane < group.with_lane(3));
    }

    #[test]
    fn group_ids_parse_with_and_without_prefix() {
        assert_eq!("g3".parse(), Ok(GroupId(3)));
        assert_eq!("7".parse(), Ok(GroupId(7)));
        assert_eq!(" g7 ".parse(), Ok(GroupId(7)));
        let invalid =
            ["", "g", "n3", "gg3", "-1", "4294967296", "g1048576", "g3.", "g3.4096", "g3.1.1"];
        for bad in invalid {
            let error = bad.parse::<GroupId>().expect_err("is none");
            let wanted =
                format!("`{bad}` is no group: write g1 or 1, or g1.2 for one of its lanes");
            assert_eq!(error.to_string(), wanted);
        }
    }
}
