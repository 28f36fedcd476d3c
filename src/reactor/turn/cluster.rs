//! What the topics do when a node comes or goes, when a link is reset, and when there is another shard map.

use sunstar_base::{Incarnation, NodeId, Time};
use sunstar_placement::META;
use sunstar_raft as raft;

use super::Reactor;
use crate::convert::map::decode_map;
use crate::core::Core;
use crate::effects::Effects;
use crate::master::map::{pass_map_on, say_map_known};
use crate::members::presence::found_groups;
use crate::members::whereabouts::{ask_for_groups_born_after, tell_all_whereabouts};

impl Reactor {
    /// Tells all topics that the failure detector has reached a node. `first`: no earlier
    /// incarnation of it is known.
    pub(super) fn node_up(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        first: bool,
        smp: u16,
    ) {
        self.host.core.peers.identified(node, incarnation, first);
        if self.host.core.peers.up(now, node, incarnation, smp) {
            self.placement.resume_maps_with(&mut self.host.core, node);
            self.movement.report_all_to(&mut self.host, node);
            self.node_changed(now, node);
            self.handovers.campaign_where_preferred(&mut self.host, now);
            tell_all_whereabouts(&mut self.host, node);
            self.comparisons.compare_with(&mut self.host, now, node);
            self.users.review_soon();
            self.host.core.broker.node_up(now, node);
        } else if !first {
            // This incarnation may have passed for the first, and no replica takes a turn for the
            // correction.
            self.reviews.look_at_members_at(now);
        }
    }

    pub(super) fn node_down(&mut self, now: Time, node: NodeId) {
        self.host.core.peers.down(node);
        self.users.contact_lost(&self.host.core, node);
        self.administration.contact_lost(&mut self.host.core, node);
        self.movement.report_all_to(&mut self.host, node);
        self.node_changed(now, node);
    }

    /// Tells every replica that a node came up or went down. Even a group without that node may
    /// have it as a member later.
    fn node_changed(&mut self, now: Time, node: NodeId) {
        if self.host.core.hubs().any(|hub| hub == node) {
            self.host.core.peers.review_strangers_soon();
        }
        self.host.core.snapshots.link_reset(node);
        if !self.host.core.map.lanes.is_empty()
            || self.host.replicas.iter().any(|it| it.is_here() && it.is_catching_up())
        {
            self.handovers.review_soon(&self.host.core, now);
        }
        let input = self.host.core.peers.liveness(node);
        for i in 0..self.host.replicas.len() {
            self.host.step_raft(now, i, input.clone());
            self.host.replicas[i].forget_offer_of(&self.host.core, now, node);
        }
    }

    /// Has the replicas that share a group with `node` send again, because its link was reset and
    /// messages may be lost.
    pub(super) fn reset_peer(&mut self, now: Time, node: NodeId) {
        self.host.core.snapshots.link_reset(node);
        self.placement.resume_maps_with(&mut self.host.core, node);
        self.movement.report_all_to(&mut self.host, node);
        for i in 0..self.host.replicas.len() {
            let meta = self.host.replicas[i].group == META;
            if meta || self.host.replicas[i].raft.configuration().is_member(node) {
                self.host.step_raft(now, i, raft::Input::PeerReset { peer: node });
            }
        }
    }

    /// Adopts a map that has become durable, and tells the other cores and nodes.
    pub(super) fn map_written(&mut self, now: Time, epoch: u64) {
        let Some(bytes) = self.placement.map_kept(epoch) else { return };
        pass_map_on(&mut self.host.core, &bytes);
        self.adopt_map(now, &bytes);
        for node in self.host.core.peers.audience() {
            say_map_known(&mut self.host.core, node);
        }
    }

    /// Has the core go by this map from now on, unless it is not newer. In both cases the groups
    /// report their progress again. Core 0 has verified `bytes`.
    pub(super) fn adopt_map(&mut self, now: Time, bytes: &[u8]) {
        let map = decode_map(bytes).expect("core 0 has read it");
        if map.epoch <= self.host.core.map.epoch {
            return self.movement.report_all(&mut self.host);
        }
        let before = self.host.core.map.epoch;
        self.placement.adopt(&mut self.host.core, map);
        for i in 0..self.host.replicas.len() {
            self.host.touch(i);
            self.host.replicas[i].follow(&self.host.core.map);
        }
        self.movement.report_all(&mut self.host);
        found_groups(&mut self.host, now);
        ask_for_groups_born_after(&mut self.host, before);
        self.handovers.campaign_where_preferred(&mut self.host, now);
        self.handovers.review_soon(&self.host.core, now);
        self.reviews.look_at_members_at(now);
    }

    /// Decides whom this core leaves unwatched, if something has changed that bears on it.
    pub(super) fn review_strangers(&mut self, effects: &mut Effects) {
        if !self.host.core.peers.are_strangers_stale() {
            return;
        }
        let hubs: Vec<NodeId> = self.host.core.hubs().collect();
        let here =
            self.host.replicas.iter().filter(|it| it.is_here()).map(|it| (it.group, &it.raft));
        let Core { peers, config, map, .. } = &mut self.host.core;
        for node in peers.review_strangers(config.node, map, &hubs, here, effects) {
            self.placement.resume_maps_with(&mut self.host.core, node);
            tell_all_whereabouts(&mut self.host, node);
        }
    }
}
