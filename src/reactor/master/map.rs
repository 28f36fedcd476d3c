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

use sunstar_base::{CoreId, Micros, Mistake, NodeId, Term, Time, makes};
use sunstar_placement::{META, ShardMap};
use sunstar_wire::peer::PeerBody;

use crate::Reactor;
use crate::convert::map::{decode_map, encode_map};
use crate::effects::{CoreMessage, CoreSend, MapWrite};

/// After so long a map that is not durable is overdue.
const WRITTEN_WITHIN: Micros = Micros::from_millis(500);

impl Reactor {
    /// The epoch of the map that this core goes by.
    pub fn map_epoch(&self) -> u64 {
        self.core.map.epoch
    }

    /// The epoch of the newest map that came here.
    pub(super) fn newest_map(&self) -> u64 {
        self.placement.maps.writing.as_ref().map_or(self.core.map.epoch, |write| write.epoch)
    }

    /// Another node, or group 0's replica here, tells the map of an epoch.
    pub(crate) fn map_told(&mut self, now: Time, epoch: u64, bytes: &[u8]) {
        // A map is told again and again until this node says that it has it.
        self.pass_overdue_map_on(now);
        if epoch <= self.newest_map() || self.core.config.core != CoreId(0) {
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
        if self.placement.maps.writing.replace(write.clone()).is_none() {
            self.placement.maps.writing_since = now;
        }
        self.placement.maps.write = Some(write);
        if makes(Mistake::MapUnkept) {
            self.map_written(now, epoch);
        }
    }

    /// The map that slots move by.
    pub(crate) fn map_for_slots(&self) -> &Rc<ShardMap> {
        self.placement.maps.overdue.as_ref().unwrap_or(&self.core.map)
    }

    fn pass_overdue_map_on(&mut self, now: Time) {
        let is_overdue = self.placement.maps.writing_since + WRITTEN_WITHIN <= now;
        let is_news = |write: &&MapWrite| is_overdue && write.epoch > self.map_for_slots().epoch;
        let Some(MapWrite { bytes, .. }) =
            self.placement.maps.writing.as_ref().filter(is_news).cloned()
        else {
            return;
        };
        for to in (1..self.core.config.smp).map(CoreId) {
            let message = CoreMessage::MapOverdue { bytes: bytes.clone() };
            self.forwards.push(CoreSend { to, message });
        }
        self.map_overdue(&bytes);
    }

    /// Slots move by this map from now on, although it is not durable here. `bytes`: looked at before.
    pub(crate) fn map_overdue(&mut self, bytes: &[u8]) {
        let map = decode_map(bytes).expect("core 0 has read it");
        if map.epoch > self.map_for_slots().epoch {
            self.placement.maps.overdue = Some(Rc::new(map));
            self.report_movements();
        }
    }

    /// Another node tells a map, or that it has it.
    pub(crate) fn map_message(&mut self, now: Time, from: NodeId, epoch: u64, bytes: &[u8]) {
        if bytes.is_empty() {
            self.placement.leader.map_known(from, epoch);
            return self.compare_maps(from, epoch);
        }
        self.map_told(now, epoch, bytes);
        if self.core.map.epoch >= epoch {
            self.say_map_known(from);
            self.say_progress_again();
        }
    }

    /// Whoever leads group 0 now may not know how far the groups are that are led on this node.
    pub(super) fn say_progress_again(&mut self) {
        let bytes = encode_map(&self.core.map);
        self.pass_map_on(&bytes);
        self.report_movements();
    }

    fn pass_map_on(&mut self, bytes: &[u8]) {
        for to in (1..self.core.config.smp).map(CoreId) {
            let message = CoreMessage::Map { bytes: bytes.to_vec() };
            self.forwards.push(CoreSend { to, message });
        }
    }

    /// Another node has the map of this epoch: who has the older one is told the other.
    fn compare_maps(&mut self, with: NodeId, epoch: u64) {
        if epoch > self.newest_map() {
            self.say_map_known(with);
        } else if epoch < self.core.map.epoch && !self.placement.leader.tells_maps() {
            let (epoch, bytes) = (self.core.map.epoch, encode_map(&self.core.map));
            let body = PeerBody::Map { epoch, body: &bytes };
            self.core.peers.send_body(with, META, Term(0), &body);
        }
    }

    /// A node came up, or may have missed what it was told: it hears which epoch this one has.
    pub(super) fn say_map_again(&mut self, to: NodeId) {
        if self.core.config.core == CoreId(0) {
            self.say_map_known(to);
        }
    }

    fn say_map_known(&mut self, to: NodeId) {
        let body = PeerBody::Map { epoch: self.core.map.epoch, body: &[] };
        self.core.peers.send_body(to, META, Term(0), &body);
    }

    /// The map that was to be kept is.
    pub(crate) fn map_written(&mut self, now: Time, epoch: u64) {
        let Some(write) = self.placement.maps.writing.take_if(|write| write.epoch == epoch) else {
            return;
        };
        self.pass_map_on(&write.bytes);
        self.adopt_map(now, &write.bytes);
        for node in self.core.peers.audience() {
            self.say_map_known(node);
        }
    }

    /// Goes by this map from now on, unless that or a newer one is known: then it is told to have
    /// group 0's leader know how far the groups are. `bytes`: looked at before.
    pub(crate) fn adopt_map(&mut self, now: Time, bytes: &[u8]) {
        let map = decode_map(bytes).expect("core 0 has read it");
        if map.epoch <= self.core.map.epoch {
            return self.report_movements();
        }
        tracing::info!(epoch = map.epoch, core = %self.core.config.core, "a new shard map");
        let before = self.core.map.epoch;
        self.placement.maps.overdue.take_if(|overdue| overdue.epoch <= map.epoch);
        self.core.map = Rc::new(map);
        self.core.directory.follow(&self.core.map);
        self.core.peers.review_strangers_soon();
        self.placement.maps.adopted = Some(self.core.map.clone());
        for i in 0..self.replicas.len() {
            self.touch(i);
            self.replicas[i].follow(&self.core.map);
        }
        self.report_movements();
        self.found_groups(now);
        self.ask_for_groups_born_after(before);
        self.campaign_where_preferred(now);
        self.review_leadership_soon(now);
        self.look_at_members_at(now);
    }

    /// A node came up, or its link was reset: it may have missed a map.
    pub(crate) fn resume_maps_with(&mut self, node: NodeId) {
        self.placement.leader.forget_told(node);
        self.say_map_again(node);
    }
}
