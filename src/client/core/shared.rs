//! What the channels of one client share: connections, actions, completions, time and chance.

use std::collections::VecDeque;
use std::ops::Range;

use sunstar_base::collections::VecMap;
use sunstar_base::{
    ConnectionId, GroupId, Micros, NodeId, PeerCore, Sequence, SessionId, SessionOwner, Time,
};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{SealedRequest, encode_map_request};

use super::action::Action;
use super::batch::{Batch, Staged, strays_of};
use super::completions::Completions;
use super::held::{Held, Key};
use super::link::{LINGER, Link, Phase, Purpose};
use super::relay::Relay;
use super::routing::Routing;
use super::sources::Sources;
use super::stray::{Caller, Stray};
use crate::api::{Evidence, Options, Outcome};

/// What the channels of one client share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) options: Options,
    /// Whether the time in which a group says that it is busy does not count towards `operation_timeout`.
    pub(super) outwaits_long_calls: bool,
    /// Whether writes that follow others say so to their groups.
    pub(super) marks_chains: bool,
    /// The gateway that this client belongs to, if any.
    pub(super) owner: Option<SessionOwner>,
    /// Present if the connections to each other node are limited.
    pub(super) relay: Option<Relay>,
    /// The newest moment that the driver named; never goes back.
    pub(super) now: Time,
    /// The earliest moment at which something may have run out; may be too early, never too late.
    pub(super) wake_at: Option<Time>,
    pub(super) random: fastrand::Rng,
    /// `None` until a first map came.
    pub(super) routing: Option<Routing>,
    /// Whether a newer map is wanted; cleared when one arrives.
    pub(super) map_stale: bool,
    /// When the leaders of groups with several lanes are next asked for.
    pub(super) leaders_due: Time,
    pub(super) links: VecMap<ConnectionId, Link>,
    /// How many cores each node runs, as far as maps and nodes have said so; at least 1.
    smp: VecMap<NodeId, u16>,
    /// The shortest round trip to each node since the last connection to it was begun.
    distances: VecMap<NodeId, Micros>,
    /// Connections on which channels heard nothing for too long, for the core to give up: taken at once.
    pub(super) silent: Vec<ConnectionId>,
    pub(super) actions: VecDeque<Action>,
    pub(super) completions: Completions,
    pub(super) sources: Sources,
    /// Commands that find their channels at the next poll.
    pub(super) strays: Vec<Stray>,
    /// Commands of slots that the channel asked does not serve, for the core to send on: taken at once.
    pub(super) misplaced: Vec<Misplaced>,
    /// The number of the next frame; each is used once.
    pub(super) next_request: u64,
    pub(super) held: Held,
    /// The number of the next connection; each is used once.
    pub(super) next_connection: u64,
    /// Buffers of settled batches, to be filled again.
    pub(super) spare_staged: Vec<Staged>,
    pub(super) spare_frames: Vec<SealedRequest>,
    pub(super) spare_callers: Vec<Vec<Caller>>,
    pub(super) counters: Counters,
}

/// A command whose slot the group asked does not serve.
#[derive(Debug)]
pub(super) struct Misplaced {
    pub(super) stray: Stray,
    /// The channel asked.
    pub(super) asked: usize,
    /// The group to ask instead; zero: not known.
    pub(super) named: GroupId,
    /// What the command is to wait for, if it has met a lock that has a queue.
    pub(super) wanted: Vec<u8>,
}

/// What a client went through, since its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Frames of commands sent, repetitions included.
    pub frames_sent: u64,
    /// Frames of commands sent again.
    pub frames_repeated: u64,
    /// Answers that named another leader, or none.
    pub redirects: u64,
    /// Commands sent on to another group, which has their slot.
    pub rerouted: u64,
    /// Connections begun.
    pub connections: u64,
    /// Connections lost.
    pub connections_lost: u64,
}

/// Buffers kept for reuse, at most; what a burst needed beyond is freed.
const SPARES_MAX: usize = 64;

/// How often a client that uses groups with several lanes asks who leads them.
pub(super) const LEADERS_EVERY: Micros = Micros::from_secs(1);

impl Shared {
    pub(super) fn new(options: Options) -> Self {
        let seed = if options.seed == Options::SEED_UNSET { 1 } else { options.seed };
        Self {
            now: Time(0),
            wake_at: None,
            random: fastrand::Rng::with_seed(seed),
            options,
            outwaits_long_calls: false,
            marks_chains: true,
            owner: None,
            relay: None,
            routing: None,
            map_stale: true,
            leaders_due: Time(0),
            links: VecMap::new(),
            smp: VecMap::new(),
            distances: VecMap::new(),
            silent: Vec::new(),
            actions: VecDeque::new(),
            completions: Completions::default(),
            sources: Sources::default(),
            strays: Vec::new(),
            misplaced: Vec::new(),
            next_request: 1,
            held: Held::default(),
            next_connection: 1,
            spare_staged: Vec::new(),
            spare_frames: Vec::new(),
            spare_callers: Vec::new(),
            counters: Counters::default(),
        }
    }

