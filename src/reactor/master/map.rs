//! The shard map as this node knows it: a newer one is stored before any core goes by it.
//!
//! ```text
//!  leader of group 0 ────Map──▶ core 0 ──map_write──▶ disk ──MapWritten──▶ core 0 ──Map──▶ the other cores
//! ```
//!
//! The leader of group 0 sends the map to all nodes that it reaches. That need not be all. A node
//! with an old map, because it was away or lost its disk, admits no node that its map does not
//! name, and that may exclude all present members of group 0. So nodes tell each other their epoch
//! when one comes up and when one adopts a map, and the node with the newer map sends it.
//!
//! A disk therefore holds a group only because a map on that disk named it. A group on the disk
//! that is not in the map was forgotten, and cannot be a newer one.
//!
//! A full disk stores no map, while its cores' logs may have room for long. Groups that are led
//! there must not hold up slots for that. So a map that is overdue is used for moving slots, and
//! for nothing else: the groups' logs record what they need of it.
//!
//! A map says what ought to be. A group itself announces its actual members (`directory`), and its
//! log says which slots it has (`movement`).

use std::rc::Rc;

use sunstar_base::{CoreId, Micros, NodeId, Term, Time};
use sunstar_placement::META;
use sunstar_wire::peer::PeerBody;

use super::Placement;
use crate::convert::map::{decode_map, encode_map};
use crate::core::Core;
use crate::effects::{CoreMessage, MapWrite};
use crate::host::Host;
use crate::movement::Movement;

/// The time after which a map that is not durable yet is overdue.
const WRITTEN_WITHIN: Micros = Micros::from_millis(500);

impl Placement {
    /// The epoch of the newest map that came here.
    pub(super) fn newest_map(&self, core: &Core) -> u64 {
        self.unkept_epoch().unwrap_or(core.map.epoch)
    }

    /// Takes the map of `epoch` from another node or from group 0's replica here, and has it stored
    /// if it is newer.
    pub(crate) fn map_told(
        &mut self,
        host: &mut Host,
        movement: &mut Movement,
        now: Time,
        epoch: u64,
        bytes: &[u8],
    ) {
        // A map is told again and again until this node says that it has it.
        self.pass_overdue_map_on(host, movement, now);
        if epoch <= self.newest_map(&host.core) || host.core.config.core != CoreId(0) {
            return;
        }
        match decode_map(bytes) {
            Ok(map) if map.epoch == epoch => {}
            Ok(map) => {
                return tracing::warn!(epoch, found = map.epoch, "another map than announced");
            }
            Err(error) => return tracing::warn!(epoch, %error, "a shard map is refused"),
        }
        let write = MapWrite { epoch, bytes: bytes.to_vec() };
        if self.maps.writing.replace(write.clone()).is_none() {
            self.maps.writing_since = now;
        }
        self.maps.write = Some(write);
    }

    fn pass_overdue_map_on(&self, host: &mut Host, movement: &mut Movement, now: Time) {
        let is_overdue = self.maps.writing_since + WRITTEN_WITHIN <= now;
        let is_news =
            |write: &&MapWrite| is_overdue && write.epoch > host.core.map_for_slots().epoch;
        let Some(MapWrite { bytes, .. }) = self.maps.writing.as_ref().filter(is_news).cloned()
        else {
            return;
        };
        host.core.tell_other_cores(|| CoreMessage::MapOverdue { bytes: bytes.clone() });
        map_overdue(host, movement, &bytes);
    }

    /// Handles another node's map. Empty `bytes` only confirm that the node has the map of `epoch`.
    pub(crate) fn map_message(
        &mut self,
        host: &mut Host,
        movement: &mut Movement,
        now: Time,
        from: NodeId,
        epoch: u64,
        bytes: &[u8],
    ) {
        if bytes.is_empty() {
            self.leader.map_known(from, epoch);
            return self.compare_maps(&mut host.core, from, epoch);
        }
        self.map_told(host, movement, now, epoch, bytes);
        if host.core.map.epoch >= epoch {
            say_map_known(&mut host.core, from);
            say_progress_again(host, movement);
        }
    }

    /// Compares this node's map with another node's of `epoch`, so that the one with the older map
    /// gets the newer.
    fn compare_maps(&self, core: &mut Core, with: NodeId, epoch: u64) {
        if epoch > self.newest_map(core) {
            say_map_known(core, with);
        } else if epoch < core.map.epoch && !self.leader.tells_maps() {
            let (epoch, bytes) = (core.map.epoch, encode_map(&core.map));
            let body = PeerBody::Map { epoch, body: &bytes };
            core.peers.send_body(with, META, Term(0), &body);
        }
    }

    /// Compares maps again with a node that came up or whose link was reset: it may have missed
    /// one.
    pub(crate) fn resume_maps_with(&mut self, core: &mut Core, node: NodeId) {
        self.leader.forget_told(node);
        say_map_again(core, node);
    }
}

/// Has slots move by this map from now on, although it is not durable here. Core 0 has verified
/// `bytes`.
pub(crate) fn map_overdue(host: &mut Host, movement: &mut Movement, bytes: &[u8]) {
    let map = decode_map(bytes).expect("core 0 has read it");
    if map.epoch > host.core.map_for_slots().epoch {
        host.core.overdue_map = Some(Rc::new(map));
        movement.report_all(host);
    }
}

/// Has the groups led on this node report their progress again, since group 0's present leader may
/// not know it.
pub(super) fn say_progress_again(host: &mut Host, movement: &mut Movement) {
    let bytes = encode_map(&host.core.map);
    pass_map_on(&mut host.core, &bytes);
    movement.report_all(host);
}

pub(crate) fn pass_map_on(core: &mut Core, bytes: &[u8]) {
    core.tell_other_cores(|| CoreMessage::Map { bytes: bytes.to_vec() });
}

/// On core 0: tells a node the epoch of this node's map, because it came up or may have missed a
/// message.
pub(super) fn say_map_again(core: &mut Core, to: NodeId) {
    if core.config.core == CoreId(0) {
        say_map_known(core, to);
    }
}

pub(crate) fn say_map_known(core: &mut Core, to: NodeId) {
    let body = PeerBody::Map { epoch: core.map.epoch, body: &[] };
    core.peers.send_body(to, META, Term(0), &body);
}
