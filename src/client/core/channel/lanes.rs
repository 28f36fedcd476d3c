//! Chooses among the leaders of a group with several lanes. Each of them accepts every command.
//!
//! - A leader is *near* if its extra round-trip time is small compared with the group's latency. So a far leader is
//!   spared while the nearest one keeps up, and is used once commands queue there.
//! - Each frame of writes goes to the near leader with the fewest unanswered bytes. Frames that are in flight together
//!   have no order: a frame that must follow another is not sealed before that one has completed.
//! - Everything else goes to the channel's target, because a long reply is fetched from the replica that has read it.
//! - A gateway sends its writes to the target too, so that its frames stay in order. Its target is its own node, if that
//!   leads a lane.
//!
//! No reply says that a node has become a leader again. So a client that uses such a group asks its leaders for the map in
//! turn, which also measures how far away they are.

use sunstar_base::{ConnectionId, Micros, NodeId};

use super::Channel;
use super::members::Lanes;
use crate::core::shared::SharedState;

/// Round-trip time differences up to this value are ignored as noise.
const RTT_NOISE: Micros = Micros(250);

/// A leader counts as nearby if its extra round-trip time is at most the group's latency divided by this.
const RTT_TOLERANCE_DIVISOR: u64 = 4;

/// The target number of frames in flight per leader, so that network transfer overlaps with execution.
const FRAMES_PER_LEADER: usize = 2;

/// The minimum frame size when writes are split among leaders, because each frame has a fixed cost.
const SPLIT_FRAME_BYTES_MIN: usize = 16 << 10;

impl Channel {
    /// Connects to all lane leaders and periodically requests the shard map, unless the gateway's own node leads a lane.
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
            let mut links =
                leaders[*map_request_count % leaders.len()].link.into_iter().chain(self.link);
            if let Some(link) = links.find(|&link| shared.is_ready(link)) {
                shared.ask_for_leaders(link);
            }
        }
    }

    /// Updates the lane leaders from a new shard map. `is_fetching`: the target node may hold a reply that is being
    /// downloaded.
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
        self.lanes.is_multi_lane()
    }

    /// Returns whether the client is a gateway whose own node is one of the group's several leaders.
    pub(super) fn local_node_leads_lane(&self, shared: &SharedState) -> bool {
        self.has_lanes()
            && shared.session_owner.is_some_and(|owner| self.leader_hint == Some(owner.node))
    }

    /// Chooses a nearby leader of a multi-leader group to send to. Clients prefer different leaders, to spread load.
    pub(super) fn choose_target(&mut self, shared: &mut SharedState) {
        if !self.has_lanes() || self.local_node_leads_lane(shared) {
            return;
        }
        let near = || self.near_leaders(shared).map(|(at, _)| (at, self.lanes.leaders[at].node));
        let preferred = shared.load_balancing_id() % self.lanes.leaders.len() as u64;
        let chosen =
            near().min_by_key(|&(at, node)| (at as u64 != preferred, node != self.target_node));
        if let Some((_, leader)) = chosen {
            self.prepare_leader_switch(leader, shared);
        }
    }

    /// Returns the index and connection of each connected lane leader with a low round-trip time.
    fn near_leaders(&self, shared: &SharedState) -> impl Iterator<Item = (usize, ConnectionId)> {
        let connected = self.lanes.leaders.iter().enumerate().filter_map(|(at, leader)| {
            let link = leader.link.filter(|&link| shared.is_ready(link))?;
            Some((at, link, shared.round_trip_time(leader.node)?.0))
        });
        let nearest = connected.clone().map(|(.., distance)| distance).min().unwrap_or(0);
        let limit = nearest + RTT_NOISE.0 + self.latency.0 / RTT_TOLERANCE_DIVISOR;
        connected.filter(move |&(.., distance)| distance <= limit).map(|(at, link, _)| (at, link))
    }

    /// Returns the connection for the next frame of writes, if writes are spread over several leaders.
    pub(super) fn next_lane_link(&mut self, shared: &SharedState) -> Option<ConnectionId> {
        if !self.has_lanes() || shared.session_owner.is_some() {
            return None;
        }
        let unanswered = |link| -> usize {
            let sent = self.in_flight.iter().filter(|it| it.is_in_flight_on(link));
            sent.map(|it| it.frame.bytes().len()).sum()
        };
        let (at, link) = self
            .near_leaders(shared)
            .min_by_key(|&(at, link)| (unanswered(link), at < self.lanes.next_leader))?;
        self.lanes.next_leader = at + 1;
        Some(link)
    }

    /// Sizes the next frames so that the outstanding writes occupy all near leaders. Ordered writes are not divided,
    /// because their frames would wait for each other.
    pub(super) fn update_split_size(&mut self, shared: &SharedState) {
        let sealed = self.in_flight.iter().filter(|it| it.session_sequence.is_some());
        let staged = self.staged_writes.iter().take(shared.options.frames_in_flight_max);
        let sizes = sealed.map(|it| it.frame.bytes().len());
        let bytes: usize = sizes.chain(staged.map(|it| it.builder.data_len())).sum();
        let leaders = self.near_leaders(shared).count();
        let frames = (leaders * FRAMES_PER_LEADER).min(shared.options.frames_in_flight_max);
        self.lanes.split_frame_bytes = (leaders > 1 && frames > 1 && !shared.options.in_order)
            .then(|| (bytes / frames).max(SPLIT_FRAME_BYTES_MIN));
    }
}
