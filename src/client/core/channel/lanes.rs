//! Chooses among the leaders of a group with several lanes. Each of them accepts every command.
//!
//! - A leader is *near* if its extra round-trip time is small compared with the group's latency. So a far leader is
//!   spared while the nearest one keeps up, and is used once commands queue there.
//! - Each frame of writes goes to the near leader with the fewest unanswered bytes. Frames that are in flight together
//!   have no order: a frame that must follow another is not sealed before that one has completed.
//! - Everything else goes to the channel's target, because a long reply is fetched from the replica that has read it.
//! - A gateway sends its writes to the target too, so that its frames stay in order. Its target is its own node, if that
//!   leads a lane. A restore also writes to the target, while it loads the parts of a long value.
//!
//! No reply says that a node has become a leader again. So a client that uses such a group asks its leaders for the map in
//! turn, which also measures how far away they are.
//!
//! A near leader's round trip exceeds the nearest one's by at most a quarter of the group's latency, plus 0.25 ms. A node
//! that leads again after a restart gets its share back within about two seconds.

use sunstar_base::{ConnectionId, Micros, NodeId};

use super::Channel;
use super::members::Lanes;
use crate::core::shared::SharedState;

/// Round-trip time differences up to this value are ignored as noise.
const NEGLIGIBLE_RTT_DIFFERENCE: Micros = Micros(250);

/// A leader counts as nearby if reaching it adds at most 1/N of the group's command latency; this is N.
const NEARBY_LEADER_RTT_DIVISOR: u64 = 4;

/// The target number of frames in flight per leader, so that network transfer overlaps with execution.
const IN_FLIGHT_FRAMES_PER_LEADER: usize = 2;

/// The minimum frame size when writes are split among leaders, because each frame has a fixed cost.
const SPLIT_FRAME_BYTES_MIN: usize = 16 << 10;

impl Channel {
    /// Connects to every leader of a multi-leader group, and periodically requests the shard map to find new leaders.
    /// Not needed if this client runs on a node that is one of the leaders.
    pub(super) fn connect_leaders(&mut self, shared: &mut SharedState) {
        if self.local_node_leads_lane(shared) {
            return self.lanes.release_links(shared);
        }
        let Lanes { leaders, map_request_count, .. } = &mut self.lanes;
        for leader in leaders.iter_mut().filter(|it| it.link.is_none() && !it.has_failed) {
            leader.link = shared.acquire_link(leader.node, self.group);
        }
        if shared.now >= shared.leader_refresh_at {
            *map_request_count += 1;
            let next_leader = &leaders[*map_request_count % leaders.len()];
            let mut links = next_leader.link.into_iter().chain(self.link);
            if let Some(link) = links.find(|&link| shared.is_link_ready(link)) {
                shared.request_map(link);
            }
        }
    }

    /// Updates a multi-leader group's leaders from a new shard map. With `is_fetching`, a large reply may be
    /// downloading from the current node, so the channel stays with that node if it still leads.
    pub(crate) fn update_lane_leaders(
        &mut self,
        first: NodeId,
        others: &[NodeId],
        is_fetching: bool,
        shared: &mut SharedState,
    ) {
        self.lanes.update(first, others, shared);
        if self.is_stalled(shared) {
            self.abandon_former_leaders(shared);
        }
        if !is_fetching || !self.lanes.has_leader(self.target_node) {
            self.choose_target(shared);
        }
    }

    pub(crate) const fn has_lanes(&self) -> bool {
        self.lanes.has_lanes()
    }

    /// Whether the group has several leaders, and this client runs inside one of them, as that node's Redis gateway.
    pub(super) fn local_node_leads_lane(&self, shared: &SharedState) -> bool {
        self.has_lanes()
            && shared.session_owner.is_some_and(|owner| self.local_leader_hint == Some(owner.node))
    }

    /// Chooses a nearby leader of a multi-leader group to send to. Clients prefer different leaders, to spread load.
    pub(super) fn choose_target(&mut self, shared: &mut SharedState) {
        if !self.has_lanes() || self.local_node_leads_lane(shared) {
            return;
        }
        let near =
            || self.low_latency_leaders(shared).map(|(at, _)| (at, self.lanes.leaders[at].node));
        let preferred = shared.load_spreading_seed() % self.lanes.leaders.len() as u64;
        let chosen =
            near().min_by_key(|&(at, node)| (at as u64 != preferred, node != self.target_node));
        if let Some((_, leader)) = chosen {
            self.prepare_leader_switch(leader, shared);
        }
    }

    /// Returns the index and connection of each connected lane leader with a low round-trip time.
    fn low_latency_leaders(
        &self,
        shared: &SharedState,
    ) -> impl Iterator<Item = (usize, ConnectionId)> {
        let connected = self.lanes.leaders.iter().enumerate().filter_map(|(at, leader)| {
            let link = leader.link.filter(|&link| shared.is_link_ready(link))?;
            Some((at, link, shared.round_trip_time(leader.node)?.0))
        });
        let nearest = connected.clone().map(|(.., distance)| distance).min().unwrap_or(0);
        let limit =
            nearest + NEGLIGIBLE_RTT_DIFFERENCE.0 + self.latency.mean.0 / NEARBY_LEADER_RTT_DIVISOR;
        connected.filter(move |&(.., distance)| distance <= limit).map(|(at, link, _)| (at, link))
    }

    /// Returns the connection for the next frame of writes, if writes are spread over several leaders.
    pub(super) fn next_write_link(&mut self, shared: &SharedState) -> Option<ConnectionId> {
        if !self.has_lanes() || shared.session_owner.is_some() || shared.writes_to_one_leader {
            return None;
        }
        let unanswered = |link| -> usize {
            let sent = self.in_flight.iter().filter(|it| it.is_in_flight_on(link));
            sent.map(|it| it.frame.bytes().len()).sum()
        };
        let (at, link) = self
            .low_latency_leaders(shared)
            .min_by_key(|&(at, link)| (unanswered(link), at < self.lanes.next_leader_index))?;
        self.lanes.next_leader_index = at + 1;
        Some(link)
    }

    /// Picks a request size that spreads the outstanding writes over all nearby leaders of a multi-leader group. Writes
    /// that must stay in order are not split, because each request would wait for the previous one.
    pub(super) fn update_split_frame_bytes(&mut self, shared: &SharedState) {
        let sealed = self.in_flight.iter().filter(|it| it.session_sequence.is_some());
        let staged = self.staged_writes.iter().take(shared.options.frames_in_flight_max);
        let sizes = sealed.map(|it| it.frame.bytes().len());
        let bytes: usize = sizes.chain(staged.map(|it| it.builder.data_len())).sum();
        let leaders = self.low_latency_leaders(shared).count();
        let frames =
            (leaders * IN_FLIGHT_FRAMES_PER_LEADER).min(shared.options.frames_in_flight_max);
        let splits = leaders > 1 && frames > 1 && !shared.options.in_order;
        self.lanes.split_frame_bytes = splits.then(|| (bytes / frames).max(SPLIT_FRAME_BYTES_MIN));
    }
}
