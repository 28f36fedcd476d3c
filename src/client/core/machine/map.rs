//! Applies new shard maps: creates channels for added groups and retires those of removed groups.

use sunstar_base::{ClusterId, ConnectionId, GroupId};
use sunstar_wire::map::ClusterView;

use super::{BadFrame, Core};
use crate::core::channel::Channel;
use crate::core::routing::{SlotRoute, SlotRoutingTable};
use crate::core::shared::LEADER_REFRESH_INTERVAL;

impl Core {
    /// Applies a fetched shard map to the channels and the routing table. An outdated map is ignored, and the fetch is
    /// retried later.
    pub(super) fn on_map(
        &mut self,
        connection: ConnectionId,
        view: &ClusterView,
    ) -> Result<(), BadFrame> {
        self.check_cluster(view.cluster)?;
        self.cluster = view.cluster;
        if self.shared.routing.as_ref().is_some_and(|routing| routing.epoch > view.epoch) {
            self.map_fetch.on_fetched(connection, &mut self.shared);
            self.shared.map_stale = true;
            return Ok(());
        }
        if self.shared.routing.as_ref().is_none_or(|routing| routing.epoch < view.epoch) {
            self.clear_redirects();
            self.map_fetch.on_newer_epoch();
        }
        self.install_map(view);
        self.shared.unrouted_commands.append(&mut self.awaiting_map);
        self.unmapped_slots.clear();
        self.map_fetch.on_fetched(connection, &mut self.shared);
        Ok(())
    }

    /// Updates the leaders of multi-lane groups from a map received on a command connection.
    pub(super) fn update_lane_leaders(&mut self, connection: ConnectionId, view: &ClusterView) {
        self.shared.record_map_rtt(connection);
        let is_fetching = !self.transfers.active.is_empty();
        for group in &view.groups {
            let position = self.channel_by_group.get(&group.group).copied();
            if let Some(position) = position.filter(|&it| self.channels[it].has_lanes()) {
                let (channel, others) = (&mut self.channels[position], &group.other_leaders);
                channel.update_lane_leaders(group.leader, others, is_fetching, &mut self.shared);
                self.mark_channel_dirty(position);
            }
        }
    }

    /// Rejects a node of another cluster. If no shard map has been received yet, the seed addresses must be wrong, so
    /// this is also reported as a refused connection.
    pub(super) fn check_cluster(&mut self, found: ClusterId) -> Result<(), BadFrame> {
        if self.cluster.accepts(found) {
            return Ok(());
        }
        // A node that is starting may not know its cluster yet.
        if !self.is_ready() && found != ClusterId(0) {
            let (found, expected) = (found.0, self.cluster.0);
            let reason = format!("another cluster answers: {found:016x}, not {expected:016x}");
            self.handle_refusal(&reason);
        }
        Err(BadFrame)
    }

    fn install_map(&mut self, view: &ClusterView) {
        let mut routing = SlotRoutingTable { epoch: view.epoch, ..SlotRoutingTable::default() };
        for node in &view.nodes {
            routing.addresses.insert(node.node, node.client_address.clone());
            self.shared.record_core_count(node.node, node.smp);
        }
        for &position in self.channel_by_group.values() {
            self.channels[position].mark_removed();
        }
        for group in &view.groups {
            let position = self.ensure_channel(group.group);
            self.channels[position].apply_map(group, &mut self.shared);
        }
        for run in &view.slots {
            let channel_index = self.channel_by_group[&run.group];
            let route = SlotRoute { first_slot: run.first, last_slot: run.last, channel_index };
            routing.ranges.push(route);
        }
        self.shared.routing = Some(routing);
        self.shared.leader_refresh_at = self.shared.now + LEADER_REFRESH_INTERVAL;
        for position in 0..self.channels.len() {
            self.mark_channel_dirty(position);
        }
    }

    fn ensure_channel(&mut self, group: GroupId) -> usize {
        if let Some(&position) = self.channel_by_group.get(&group) {
            return position;
        }
        let position = self.free_channel_indexes.pop().unwrap_or(self.channels.len());
        let channel = Channel::new(group, position);
        if position < self.channels.len() {
            self.channels[position] = channel;
        } else {
            self.channels.push(channel);
        }
        self.channel_by_group.insert(group, position);
        position
    }

    /// Removes the drained channel of a removed group, and frees its index.
    pub(super) fn remove_channel(&mut self, position: usize) {
        self.channels[position].release_all_links(&mut self.shared);
        let group = self.channels[position].group;
        self.channels[position] = Channel::for_removed_group(position);
        assert_eq!(self.channel_by_group.remove(&group), Some(position), "the channel of {group}");
        self.free_channel_indexes.push(position);
    }
}
