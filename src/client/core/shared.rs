//! State shared by a client's channels: connections, actions, completions, the clock and randomness.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::{
    ConnectionId, GroupId, Micros, NodeId, PeerCore, RoundTrip, Sequence, SessionId, SessionOwner,
    Time,
};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{OwnedReply, SealedRequest, encode_map_request};

use super::action::Action;
use super::batch::{Batch, StagedBatch, decode_commands, is_piece};
use super::blocked_calls::{BlockedCalls, WaitId};
use super::completions::Completions;
use super::link::{IDLE_TIMEOUT, Link, LinkPhase, LinkPurpose};
use super::relay::RelayRoute;
use super::routing::SlotRoutingTable;
use super::script_sources::ScriptSources;
use super::unrouted::{Caller, UnroutedCommand};
use crate::api::{Evidence, Options};

/// The state shared by all per-group channels of one client.
#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) options: Options,
    /// Whether time during which a group reports being busy is excluded from `operation_timeout`.
    pub(super) waits_while_busy: bool,
    /// Whether all writes for a group go to one of its leaders.
    pub(super) writes_to_one_leader: bool,
    /// The number of reads in a frame from which on a speculative one begins another frame.
    pub(super) speculative_frame_reads_max: usize,
    /// The gateway that this client belongs to, if any.
    pub(super) session_owner: Option<SessionOwner>,
    /// The unsent frames that ask the gateway's own node for vouchers; `None` if the driver does not pass them on.
    pub(super) voucher_requests: Option<Vec<u8>>,
    /// The replies to a gateway's own frames of reads, with their tags.
    pub(super) forwarded_replies: VecDeque<(u64, OwnedReply)>,
    /// Which core of each remote node forwards this client's frames, if the client limits its connections per node.
    pub(super) relay_route: Option<RelayRoute>,
    /// The latest time reported by the driver. Never decreases.
    pub(super) now: Time,
    /// A lower bound on the next deadline or timer expiry.
    pub(super) wake_at: Option<Time>,
    pub(super) random: fastrand::Rng,
    /// The routing table. `None` until the first shard map arrives.
    pub(super) routing: Option<SlotRoutingTable>,
    /// Whether the client needs a newer shard map. Cleared when one arrives.
    pub(super) map_stale: bool,
    /// When to next refresh the leaders of groups that have several Raft logs (lanes).
    pub(super) leader_refresh_at: Time,
    pub(super) links: VecMap<ConnectionId, Link>,
    /// Each node's core count (at least 1), as reported by shard maps and by the nodes.
    core_count_by_node: VecMap<NodeId, u16>,
    /// The shortest round-trip time measured to each node since the latest connection to it was opened.
    round_trip_times: VecMap<NodeId, RoundTrip>,
    /// Connections that channels found unresponsive. The client core closes them immediately.
    pub(super) unresponsive_links: Vec<ConnectionId>,
    pub(super) actions: VecDeque<Action>,
    pub(super) completions: Completions,
    pub(super) scripts: ScriptSources,
    /// How often the driver has asked for an action.
    pub(super) poll_count: u64,
    /// Commands to route to a channel at the next poll.
    pub(super) unrouted_commands: Vec<UnroutedCommand>,
    /// Commands that were sent to a group that does not serve their slot. The client core forwards them immediately.
    pub(super) redirected_commands: Vec<MisroutedCommand>,
    /// The request ID for the next frame. IDs are never reused.
    pub(super) next_request_id: u64,
    pub(super) blocked_calls: BlockedCalls,
    /// The ID for the next connection. IDs are never reused.
    pub(super) next_connection_id: u64,
    /// Buffers of completed batches, kept for reuse.
    #[expect(clippy::vec_box, reason = "each frame would otherwise copy its batch six times")]
    pub(super) staged_batch_pool: Vec<Box<StagedBatch>>,
    pub(super) spare_frames: Vec<SealedRequest>,
    pub(super) spare_callers: Vec<Vec<Caller>>,
    pub(super) counters: Counters,
}

/// A command that was sent to a group that does not serve its slot.
#[derive(Debug)]
pub(super) struct MisroutedCommand {
    pub(super) command: UnroutedCommand,
    /// The index of the channel that returned the redirect.
    pub(super) source_channel: usize,
    /// The group that the redirect points to, or zero if the server named none.
    pub(super) target: GroupId,
    /// The encoded lock to queue for, if the command hit a lock that has a queue. Otherwise empty.
    pub(super) blocking_lock: Vec<u8>,
}