    /// Time passed; it never goes back.
    pub(super) fn advance(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    /// Something runs out at `time`.
    pub(super) fn wake_before(&mut self, time: Time) {
        if self.wake_at.is_none_or(|wake| time < wake) {
            self.wake_at = Some(time);
        }
    }

    pub(super) fn take_request(&mut self) -> u64 {
        self.next_request += 1;
        self.next_request - 1
    }

    /// `node` runs `smp` cores; 0: it is not known how many.
    pub(super) fn learn_smp(&mut self, node: NodeId, smp: u16) {
        if smp > 0 {
            self.smp.insert(node, smp);
        }
    }

    /// `node` answered the call that this connection began with, which takes two round trips.
    pub(super) fn learn_distance(&mut self, node: NodeId, connection: ConnectionId) {
        if let Some(link) = self.links.get(&connection) {
            self.distances.insert(node, Micros(self.now.since(link.begun_at).0 / 2));
        }
    }

    /// Asks for the map on a connection for commands, unless an answer is still awaited there.
    pub(super) fn ask_for_leaders(&mut self, connection: ConnectionId) {
        let Some(link) = self.links.get_mut(&connection) else { return };
        if link.map_asked_at.is_none() {
            (link.map_asked_at, self.leaders_due) = (Some(self.now), self.now + LEADERS_EVERY);
            let request = self.take_request();
            encode_map_request(request, self.output(connection));
        }
    }

    /// Measures the round trip of the map that has come on a connection for commands.
    pub(super) fn note_leaders_told(&mut self, connection: ConnectionId) {
        let asked_at = self.links.get_mut(&connection).and_then(|link| link.map_asked_at.take());
        let distance = self.node_at(connection).and_then(|node| self.distances.get_mut(&node));
        if let Some((distance, asked_at)) = distance.zip(asked_at) {
            *distance = self.now.since(asked_at).min(*distance);
        }
    }

    /// The node at the end of a connection for commands.
    pub(super) fn node_at(&self, connection: ConnectionId) -> Option<NodeId> {
        match self.links.get(&connection)?.purpose {
            Purpose::Commands(end) => Some(end.node),
            Purpose::Map => None,
        }
    }

    /// A number by which clients choose differently. The gateways of a node have consecutive ones.
    pub(super) fn number(&self) -> u64 {
        self.owner.map_or(self.options.seed, |owner| owner.node.0.wrapping_add(owner.core))
    }

    /// How far away a node is, if it was ever called.
    pub(super) fn distance(&self, node: NodeId) -> Option<Micros> {
        self.distances.get(&node).copied()
    }

    /// Where `node` has `group`, if it has it.
    fn home(&self, node: NodeId, group: GroupId) -> PeerCore {
        let smp = self.smp.get(&node).copied().unwrap_or(1);
        PeerCore { node, core: ShardMap::home_core(group, smp) }
    }

    /// The group at whose home core the frames of `group` enter `node`.
    pub(super) fn entry_group(&self, node: NodeId, group: GroupId) -> GroupId {
        let Some(relay) = self.relay.filter(|it| it.own != node) else { return group };
        let relaying = self.home(node, relay.group);
        let direct = self.links.values().find_map(|link| match link.purpose {
            Purpose::Commands(end) if end.node == node && end != relaying => Some(end),
            _ => None,
        });
        if direct.is_none_or(|end| end == self.home(node, group)) { group } else { relay.group }
    }

    /// Begins a connection to `address`; `group`: the hello names it.
    pub(super) fn connect(
        &mut self,
        purpose: Purpose,
        group: GroupId,
        address: String,
    ) -> ConnectionId {
        let connection = ConnectionId(self.next_connection);
        self.next_connection += 1;
        let deadline = self.now + self.options.connect_timeout;
        self.wake_before(deadline);
        self.links.insert(connection, Link::new(purpose, group, self.now, deadline));
        self.actions.push_back(Action::Connect { connection, address });
        self.counters.connections += 1;
        connection
    }

    /// A channel uses the connection to the core of `node` that takes the frames of `group` from now on; it is begun if
    /// there is none. Returns `None` if the map has no such node.
    pub(super) fn join(&mut self, node: NodeId, group: GroupId) -> Option<ConnectionId> {
        let address = self.routing.as_ref()?.addresses.get(&node)?;
        let group = self.entry_group(node, group);
        let purpose = Purpose::Commands(self.home(node, group));
        let standing = self.links.iter().find(|(_, link)| link.purpose == purpose);
        let connection = match standing {
            Some((&connection, _)) => connection,
            None => self.connect(purpose, group, address.clone()),
        };
        self.links.get_mut(&connection).expect("found or begun above").users += 1;
        Some(connection)
    }

    /// A channel does not use the connection any more, which may be gone already.
    pub(super) fn leave(&mut self, connection: ConnectionId) {
        let lingers_until = self.now + LINGER;
        let Some(link) = self.links.get_mut(&connection) else { return };
        assert!(link.users > 0, "{connection} is left by a channel that does not use it");
        link.users -= 1;
        if link.users == 0 && link.phase == Phase::Ready {
            link.deadline = lingers_until;
            self.wake_before(lingers_until);
        }
    }

    /// Whether a connection that stands is the one for `group`: it leads to the core that takes its frames, or was begun for it.
    pub(super) fn suits(&self, connection: ConnectionId, group: GroupId) -> bool {
        let Some(link) = self.links.get(&connection) else { return false };
        let Purpose::Commands(home) = link.purpose else { return false };
        let entry = self.entry_group(home.node, group);
        [group, entry].contains(&link.group) || home == self.home(home.node, entry)
    }

    /// Whether nothing at all came on the connection for as long as a frame may go unanswered.
    pub(super) fn is_silent(&self, connection: ConnectionId) -> bool {
        let patience = self.options.request_timeout;
        self.links.get(&connection).is_some_and(|link| link.heard_at + patience <= self.now)
    }

    /// Ends a connection; nothing more is heard of it.
    pub(super) fn close(&mut self, connection: ConnectionId) {
        if self.links.remove(&connection).is_some() {
            self.actions.push_back(Action::Close { connection });
        }
    }

    pub(super) fn is_ready(&self, connection: ConnectionId) -> bool {
        self.links.get(&connection).is_some_and(|link| link.phase == Phase::Ready)
    }

    /// Where the bytes for `connection` go; the driver will be told that there are some.
    pub(super) fn output(&mut self, connection: ConnectionId) -> &mut Vec<u8> {
        &mut self.announce(connection).output
    }

    /// Tells the driver that there is something to send on `connection`.
    ///
    /// # Panics
    /// If there is no such connection: a bug of ours.
    pub(super) fn announce(&mut self, connection: ConnectionId) -> &mut Link {
        let link = self.links.get_mut(&connection).expect("sent on a link that stands");
        if !link.announced {
            link.announced = true;
            self.actions.push_back(Action::Send { connection });
        }
        link
    }

    /// A pause for the `failures`th failure in a row: doubling, bounded, drawn from its upper half.
    pub(super) fn pause(&mut self, failures: u32) -> Micros {
        let Options { backoff_min, backoff_max, .. } = self.options;
        let doubled = backoff_min.0.saturating_mul(1 << failures.min(16));
        let longest = doubled.min(backoff_max.0).max(2);
        Micros(self.random.u64(longest / 2..=longest))
    }

    /// Settles every caller's command with the same outcome.
    pub(super) fn fail_all<'a>(
        &mut self,
        callers: impl Iterator<Item = (&'a Caller, Evidence)>,
        outcome: Outcome<'static>,
    ) {
        for (caller, evidence) in callers {
            self.completions.failed(caller.ticket, outcome, evidence);
        }
    }

    /// Its commands go to other channels: none was sent.
    pub(super) fn reroute_staged(&mut self, mut staged: Staged) {
        let session =
            (staged.first_sequence != Sequence(0)).then(|| (SessionId::default(), Sequence(1)));
        let frame = staged.builder.seal(0, GroupId::default(), session, SealedRequest::default());
        strays_of(&frame, &staged.callers, &mut self.strays);
        self.recycle_staged(staged);
    }

    /// Its commands go to other channels, or to the same in another session: none did or will happen.
    pub(super) fn reroute_batch(&mut self, batch: Batch) {
        strays_of(&batch.frame, &batch.callers, &mut self.strays);
        self.recycle_batch(batch.frame, batch.callers);
    }

    /// Holds back the outcome of a call that left its client waiting: see [`Held::hold`].
    pub(super) fn hold(
        &mut self,
        key: Key,
        evidence: Evidence,
        notice: &[u8],
        range: Range<usize>,
    ) {
        if let Some(until) =
            self.held.hold(key, evidence, notice, range, self.now, &mut self.completions)
        {
            self.wake_before(until);
        }
    }

    /// Completes the calls that are held until `time` at the latest.
    pub(super) fn release_held(&mut self, time: Time) {
        if let Some(next) = self.held.release_due(time, &mut self.completions) {
            self.wake_before(next);
        }
    }

    pub(super) fn take_staged(&mut self) -> Staged {
        self.spare_staged.pop().unwrap_or_default()
    }

    pub(super) fn recycle_staged(&mut self, mut staged: Staged) {
        if self.spare_staged.len() < SPARES_MAX {
            staged.clear();
            self.spare_staged.push(staged);
        }
    }

    pub(super) fn recycle_batch(&mut self, frame: SealedRequest, mut callers: Vec<Caller>) {
        if self.spare_frames.len() < SPARES_MAX {
            self.spare_frames.push(frame);
            callers.clear();
            self.spare_callers.push(callers);
        }
    }
}
