//! A connection's client-side cache, and the audit that no invalidation is lost.
//!
//! A node must invalidate a copy when its replica applies the change or loses its leader. The audit needs no time
//! limit, so it holds during faults:
//!
//! 1. Mark the copies that some client has seen change, and note how far every group is.
//! 2. Wait until each replica on the node is as far, or has no leader.
//! 3. Send two `PING`s, one after the other. The first may be answered in the turn that sends the invalidation.
//! 4. No marked copy may be left.

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, Time};
use sunstar_client::Reply;

use super::ledger::Ledger;
use crate::witness::Broken;
use crate::world::World;

/// The values that a connection has read and that were not invalidated since.
#[derive(Debug, Default)]
pub(super) struct Cache {
    copies: BTreeMap<Vec<u8>, Cached>,
    audit: Audit,
}

#[derive(Debug)]
struct Cached {
    length: usize,
    received: Time,
    is_marked: bool,
}

#[derive(Debug, Default)]
enum Audit {
    #[default]
    Idle,
    CatchingUp(VecMap<GroupId, Index>),
    FirstPing,
    BetweenPings,
    SecondPing,
}

impl Cache {
    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.copies.contains_key(key)
    }

    pub(super) fn keep(&mut self, key: &[u8], length: usize, received: Time) {
        self.copies.entry(key.to_vec()).or_insert(Cached { length, received, is_marked: false });
    }

    /// Drops the keys of an invalidation message; null stands for all.
    pub(super) fn invalidate(&mut self, keys: &Reply) {
        match keys {
            Reply::Array(keys) => {
                self.copies.retain(|key, _| !keys.contains(&Reply::Bulk(key.clone())));
            }
            _ => self.copies.clear(),
        }
    }

    /// Advances the audit. Returns whether to send a `PING`.
    pub(super) fn audit(&mut self, node: NodeId, world: &World, ledger: &Ledger) -> bool {
        if let Audit::Idle = self.audit {
            for (key, copy) in &mut self.copies {
                copy.is_marked = ledger.has_changed(key, copy.length, copy.received);
            }
            if self.copies.values().any(|copy| copy.is_marked) {
                self.audit = Audit::CatchingUp(world.invariants.begun.clone());
            }
        }
        self.audit = match &self.audit {
            Audit::CatchingUp(applied) if has_caught_up(world, node, applied) => Audit::FirstPing,
            Audit::BetweenPings => Audit::SecondPing,
            _ => return false,
        };
        true
    }

    /// A `PING` was answered.
    pub(super) fn pong(&mut self) -> Result<(), Broken> {
        if let Audit::FirstPing = std::mem::take(&mut self.audit) {
            self.audit = Audit::BetweenPings;
        } else if let Some((key, copy)) = self.copies.iter().find(|(_, copy)| copy.is_marked) {
            return Err((
                "a cached value is not invalidated",
                format!("{}: {copy:?}", key.escape_ascii()),
            ));
        }
        Ok(())
    }
}

fn has_caught_up(world: &World, node: NodeId, applied: &VecMap<GroupId, Index>) -> bool {
    // A core with a turn pending may know more than it has told its gateway.
    let Some(process) = &world.nodes[&node].process else { return false };
    process.cores().all(|core| {
        !core.stepped
            && core
                .reactor
                .replicas()
                .all(|it| it.leader.is_none() || Some(&it.applied_index) >= applied.get(&it.group))
    })
}
