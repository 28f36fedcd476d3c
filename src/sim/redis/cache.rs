//! A connection's client-side cache, and the audit that no invalidation is lost.
//!
//! A node must invalidate a copy when its replica applies the change or loses its leader. The audit needs no time
//! limit, so it holds during faults:
//!
//! 1. Mark the copies that some client has seen change, and record every group's log index.
//! 2. Wait until each replica on the node has reached that index, or has no leader.
//! 3. Send two `PING`s, one after the other. The first may be answered in the turn that sends the invalidation.
//! 4. No marked copy may be left.

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, Time};
use sunstar_client::Reply;
use sunstar_reactor::ReplicaView;

use super::observations::Observations;
use crate::probes::Violation;
use crate::world::World;

/// The values that a connection has read and that were not invalidated since.
#[derive(Debug, Default)]
pub(super) struct ClientSideCache {
    values_by_key: BTreeMap<Vec<u8>, CacheItem>,
    audit_phase: AuditPhase,
}

#[derive(Debug)]
struct CacheItem {
    length: usize,
    received_at: Time,
    is_stale: bool,
}

#[derive(Debug, Default)]
enum AuditPhase {
    #[default]
    Idle,
    CatchingUp(VecMap<GroupId, Index>),
    AwaitingFirstPong,
    BetweenPings,
    AwaitingSecondPong,
}

impl ClientSideCache {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.values_by_key.contains_key(key)
    }

    pub(super) fn insert(&mut self, key: &[u8], length: usize, received_at: Time) {
        let item = CacheItem { length, received_at, is_stale: false };
        self.values_by_key.entry(key.to_vec()).or_insert(item);
    }

    /// Drops the keys of an invalidation message; null stands for all.
    pub(super) fn invalidate(&mut self, keys: &Reply) {
        match keys {
            Reply::Array(keys) => {
                self.values_by_key.retain(|key, _| !keys.contains(&Reply::Bulk(key.clone())));
            }
            _ => self.values_by_key.clear(),
        }
    }

    /// Advances the check for lost invalidations. Returns whether to send a `PING`.
    pub(super) fn audit(&mut self, node: NodeId, world: &World, observed: &Observations) -> bool {
        if let AuditPhase::Idle = self.audit_phase {
            for (key, copy) in &mut self.values_by_key {
                copy.is_stale = observed.is_value_stale(key, copy.length, copy.received_at);
            }
            if self.values_by_key.values().any(|copy| copy.is_stale) {
                self.audit_phase =
                    AuditPhase::CatchingUp(world.invariants.client_visible_index.clone());
            }
        }
        self.audit_phase = match &self.audit_phase {
            AuditPhase::CatchingUp(applied) if is_node_caught_up(world, node, applied) => {
                AuditPhase::AwaitingFirstPong
            }
            AuditPhase::BetweenPings => AuditPhase::AwaitingSecondPong,
            _ => return false,
        };
        true
    }

    /// Handles a reply to one of the cache check's two `PING`s. After the second, no stale value may remain cached.
    pub(super) fn handle_pong(&mut self) -> Result<(), Violation> {
        if let AuditPhase::AwaitingFirstPong = std::mem::take(&mut self.audit_phase) {
            self.audit_phase = AuditPhase::BetweenPings;
        } else if let Some((key, copy)) = self.values_by_key.iter().find(|(_, copy)| copy.is_stale)
        {
            let detail = format!("{}: {copy:?}", key.escape_ascii());
            return Err(("a cached value is not invalidated", detail));
        }
        Ok(())
    }
}

fn is_node_caught_up(world: &World, node: NodeId, applied: &VecMap<GroupId, Index>) -> bool {
    // A core with unprocessed input may not have passed its invalidations to the gateway yet.
    let Some(process) = &world.nodes[&node].process else { return false };
    let is_current =
        |it: ReplicaView| it.leader.is_none() || Some(&it.applied_index) >= applied.get(&it.group);
    process.cores().all(|core| !core.has_input && core.reactor.replicas().all(is_current))
}
