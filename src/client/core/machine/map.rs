//! A new shard map: channels for the groups that came, and none for those that went.

use sunstar_base::{ClusterId, ConnectionId, GroupId};
use sunstar_wire::map::ClusterView;

use super::{Core, Distrust};
use crate::core::channel::Channel;
use crate::core::routing::{Routing, SlotRun};
use crate::core::shared::LEADERS_EVERY;

impl Core {
    /// A map came: channels learn their members, slots their channels. An older one than is known only
    /// ends the asking, to be begun again later.
    pub(super) fn on_map(
        &mut self,
        connection: ConnectionId,
        view: &ClusterView,
    ) -> Result<(), Distrust> {
        self.check_cluster(view.cluster)?;
        self.cluster = view.cluster;
        if self.shared.routing.as_ref().is_some_and(|routing| routing.epoch > view.epoch) {
            self.map.done(connection, &mut self.shared);
            self.shared.map_stale = true;
            return Ok(());
        }
        if self.shared.routing.as_ref().is_none_or(|routing| routing.epoch < view.epoch) {
            self.forget_detours();
            self.map.note_newer_epoch();
        }
        self.install(view);
        self.shared.strays.append(&mut self.unmapped);
        self.unmapped_slots.clear();
        self.map.done(connection, &mut self.shared);
        Ok(())
    }

    /// Takes the leaders of groups with several lanes from a map that came on a connection for commands.
    pub(super) fn on_leaders(&mut self, connection: ConnectionId, view: &ClusterView) {
        self.shared.note_leaders_told(connection);
        let is_fetching = !self.transfers.all.is_empty();
        for group in &view.groups {
            let position = self.by_group.get(&group.group).copied();
            if let Some(position) = position.filter(|&it| self.channels[it].has_lanes()) {
                // An earlier release names no other leaders while it knows only one.
                let (first, others) = ([group.leader], &group.other_leaders[..]);
                let leaders = (group.leader, if others.is_empty() { &first[..] } else { others });
                self.channels[position].on_leaders(leaders, is_fetching, &mut self.shared);
                self.queue(position);
            }
        }
    }

    /// Distrusts a node of another cluster. Before the first map that counts as a refusal, since the seeds are wrong.
    pub(super) fn check_cluster(&mut self, found: ClusterId) -> Result<(), Distrust> {
        if self.cluster.accepts(found) {
            return Ok(());
        }
        // A node that is starting may not know its cluster yet.
        if !self.is_ready() && found != ClusterId(0) {
            let (found, meant) = (found.0, self.cluster.0);
            self.handle_refusal(&format!(
                "another cluster answers: {found:016x}, not {meant:016x}"
            ));
        }
        Err(Distrust)
    }

    fn install(&mut self, view: &ClusterView) {
        let mut routing = Routing { epoch: view.epoch, ..Routing::default() };
        for node in &view.nodes {
            routing.addresses.insert(node.node, node.client_address.clone());
            self.shared.learn_smp(node.node, node.smp);
        }
        for &position in self.by_group.values() {
            self.channels[position].unlist();
        }
        for group in &view.groups {
            let position = self.channel_for(group.group);
            let leaders = (group.leader, &group.other_leaders[..]);
            self.channels[position].update(&group.members, leaders, &mut self.shared);
        }
        for run in &view.slots {
            let channel = self.by_group[&run.group];
            routing.runs.push(SlotRun { first: run.first, last: run.last, channel });
        }
        self.shared.routing = Some(routing);
        self.shared.leaders_due = self.shared.now + LEADERS_EVERY;
        for position in 0..self.channels.len() {
            self.queue(position);
        }
    }

    /// The position of the group's channel, which is made if there is none.
    fn channel_for(&mut self, group: GroupId) -> usize {
        if let Some(&position) = self.by_group.get(&group) {
            return position;
        }
        let position = self.vacant.pop().unwrap_or(self.channels.len());
        let channel = Channel::new(group, position);
        if position < self.channels.len() {
            self.channels[position] = channel;
        } else {
            self.channels.push(channel);
        }
        self.by_group.insert(group, position);
        position
    }

    /// The group is gone and nothing of it is in doubt any more: its channel makes room.
    pub(super) fn vacate(&mut self, position: usize) {
        self.channels[position].leave_all(&mut self.shared);
        let group =
            std::mem::replace(&mut self.channels[position], Channel::vacant(position)).group;
        assert_eq!(self.by_group.remove(&group), Some(position), "the channel of {group}");
        self.vacant.push(position);
    }
}