/// Cumulative statistics of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of command frames sent, including retries.
    pub frames_sent: u64,
    /// The number of command frames resent.
    pub frames_repeated: u64,
    /// The number of not-leader replies, with or without a leader hint.
    pub redirects: u64,
    /// The number of commands forwarded to another group that owns their slot.
    pub rerouted: u64,
    /// The number of connection attempts.
    pub connections: u64,
    /// The number of connections lost.
    pub connections_lost: u64,
}

/// The maximum number of buffers kept for reuse. Any excess is freed.
const SPARE_BUFFERS_MAX: usize = 64;

/// How often the client refreshes the leaders of groups that have several Raft logs (lanes).
pub(super) const LEADER_REFRESH_INTERVAL: Micros = Micros::from_secs(1);

impl SharedState {
    pub(super) fn new(options: Options) -> Self {
        let seed = if options.seed == Options::SEED_UNSET { 1 } else { options.seed };
        Self {
            now: Time(0),
            wake_at: None,
            random: fastrand::Rng::with_seed(seed),
            options,
            waits_while_busy: false,
            writes_to_one_leader: false,
            speculative_frame_reads_max: usize::MAX,
            session_owner: None,
            voucher_requests: None,
            forwarded_replies: VecDeque::new(),
            relay_route: None,
            routing: None,
            map_stale: true,
            leader_refresh_at: Time(0),
            links: VecMap::new(),
            core_count_by_node: VecMap::new(),
            round_trip_times: VecMap::new(),
            unresponsive_links: Vec::new(),
            actions: VecDeque::new(),
            completions: Completions::default(),
            scripts: ScriptSources::default(),
            poll_count: 0,
            unrouted_commands: Vec::new(),
            redirected_commands: Vec::new(),
            next_request_id: 1,
            blocked_calls: BlockedCalls::default(),
            next_connection_id: 1,
            staged_batch_pool: Vec::new(),
            spare_frames: Vec::new(),
            spare_callers: Vec::new(),
            counters: Counters::default(),
        }
    }

