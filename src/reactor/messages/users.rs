//! What the cores of a node say to each other about the table of users.

use sunstar_base::{NodeId, UserTable};

/// What the cores of a node tell each other.
#[derive(Clone, Debug)]
pub enum UsersWord {
    /// From core 0: the newest table.
    Table(UserTable),
    /// From core 0: whether the node reaches a majority, and the highest version that it has heard of.
    Contact(bool, u64),
    /// To core 0: the sender enforces this version.
    Applied(u64),
    /// To core 0: this node has named this version.
    Heard(NodeId, u64),
}
