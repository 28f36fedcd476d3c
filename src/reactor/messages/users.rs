//! The messages about the user table between the cores of a node.

use sunstar_base::{NodeId, UserTable};

/// A message about the user table between the cores of a node.
#[derive(Clone, Debug)]
pub enum UsersUpdate {
    /// From core 0: the newest user table.
    NewestUserTable(UserTable),
    /// From core 0: whether the node reaches a majority, and the highest user table version that it has seen.
    QuorumStatus(bool, u64),
    /// To core 0: the sending core enforces this version of the table.
    VersionAppliedByCore(u64),
    /// To core 0: another node has said that it has this version of the table.
    PeerTableVersion(NodeId, u64),
}