    /// Advances the clock to `now`, never backwards.
    pub(super) fn advance_clock(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    /// Schedules a wake-up no later than `time`.
    pub(super) fn schedule_wakeup(&mut self, time: Time) {
        if self.wake_at.is_none_or(|wake| time < wake) {
            self.wake_at = Some(time);
        }
    }

    pub(super) fn next_request_id(&mut self) -> u64 {
        self.next_request_id += 1;
        self.next_request_id - 1
    }

    /// Records that `node` runs `smp` cores. Zero means unknown and is ignored.
    pub(super) fn record_core_count(&mut self, node: NodeId, smp: u16) {
        if smp > 0 {
            self.core_count_by_node.insert(node, smp);
        }
    }

    /// Estimates the round-trip time to `node` from the connection's setup, which takes two round trips.
    pub(super) fn record_handshake_rtt(&mut self, node: NodeId, connection: ConnectionId) {
        if let Some(link) = self.links.get(&connection) {
            let took = Micros(self.now.since(link.opened_at).0 / 2);
            self.round_trip_times.insert(node, RoundTrip::of(took));
        }
    }

    /// Requests the shard map on a command connection, unless a request is already in flight on it.
    pub(super) fn request_map(&mut self, connection: ConnectionId) {
        let Some(link) = self.links.get_mut(&connection) else { return };
        if link.map_requested_at.is_none() {
            (link.map_requested_at, self.leader_refresh_at) =
                (Some(self.now), self.now + LEADER_REFRESH_INTERVAL);
            let request = self.next_request_id();
            encode_map_request(request, self.output_for_send(connection));
        }
    }

    /// Times the shard map request just answered on `connection`, and keeps the lowest round-trip time for its node.
    pub(super) fn record_map_rtt(&mut self, connection: ConnectionId) {
        let asked_at =
            self.links.get_mut(&connection).and_then(|link| link.map_requested_at.take());
        let distance =
            self.remote_node(connection).and_then(|node| self.round_trip_times.get_mut(&node));
        if let Some((distance, asked_at)) = distance.zip(asked_at) {
            distance.record(self.now.since(asked_at));
        }
    }

    /// Returns the node that a command connection leads to, or `None` for any other connection.
    pub(super) fn remote_node(&self, connection: ConnectionId) -> Option<NodeId> {
        match self.links.get(&connection)?.purpose {
            LinkPurpose::Commands(end) => Some(end.node),
            LinkPurpose::MapFetch => None,
        }
    }

    /// Returns a per-client number for spreading load. The gateways of a node get consecutive numbers.
    pub(super) fn load_spreading_seed(&self) -> u64 {
        self.session_owner.map_or(self.options.seed, |owner| owner.node.0.wrapping_add(owner.core))
    }

    pub(super) fn round_trip_time(&self, node: NodeId) -> Option<Micros> {
        self.round_trip_times.get(&node).map(|it| it.least)
    }

    /// Returns the core of `node` that would host `group`.
    fn core_of(&self, node: NodeId, group: GroupId) -> PeerCore {
        let smp = self.core_count_by_node.get(&node).copied().unwrap_or(1);
        PeerCore { node, core: ShardMap::core_of_group(group, smp) }
    }

    /// Returns the group ID to name when connecting to `node`, which decides the core that gets the connection. This is
    /// `group` to reach that group's core directly, or another group whose core passes the requests on.
    pub(super) fn group_of_receiving_core(&self, node: NodeId, group: GroupId) -> GroupId {
        let relay = self.relay_route.filter(|it| it.local_node != node);
        let Some(relay) = relay else { return group };
        let relaying = self.core_of(node, relay.group);
        let direct = self.links.values().find_map(|link| match link.purpose {
            LinkPurpose::Commands(end) if end.node == node && end != relaying => Some(end),
            _ => None,
        });
        if direct.is_none_or(|end| end == self.core_of(node, group)) { group } else { relay.group }
    }

    /// Opens a connection to `address`. The handshake names `group`, which selects the core that serves it.
    pub(super) fn connect(
        &mut self,
        purpose: LinkPurpose,
        group: GroupId,
        address: String,
    ) -> ConnectionId {
        let connection = ConnectionId(self.next_connection_id);
        self.next_connection_id += 1;
        let deadline = self.now + self.options.connect_timeout;
        self.schedule_wakeup(deadline);
        let link = Link { purpose, group, opened_at: self.now, deadline, ..Link::default() };
        self.links.insert(connection, link);
        self.actions.push_back(Action::Connect { connection, address });
        self.counters.connections += 1;
        connection
    }

    /// Returns the connection to `node` for `group`'s requests, opening it if necessary, and counts one more user of
    /// it. Returns `None` if the node is not in the shard map.
    pub(super) fn acquire_link(&mut self, node: NodeId, group: GroupId) -> Option<ConnectionId> {
        let address = self.routing.as_ref()?.addresses.get(&node)?;
        let group = self.group_of_receiving_core(node, group);
        let purpose = LinkPurpose::Commands(self.core_of(node, group));
        let existing = self.links.iter().find(|(_, link)| link.purpose == purpose);
        let connection = match existing {
            Some((&connection, _)) => connection,
            None => self.connect(purpose, group, address.clone()),
        };
        self.links.get_mut(&connection).expect("found or begun above").channel_count += 1;
        Some(connection)
    }

    /// Unregisters a channel from a connection, which may already be closed.
    pub(super) fn release_link(&mut self, connection: ConnectionId) {
        let idle_deadline = self.now + IDLE_TIMEOUT;
        let Some(link) = self.links.get_mut(&connection) else { return };
        assert!(link.channel_count > 0, "{connection} is left by a channel that does not use it");
        link.channel_count -= 1;
        if link.channel_count == 0 && link.phase == LinkPhase::Ready {
            link.deadline = idle_deadline;
            self.schedule_wakeup(idle_deadline);
        }
    }

    /// Returns whether `connection` was opened for `group`, or leads to the server core that takes its requests.
    pub(super) fn link_serves_group(&self, connection: ConnectionId, group: GroupId) -> bool {
        let Some(link) = self.links.get(&connection) else { return false };
        let LinkPurpose::Commands(peer_core) = link.purpose else { return false };
        let entry = self.group_of_receiving_core(peer_core.node, group);
        [group, entry].contains(&link.group) || peer_core == self.core_of(peer_core.node, entry)
    }

    /// Returns whether the connection has received nothing for `request_timeout`.
    pub(super) fn is_link_silent(&self, connection: ConnectionId) -> bool {
        let timeout = self.options.request_timeout;
        self.links.get(&connection).is_some_and(|link| link.last_received_at + timeout <= self.now)
    }

    /// Closes a connection. Later events for it are ignored.
    pub(super) fn close_link(&mut self, connection: ConnectionId) {
        if self.links.remove(&connection).is_some() {
            self.actions.push_back(Action::Close { connection });
        }
    }

    pub(super) fn is_link_ready(&self, connection: ConnectionId) -> bool {
        self.links.get(&connection).is_some_and(|link| link.phase == LinkPhase::Ready)
    }

    /// Returns the output buffer of `connection`, and queues a `Send` action for it.
    pub(super) fn output_for_send(&mut self, connection: ConnectionId) -> &mut Vec<u8> {
        &mut self.schedule_send(connection).output
    }

    /// Queues a `Send` action for `connection` unless one is already queued.
    ///
    /// # Panics
    /// If the connection does not exist.
    pub(super) fn schedule_send(&mut self, connection: ConnectionId) -> &mut Link {
        let link = self.links.get_mut(&connection).expect("sent on a link that stands");
        if !link.is_send_queued {
            link.is_send_queued = true;
            self.actions.push_back(Action::Send { connection });
        }
        link
    }

    /// Returns a capped exponential back-off for `failures` consecutive failures, jittered between 50 and 100 %.
    pub(super) fn backoff(&mut self, failures: u32) -> Micros {
        let Options { backoff_min, backoff_max, .. } = self.options;
        let longest = Backoff { first: backoff_min, longest: backoff_max }.after(failures).0.max(2);
        Micros(self.random.u64(longest / 2..=longest))
    }

    /// Queues the commands of a batch that was never sent for rerouting.
    pub(super) fn reroute_staged_batch(&mut self, mut staged: Box<StagedBatch>) {
        let session =
            (staged.first_sequence != Sequence(0)).then(|| (SessionId::default(), Sequence(1)));
        let frame = staged.builder.seal(0, GroupId::default(), session, SealedRequest::default());
        decode_commands(&frame, &staged.callers, &mut self.unrouted_commands);
        self.recycle_staged_batch(staged);
    }

    /// Queues a frame's commands for another channel or session. The frame must be known never to execute.
    pub(super) fn reroute_batch(&mut self, batch: Batch) {
        decode_commands(&batch.frame, &batch.callers, &mut self.unrouted_commands);
        self.recycle_batch(batch.frame, batch.callers);
    }

    /// Withholds the outcome of a blocked command, and sets a timer for when its wait must be renewed.
    pub(super) fn defer_blocked_call(
        &mut self,
        key: WaitId,
        evidence: Evidence,
        notice: &[u8],
        range: Range<usize>,
    ) {
        let Self { blocked_calls, completions, now, .. } = self;
        if let Some(until) =
            blocked_calls.defer_completion(key, evidence, notice, range, *now, completions)
        {
            self.schedule_wakeup(until);
        }
    }

    /// Completes the blocking commands (such as `BLPOP`) whose callers must renew their wait by `time`.
    pub(super) fn complete_due_blocked_calls(&mut self, time: Time) {
        if let Some(next) = self.blocked_calls.complete_due(time, &mut self.completions) {
            self.schedule_wakeup(next);
        }
    }

    pub(super) fn new_staged_batch(&mut self, deadline: Time) -> Box<StagedBatch> {
        let mut staged = self.staged_batch_pool.pop().unwrap_or_default();
        staged.deadline = deadline;
        staged
    }

    pub(super) fn recycle_staged_batch(&mut self, mut staged: Box<StagedBatch>) {
        if self.staged_batch_pool.len() < SPARE_BUFFERS_MAX {
            staged.clear();
            self.staged_batch_pool.push(staged);
        }
    }

    pub(super) fn recycle_batch(&mut self, frame: SealedRequest, mut callers: Vec<Caller>) {
        // The frames of a whole window of pieces are too large to keep.
        if self.spare_frames.len() < SPARE_BUFFERS_MAX && !is_piece(&callers) {
            self.spare_frames.push(frame);
            callers.clear();
            self.spare_callers.push(callers);
        }
    }
}
