//! What an administrator asks of the shard master: nodes, groups, and who owns which slots.
//!
//! ```text
//!  any node ──▶ meta group's leader: Order::Govern in its log ──applied──▶ Master: the next epoch, or a refusal
//!      ◀──────────── answer ──────────────────────────────────────────────────┘ └──▶ the map, to all nodes
//! ```
//!
//! Whatever is asked goes through the meta group's log, questions too: so an answer is that of the newest
//! epoch there was when it was asked for. The meta group begins without a shard master: its first leader
//! has the log say which map it was started with.

mod checks;
mod map;
mod requests;
pub(crate) mod state;
mod versions;
pub(crate) mod views;
pub(crate) mod words;

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::{GroupId, Micros, NodeId, Term, Time};
use sunstar_placement::ShardMap;

use self::words::{GroupProgress, PlacementOperation};
use crate::admin::Asker;
use crate::clients::proposed::Proposed;
use crate::effects::MapWrite;

/// How often a node is told the map that has not said to have it.
const TELL_EVERY: Micros = Micros::from_millis(200);

/// What the core that has the meta group's replica remembers of it. Nothing of it is durable.
#[derive(Debug, Default)]
pub(crate) struct Governance {
    /// What was proposed here and not applied yet.
    proposed: Proposed<Request>,
    /// How far each group is, as its leader said last. Forgotten with the leadership of the meta group.
    progress: BTreeMap<GroupId, GroupProgress>,
    /// Which epoch's map each node was told last, and when. Forgotten with the leadership of the meta
    /// group, and when the node comes up or its link was lost.
    told: BTreeMap<NodeId, (u64, Time)>,
    /// Which epoch's map each node said to have. Forgotten like `told`.
    known: BTreeMap<NodeId, u64>,
    /// When nodes that have not said so are told again.
    pub tell_at: Option<Time>,
    /// The term in which this replica leads the meta group, if it does.
    leads: Option<Term>,
    /// The term in which it had the log say which map the shard master begins with.
    founded_in: Option<Term>,
}

/// A request in the meta group's log.
#[derive(Debug)]
struct Request {
    asker: Asker,
    operation: PlacementOperation,
}

/// Maps on their way, on core 0, and what is to be handed out of them.
#[derive(Debug, Default)]
pub(crate) struct Maps {
    /// The newest one told, until it is durable.
    writing: Option<MapWrite>,
    /// Since when there has been such a one.
    writing_since: Time,
    /// On every core: a map that is newer than the one it goes by, and overdue.
    overdue: Option<Rc<ShardMap>>,
    /// To be handed out at the end of the turn.
    pub write: Option<MapWrite>,
    /// To be handed out at the end of the turn.
    pub adopted: Option<Rc<ShardMap>>,
}
