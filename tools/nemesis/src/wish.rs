//! Chooses shard map changes that suit the current map. `governor` requests them.

use std::fmt;

use fastrand::Rng;
use sunstar_base::SLOT_COUNT;

use crate::kind::Kind;
use crate::node::name;
use crate::schedule::Known;

/// A change of the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    /// Moves an inclusive range of slots to a group, whichever groups own them.
    Move { first: u16, last: u16, to: u32 },
    /// Half of a group's slots go to another.
    MoveHalf { of: u32, to: u32 },
    /// All slots go to as few groups as possible.
    Gather,
    /// All groups get an even share.
    Spread,
    /// Adds a group with `lanes` leaders.
    JoinGroup { lanes: u16 },
    /// A group gives its slots away, and is listed no more.
    LeaveGroup(u32),
    /// A new node joins the cluster.
    JoinNode,
    /// Drains and then removes the node at this position.
    DrainNode(usize),
}

/// The maximum number of groups.
const GROUPS_MAX: usize = 6;

/// The minimum number of groups that keep owning slots.
const SERVING_MIN: usize = 2;

/// The lanes of a multi-leader group: one per replica.
const LANES: u16 = 3;

/// Slots moved at once, at most, unless it is half of a group.
const RUN_MAX: u16 = 4_096;

impl Wish {
    /// Chooses a change of `kind`, or `None` if none is possible.
    ///
    /// # Panics
    /// If the kind is a fault.
    pub(crate) fn choose(kind: Kind, known: &Known, random: &mut Rng) -> Option<Self> {
        let serving: Vec<u32> = known.map.serving().iter().map(|group| group.group).collect();
        if kind != Kind::MoveSlots && known.busy.contains(&kind) {
            return None;
        }
        match kind {
            Kind::MoveSlots => choose_move(known, &serving, random),
            Kind::JoinGroup => {
                let lanes = if random.bool() { LANES } else { 1 };
                (known.map.groups().len() < GROUPS_MAX).then_some(Self::JoinGroup { lanes })
            }
            Kind::LeaveGroup => {
                let group = random.choice(serving.iter().copied())?;
                (serving.len() > SERVING_MIN).then_some(Self::LeaveGroup(group))
            }
            Kind::JoinNode => (known.hosts.len() <= known.nodes_at_first).then_some(Self::JoinNode),
            Kind::DrainNode => {
                let node = random.choice(known.hosts.iter().copied())?;
                let can_spare = known.hosts.len() > known.nodes_at_first;
                can_spare.then_some(Self::DrainNode(node))
            }
            fault => unreachable!("{fault} changes no map"),
        }
    }
}

fn choose_move(known: &Known, serving: &[u32], random: &mut Rng) -> Option<Wish> {
    let has_idle_group = known.map.serving().iter().any(|group| group.slot_count == 0);
    match random.u8(..6) {
        0..4 if has_idle_group => return Some(Wish::Spread),
        0 => return Some(Wish::Gather),
        _ => {}
    }
    let to = random.choice(serving.iter().copied())?;
    if random.bool() {
        let groups = known.map.groups().iter();
        let others = groups.filter(|group| group.group != to && group.slot_count > 1);
        let of = random.choice(others.collect::<Vec<_>>())?.group;
        return Some(Wish::MoveHalf { of, to });
    }
    let first = random.u16(0..SLOT_COUNT);
    let last = (first + random.u16(0..RUN_MAX)).min(SLOT_COUNT - 1);
    Some(Wish::Move { first, last, to })
}

impl fmt::Display for Wish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Move { first, last, to } => write!(f, "move {first}-{last} to g{to}"),
            Self::MoveHalf { of, to } => write!(f, "move half of g{of} to g{to}"),
            Self::JoinGroup { lanes: 1 } => f.write_str("join a group"),
            Self::JoinGroup { lanes } => write!(f, "join a group with {lanes} leaders"),
            Self::LeaveGroup(group) => write!(f, "g{group} leaves"),
            Self::Gather => f.write_str("gather the slots"),
            Self::Spread => f.write_str("spread the slots"),
            Self::JoinNode => f.write_str("join a node"),
            Self::DrainNode(node) => write!(f, "drain {}", name(*node)),
        }
    }
}
