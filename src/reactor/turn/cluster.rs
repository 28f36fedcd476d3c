//! Handles cluster events: a node going up or down, a link reset, and a new shard map.

use sunstar_base::{Incarnation, NodeId, Time};
use sunstar_placement::META;
use sunstar_raft as raft;

use super::Reactor;
use crate::admin::AdminCaller;
use crate::convert::map::decode_map;
use crate::core::CoreState;
use crate::effects::Effects;
use crate::master::map::{send_map_epoch, send_map_to_cores};
use crate::master::own_address::ADDRESS_TICKET;
use crate::members::locations::{announce_all_locations, query_new_group_locations};
use crate::members::presence::bootstrap_groups;
use crate::messages::master::MasterRequest;

impl Reactor {
    /// Notifies all subsystems that the failure detector has reached a node. `first`: no earlier incarnation is known.
    pub(super) fn handle_node_up(
        &mut self,
        now: Time,
        node: NodeId,
        incarnation: Incarnation,
        first: bool,
        smp: u16,
    ) {
        self.host.core.peers.record_identity(node, incarnation, first);
        if self.host.core.peers.mark_up(now, node, incarnation, smp) {
            self.shard_master.resync_map_with(&mut self.host.core, node);
            self.slot_mover.resend_progress_if_master(&mut self.host, node);
            self.handle_node_up_or_down(now, node);
            self.leader_transfers.campaign_if_preferred_leader(&mut self.host, now);
            announce_all_locations(&mut self.host, node);
            self.hash_checks.recheck_node(&mut self.host, now, node);
            self.users.schedule_sync();
            self.host.core.broker.handle_node_up(now, node);
        } else if !first {
            // The node runs on a replacement disk. Recheck memberships, as groups may have taken it for the original disk.
            self.members.schedule_map_check(now);
        }
    }

    pub(super) fn handle_node_down(&mut self, now: Time, node: NodeId) {
        self.host.core.peers.mark_down(node);
        self.users.handle_node_down(node);
        self.admin.handle_node_down(&mut self.host.core, node);
        self.slot_mover.resend_progress_if_master(&mut self.host, node);
        self.handle_node_up_or_down(now, node);
    }

    /// Tells every replica that a node came up or went down. Even a group without that node may
    /// have it as a member later.
    fn handle_node_up_or_down(&mut self, now: Time, node: NodeId) {
        if self.host.core.shard_master_nodes().any(|hub| hub == node) {
            self.host.core.peers.mark_monitored_set_stale();
        }
        self.host.core.snapshots.outgoing.handle_link_reset(node);
        if !self.host.core.map.lanes.is_empty()
            || self.host.replicas.iter().any(|it| it.is_hosted() && it.is_catching_up())
        {
            self.leader_transfers.schedule_leader_check(&self.host.core, now);
        }
        let input = self.host.core.peers.liveness(node);
        for i in self.host.indexes() {
            self.host.step_raft(now, i, input.clone());
            self.host.replicas[i].forget_memory_offer(&self.host.core, now, node);
        }
    }

    /// Has the replicas that share a group with `node` send again, because its link was reset and
    /// messages may be lost.
    pub(super) fn handle_link_reset(&mut self, now: Time, node: NodeId) {
        self.host.core.snapshots.outgoing.handle_link_reset(node);
        self.shard_master.resync_map_with(&mut self.host.core, node);
        self.slot_mover.resend_progress_if_master(&mut self.host, node);
        for i in self.host.indexes() {
            let meta = self.host.replicas[i].group == META;
            if meta || self.host.replicas[i].raft.configuration().is_member(node) {
                self.host.step_raft(now, i, raft::Input::PeerReset { peer: node });
                self.host.replicas[i].repeat_memory_request(&mut self.host.core, now, node);
            }
        }
    }

    /// Adopts a map that has become durable, and tells the other cores and nodes.
    pub(super) fn map_written(&mut self, now: Time, epoch: u64) {
        let Some(bytes) = self.shard_master.finish_map_write(epoch) else { return };
        send_map_to_cores(&mut self.host.core, &bytes);
        self.adopt_shard_map(now, &bytes);
        for node in self.host.core.peers.broadcast_targets() {
            send_map_epoch(&mut self.host.core, node);
        }
    }

    /// Adopts the shard map in `bytes`, which core 0 has validated, if it is newer. Even if it is not, this core's
    /// groups resend their slot migration progress.
    pub(super) fn adopt_shard_map(&mut self, now: Time, bytes: &[u8]) {
        let map = decode_map(bytes).expect("core 0 has read it");
        if map.epoch <= self.host.core.map.epoch {
            return self.slot_mover.resend_migration_progress(&mut self.host);
        }
        let before = self.host.core.map.epoch;
        self.shard_master.adopt_shard_map(&mut self.host.core, map);
        for i in self.host.indexes() {
            self.host.schedule_replica(i);
            self.host.replicas[i].update_from_shard_map(&self.host.core.map);
        }
        self.slot_mover.resend_migration_progress(&mut self.host);
        bootstrap_groups(&mut self.host, now);
        query_new_group_locations(&mut self.host, before);
        self.leader_transfers.campaign_if_preferred_leader(&mut self.host, now);
        self.leader_transfers.schedule_leader_check(&self.host.core, now);
        self.members.schedule_map_check(now);
    }

    pub(super) fn request_address_correction(&mut self, now: Time) {
        if let Some(correction) = &mut self.address_correction
            && let Some(operation) = correction.take_request(now, &self.host.core.map)
        {
            let request = MasterRequest::Govern { author: None, operation };
            self.send_to_shard_master(now, AdminCaller::Local(ADDRESS_TICKET), request);
        }
    }

    pub(super) fn handle_address_answers(&mut self, now: Time) {
        while let Some(answer) = self.admin.take_answer(ADDRESS_TICKET) {
            self.address_correction.take_if(|it| it.handle_answer(now, answer));
        }
    }

    /// Recomputes which nodes this core does not monitor.
    #[cold]
    pub(super) fn recompute_monitored_set(&mut self, effects: &mut Effects) {
        let hubs: Vec<NodeId> = self.host.core.shard_master_nodes().collect();
        let here =
            self.host.replicas.iter().filter(|it| it.is_hosted()).map(|it| (it.group, &it.raft));
        let CoreState { peers, config, map, .. } = &mut self.host.core;
        for node in peers.recompute_monitored_set(config.node, map, &hubs, here, effects) {
            self.shard_master.resync_map_with(&mut self.host.core, node);
            announce_all_locations(&mut self.host, node);
        }
    }
}
