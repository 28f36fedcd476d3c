//! What the cores of a node say to each other about the table of users.

use sunstar_base::{NodeId, UserTable};

/// A message about the table of users between the cores of a node.
#[derive(Clone, Debug)]
pub enum UsersUpdate {
    /// From core 0: the newest table.
    Table(UserTable),
    /// From core 0: whether the node reaches a majority, and the highest version that it has heard of.
    Contact(bool, u64),
    /// To core 0: the sending core enforces this version of the table.
    Applied(u64),
    /// To core 0: another node has said that it has this version of the table.
    Heard(NodeId, u64),
}
