//! The shard map as this node knows it: a newer one is kept before anybody goes by it.
//!
//! ```text
//!  leader of group 0 ────Map──▶ core 0 ──map_write──▶ disk ──MapWritten──▶ core 0 ──Map──▶ the other cores
//! ```
//!
//! The leader of group 0 tells all nodes that it reaches. That need not be all: a node whose map is old,
//! since it was away or lost its disk, lets nobody in whom its map does not name, and those who hold
//! group 0 by now may all be such. So nodes say to each other which epoch they have, when one comes up and when
//! one goes by a newer map, and whoever has a newer one tells it.
//!
//! So what a disk holds of a group, it holds because a map that is on the disk named that group: a group
//! that is not in the map was forgotten, and not born since.
//!
//! A full disk keeps no map, while its cores' logs may have room for long. Groups that are led there must not hold up
//! slots for that. So a map that is overdue is used for moving slots, and for nothing else: their logs record what they
//! need of it.
//!
//! A map says what ought to be. Where a group really is, it tells itself (`directory`); which slots it
//! has, its log says (`movement`).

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

/// After so long a map that is not durable is overdue.
const WRITTEN_WITHIN: Micros = Micros::from_millis(500);

impl Placement {
    /// The epoch of the newest map that came here.
    pub(super) fn newest_map(&self, core: &Core) -> u64 {
        self.unkept_epoch().unwrap_or(core.map.epoch)
    }

    /// Another node, or group 0's replica here, tells the map of an epoch.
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

    /// Another node tells a map, or that it has it.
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

    /// Another node has the map of this epoch: who has the older one is told the other.
    fn compare_maps(&self, core: &mut Core, with: NodeId, epoch: u64) {
        if epoch > self.newest_map(core) {
            say_map_known(core, with);
        } else if epoch < core.map.epoch && !self.leader.tells_maps() {
            let (epoch, bytes) = (core.map.epoch, encode_map(&core.map));
            let body = PeerBody::Map { epoch, body: &bytes };
            core.peers.send_body(with, META, Term(0), &body);
        }
    }

    /// A node came up, or its link was reset: it may have missed a map.
    pub(crate) fn resume_maps_with(&mut self, core: &mut Core, node: NodeId) {
        self.leader.forget_told(node);
        say_map_again(core, node);
    }
}

/// Slots move by this map from now on, although it is not durable here. `bytes`: looked at before.
pub(crate) fn map_overdue(host: &mut Host, movement: &mut Movement, bytes: &[u8]) {
    let map = decode_map(bytes).expect("core 0 has read it");
    if map.epoch > host.core.map_for_slots().epoch {
        host.core.overdue_map = Some(Rc::new(map));
        movement.report_all(host);
    }
}

/// Whoever leads group 0 now may not know how far the groups are that are led on this node.
pub(super) fn say_progress_again(host: &mut Host, movement: &mut Movement) {
    let bytes = encode_map(&host.core.map);
    pass_map_on(&mut host.core, &bytes);
    movement.report_all(host);
}

pub(crate) fn pass_map_on(core: &mut Core, bytes: &[u8]) {
    core.tell_other_cores(|| CoreMessage::Map { bytes: bytes.to_vec() });
}

/// A node came up, or may have missed what it was told: it hears which epoch this one has.
pub(super) fn say_map_again(core: &mut Core, to: NodeId) {
    if core.config.core == CoreId(0) {
        say_map_known(core, to);
    }
}

pub(crate) fn say_map_known(core: &mut Core, to: NodeId) {
    let body = PeerBody::Map { epoch: core.map.epoch, body: &[] };
    core.peers.send_body(to, META, Term(0), &body);
}
