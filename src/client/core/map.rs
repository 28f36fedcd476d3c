//! Learning the shard map: from any seed or known node, on a connection of its own, when there is
//! none yet or the one known has proved stale.

use sunstar_base::{ConnectionId, GroupId, Micros, Time};
use sunstar_wire::client::encode_map_request;
use sunstar_wire::map::ClusterView;

use super::super::channel::Channel;
use super::super::link::Purpose;
use super::super::routing::{Routing, SlotRun};
use super::super::shared::Shared;
use super::{Core, Distrust};

/// The fetching of shard maps.
#[derive(Debug)]
pub(super) struct MapFetch {
    /// Addresses given at the beginning.
    seeds: Vec<String>,
    /// Which address is asked next: seeds first, then the nodes of the map, round and round.
    next: usize,
    /// The connection that asks, if one does.
    link: Option<ConnectionId>,
    /// Failures since the last map.
    failures: u32,
    /// Nobody is asked before this.
    resume_at: Time,
}

/// Between two maps, at least: a map just fetched that still routes wrongly means that the
/// cluster has yet to settle.
const MAP_PAUSE: Micros = Micros::from_millis(50);

impl MapFetch {
    pub(super) fn new(seeds: &[String], random: &mut fastrand::Rng) -> Self {
        // Clients with the same list should not all begin with its first node.
        let next = random.usize(0..seeds.len());
        Self { seeds: seeds.to_vec(), next, link: None, failures: 0, resume_at: Time(0) }
    }

    pub(super) const fn seed_count(&self) -> usize {
        self.seeds.len()
    }

    /// Begins to ask, if a map is wanted and nobody is being asked.
    pub(super) fn pump(&mut self, shared: &mut Shared) {
        if !shared.map_stale || self.link.is_some() {
            return;
        }
        if shared.now < self.resume_at {
            shared.wake_before(self.resume_at);
            return;
        }
        let known = shared.routing.as_ref().map_or(0, |routing| routing.addresses.len());
        let at = self.next % (self.seeds.len() + known);
        self.next = at + 1;
        let address = match at.checked_sub(self.seeds.len()) {
            None => self.seeds[at].clone(),
            Some(at) => {
                let routing = shared.routing.as_ref().expect("known > 0");
                routing.addresses.values().nth(at).expect("at < known").clone()
            }
        };
        self.link = Some(shared.connect(Purpose::Map, GroupId::default(), address));
    }

    /// The connection is ready: asks.
    pub(super) fn ask(connection: ConnectionId, shared: &mut Shared) {
        let deadline = shared.now + shared.options.request_timeout;
        let request = shared.take_request();
        shared.links.get_mut(&connection).expect("ready").deadline = deadline;
        shared.wake_before(deadline);
        encode_map_request(request, shared.output(connection));
    }

    /// The connection is gone without a map.
    pub(super) fn on_closed(&mut self, connection: ConnectionId, shared: &mut Shared) {
        if self.link == Some(connection) {
            self.link = None;
            self.failures = self.failures.saturating_add(1);
            self.resume_at = shared.now + shared.pause(self.failures);
            shared.wake_before(self.resume_at);
        }
    }

    fn done(&mut self, connection: ConnectionId, shared: &mut Shared) {
        self.link = None;
        self.failures = 0;
        self.resume_at = shared.now + MAP_PAUSE;
        shared.map_stale = false;
        shared.close(connection);
    }
}

impl Core {
    /// A map came: channels learn their members, slots their channels. An older one than is known only
    /// ends the asking, to be begun again later.
    pub(super) fn on_map(
        &mut self,
        connection: ConnectionId,
        view: &ClusterView,
    ) -> Result<(), Distrust> {
        if let Some(routing) = &self.shared.routing {
            if routing.cluster != view.cluster {
                return Err(Distrust);
            }
            if routing.epoch > view.epoch {
                self.map.done(connection, &mut self.shared);
                self.shared.map_stale = true;
                return Ok(());
            }
        }
        if self.shared.routing.as_ref().is_none_or(|routing| routing.epoch < view.epoch) {
            self.forget_detours();
        }
        self.install(view);
        self.shared.strays.append(&mut self.unmapped);
        self.unmapped_slots.clear();
        self.map.done(connection, &mut self.shared);
        Ok(())
    }

    fn install(&mut self, view: &ClusterView) {
        let mut routing =
            Routing { cluster: view.cluster, epoch: view.epoch, ..Routing::default() };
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
            self.channels[position].update(&group.members, leaders);
        }
        for run in &view.slots {
            let channel = self.by_group[&run.group];
            routing.runs.push(SlotRun { first: run.first, last: run.last, channel });
        }
        self.shared.routing = Some(routing);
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
        self.channels[position].leave(&mut self.shared);
        let group =
            std::mem::replace(&mut self.channels[position], Channel::vacant(position)).group;
        assert_eq!(self.by_group.remove(&group), Some(position), "the channel of {group}");
        self.vacant.push(position);
    }
}
