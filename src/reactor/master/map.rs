//! Distributes shard maps. A node persists a newer map before any of its cores adopts it.
//!
//! ```text
//!  leader of group 0 ────Map──▶ core 0 ────write────▶ disk ──MapWritten──▶ core 0 ──NewShardMap──▶ the other cores
//! ```
//!
//! The leader of group 0 sends the map to all nodes that it reaches, which may not be all nodes. A node with an old
//! map, because it was away or lost its disk, admits no node that its map does not name, and that may exclude all
//! present members of group 0. So nodes exchange their epochs when one comes up and when one adopts a map, and the node
//! with the newer map sends it.
//!
//! A disk therefore holds a group only because a map on that disk named it. A group on the disk
//! that is not in the map was forgotten, and cannot be a newer one.
//!
//! A full disk stores no map, while its cores' logs may still have plenty of space. Groups that are led there must not
//! hold up slots for that. So a map that is overdue is used for moving slots, and for nothing else: the groups' logs
//! record what they need of it.
//!
//! A map describes the desired state. A group itself announces its actual members (`directory`), and its log says which
//! slots it has (`movement`).

use std::rc::Rc;

use sunstar_base::{CoreId, Micros, NodeId, Term, Time};
use sunstar_placement::META;
use sunstar_wire::peer::PeerBody;

use super::ShardMasterService;
use crate::convert::map::{decode_map, encode_map};
use crate::core::CoreState;
use crate::effects::{CoreMessage, ShardMapWrite};
use crate::host::Host;
use crate::movement::SlotMover;

/// The time after which a map that is not durable yet is overdue.
const MAP_WRITE_TIMEOUT: Micros = Micros::from_millis(500);

impl ShardMasterService {
    /// Returns the epoch of the newest map received, whether it is durable or not.
    pub(super) fn newest_epoch(&self, core: &CoreState) -> u64 {
        self.map_epoch_being_persisted().unwrap_or(core.map.epoch)
    }

    /// Handles a map from another node or from the local replica of group 0, and persists it if it is newer.
    pub(crate) fn receive_map(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        epoch: u64,
        bytes: &[u8],
    ) {
        // Check if writing a map to disk is overdue. This runs repeatedly, as maps are resent until acknowledged.
        self.broadcast_overdue_map(host, movement, now);
        if epoch <= self.newest_epoch(&host.core) || host.core.config.core != CoreId(0) {
            return;
        }
        match decode_map(bytes) {
            Ok(map) if map.epoch == epoch => {}
            Ok(map) => {
                return tracing::warn!(epoch, found = map.epoch, "another map than announced");
            }
            Err(error) => return tracing::warn!(epoch, %error, "a shard map is refused"),
        }
        let write = ShardMapWrite { epoch, bytes: bytes.to_vec() };
        if self.pending_shard_maps.unpersisted_map.replace(write.clone()).is_none() {
            self.pending_shard_maps.writing_since = now;
        }
        self.pending_shard_maps.next_shard_map_write = Some(write);
    }

    fn broadcast_overdue_map(&self, host: &mut Host, movement: &mut SlotMover, now: Time) {
        let is_overdue = self.pending_shard_maps.writing_since + MAP_WRITE_TIMEOUT <= now;
        let epoch_in_use = host.core.shard_map_for_migration().epoch;
        let is_new = |write: &&ShardMapWrite| is_overdue && write.epoch > epoch_in_use;
        let overdue = self.pending_shard_maps.unpersisted_map.as_ref().filter(is_new).cloned();
        let Some(ShardMapWrite { bytes, .. }) = overdue else { return };
        host.core.broadcast_to_cores(|| CoreMessage::ShardMapWriteOverdue { bytes: bytes.clone() });
        use_overdue_map(host, movement, &bytes);
    }

    /// Handles another node's map. Empty `bytes` only confirm that the node has the map of `epoch`.
    pub(crate) fn handle_peer_shard_map(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        from: NodeId,
        epoch: u64,
        bytes: &[u8],
    ) {
        if bytes.is_empty() {
            self.leader.record_map_ack(from, epoch);
            return self.sync_shard_map_with_peer(&mut host.core, from, epoch);
        }
        self.receive_map(host, movement, now, epoch, bytes);
        if host.core.map.epoch >= epoch {
            send_map_epoch(&mut host.core, from);
            resend_migration_progress(host, movement);
        }
    }

    /// Compares this node's map with another node's of `epoch`, so that the one with the older map
    /// gets the newer.
    fn sync_shard_map_with_peer(&self, core: &mut CoreState, peer: NodeId, epoch: u64) {
        if epoch > self.newest_epoch(core) {
            send_map_epoch(core, peer);
        } else if epoch < core.map.epoch && !self.leader.is_shard_map_distributor() {
            let (epoch, bytes) = (core.map.epoch, encode_map(&core.map));
            let body = PeerBody::Map { epoch, body: &bytes };
            core.peers.send_body(peer, META, Term(0), &body);
        }
    }

    /// Exchanges shard map epochs with a node that came up or reconnected, because it may have missed a map.
    pub(crate) fn resync_map_with(&mut self, core: &mut CoreState, node: NodeId) {
        self.leader.forget_node_epoch(node);
        resend_map_epoch(core, node);
    }
}

/// Lets slot migrations use a newer shard map whose disk write is overdue. Core 0 has already validated `bytes`.
pub(crate) fn use_overdue_map(host: &mut Host, movement: &mut SlotMover, bytes: &[u8]) {
    let map = decode_map(bytes).expect("core 0 has read it");
    if map.epoch > host.core.shard_map_for_migration().epoch {
        host.core.overdue_shard_map = Some(Rc::new(map));
        movement.resend_migration_progress(host);
    }
}

/// Makes this node's group leaders resend their progress, which group 0's current leader may not have.
pub(super) fn resend_migration_progress(host: &mut Host, movement: &mut SlotMover) {
    let bytes = encode_map(&host.core.map);
    send_map_to_cores(&mut host.core, &bytes);
    movement.resend_migration_progress(host);
}

pub(crate) fn send_map_to_cores(core: &mut CoreState, bytes: &[u8]) {
    core.broadcast_to_cores(|| CoreMessage::NewShardMap { bytes: bytes.to_vec() });
}

/// On core 0: sends this node's map epoch to a node that came up or may have missed a message.
pub(super) fn resend_map_epoch(core: &mut CoreState, to: NodeId) {
    if core.config.core == CoreId(0) {
        send_map_epoch(core, to);
    }
}

pub(crate) fn send_map_epoch(core: &mut CoreState, to: NodeId) {
    let body = PeerBody::Map { epoch: core.map.epoch, body: &[] };
    core.peers.send_body(to, META, Term(0), &body);
}
