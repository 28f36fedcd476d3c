//! The client against a fake cluster over a network that delays, breaks and falls silent, in
//! virtual time.

mod atomic;
mod failover;
mod leaders;
mod migration;
mod order;
mod shared_links;
mod vouchers;

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::limits::{LONG_KEY_MAX, LONG_VALUE_MAX};
use sunstar_base::{ConnectionId, GroupId, Micros, NodeId, SessionOwner, Time, WallTime};
use sunstar_fake_cluster::cluster::{FakeCluster, Faults};

use self::OwnedOutcome::{Rejected, Unknown};
use super::{Action, Core};
use crate::{Applied, Command, CommandError, Doubt, Effect, Options, Outcome, Place, Rejection};

const APPEND: Command<'_> = Command::Append { key: b"k", value: b"x" };

/// An event delivered by the simulated network.
enum Event {
    Connected(ConnectionId),
    ToServer(ConnectionId, Vec<u8>),
    ToClient(ConnectionId, Vec<u8>),
    Closed(ConnectionId),
}

/// Network fault probabilities, in percent of sends.
#[derive(Clone, Copy, Default)]
struct NetFaults {
    /// The connection breaks before the bytes arrive.
    request_lost: u32,
    /// The connection breaks before the reply arrives.
    reply_lost: u32,
    /// The connection silently drops all further data, without closing.
    blackholed: u32,
    connect_refused: u32,
    /// The number of replies delivered before the next one is lost with its connection. Zero disables this.
    replies_until_loss: u64,
}

/// An owned copy of a command's outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
enum OwnedOutcome {
    Applied { effect: Effect, number: i64, value: Vec<u8>, place: Place },
    Rejected(Rejection),
    Unknown(Doubt),
}

struct World {
    core: Core,
    cluster: FakeCluster,
    network_faults: NetFaults,
    random: fastrand::Rng,
    now: Time,
    queue: BTreeMap<(Time, u64), Event>,
    next_event_id: u64,
    /// The latest arrival time per connection and direction, which keeps each stream in order.
    last_arrival_times: BTreeMap<(ConnectionId, bool), Time>,
    blackholed: BTreeSet<ConnectionId>,
    address_delays: BTreeMap<String, Micros>,
    link_delays: BTreeMap<ConnectionId, Micros>,
    replies_since_loss: u64,
    outcomes: BTreeMap<u64, OwnedOutcome>,
}

impl World {
    fn new(groups: u32, seed: u64, options: Options) -> Self {
        let seeds: Vec<String> = (1..=3).map(|node| format!("node-{node}")).collect();
        Self {
            core: Core::new(&seeds, Options { seed, ..options }),
            cluster: FakeCluster::new(3, groups, seed),
            network_faults: NetFaults::default(),
            random: fastrand::Rng::with_seed(seed ^ 0xABCD),
            now: Time(0),
            queue: BTreeMap::new(),
            next_event_id: 0,
            last_arrival_times: BTreeMap::new(),
            blackholed: BTreeSet::new(),
            address_delays: BTreeMap::new(),
            link_delays: BTreeMap::new(),
            replies_since_loss: 0,
            outcomes: BTreeMap::new(),
        }
    }

    /// Creates a world whose client is the gateway on `core` of `node`.
    fn with_gateway(node: u64, core: u64, options: Options) -> Self {
        let mut world = Self::new(1, 1, Options { in_order: true, ..options });
        world.core.set_owner(SessionOwner { node: NodeId(node), core, started: WallTime(1) });
        world
    }

    /// Makes the gateway's node report `leader` as the leader of all groups.
    fn report_leader(&mut self, leader: u64) {
        let stopped = self.cluster.stopped;
        self.core.see_leaders(&|_| Some(NodeId(leader)), &|node| stopped != Some(node));
    }

    /// Appends a byte to the key `k`, `count` times in sequence. Returns the number of writes that each node saw.
    fn append_serially(&mut self, count: u64) -> [usize; 3] {
        self.cluster.writes_by_node.clear();
        let first = self.outcomes.len() as u64;
        for ticket in first..first + count {
            self.execute(ticket, APPEND);
        }
        self.take_write_counts()
    }

    fn take_write_counts(&mut self) -> [usize; 3] {
        [1, 2, 3].map(|node| self.cluster.writes_by_node.remove(&NodeId(node)).unwrap_or(0))
    }

    fn submit(&mut self, ticket: u64, command: Command<'_>) {
        self.core.submit(self.now, ticket, command).expect("within the limits");
    }

    /// Submits `command` and waits for the outcomes of tickets `0..=ticket`.
    fn execute(&mut self, ticket: u64, command: Command<'_>) {
        self.submit(ticket, command);
        self.await_outcomes(ticket + 1);
    }

    /// Submits an append to each numbered key, with the ticket `base + number`.
    fn submit_appends(&mut self, base: u64, keys: impl Iterator<Item = u64>, value: &[u8]) {
        for number in keys {
            self.submit(base + number, Command::Append { key: &key(number), value });
        }
    }

    fn assert_value_lengths(&self, keys: impl Iterator<Item = u64>, length: usize) {
        keys.for_each(|number| assert_eq!(self.cluster.store[&key(number)].len(), length));
    }

    fn roll_percent(&mut self, percent: u32) -> bool {
        self.random.u32(0..100) < percent
    }

    fn schedule(&mut self, connection: ConnectionId, to_server: bool, event: Event) {
        let arrival = self.last_arrival_times.entry((connection, to_server)).or_default();
        let delay = self.link_delays.get(&connection).copied().unwrap_or_default();
        *arrival = (*arrival).max(self.now + delay + Micros(self.random.u64(50..2_000)));
        self.queue.insert((*arrival, self.next_event_id), event);
        self.next_event_id += 1;
    }

    fn perform_actions(&mut self) {
        while let Some(action) = self.core.poll_action() {
            match action {
                Action::Connect { connection, address } => {
                    let delay = self.address_delays.get(&address).copied();
                    self.link_delays.extend(delay.map(|delay| (connection, delay)));
                    if self.roll_percent(self.network_faults.connect_refused) {
                        self.schedule(connection, false, Event::Closed(connection));
                    } else {
                        self.cluster.connect(connection, &address);
                        self.schedule(connection, false, Event::Connected(connection));
                    }
                }
                Action::Send { connection } => self.transmit_unsent(connection),
                Action::Close { connection } => self.cluster.disconnect(connection),
            }
        }
        while let Some(completion) = self.core.poll_completion() {
            let outcome = match completion.outcome {
                Outcome::Applied(Applied { effect, number, value, place }) => {
                    OwnedOutcome::Applied { effect, number, value: value.to_vec(), place }
                }
                Outcome::Rejected(reason) => Rejected(reason),
                Outcome::Unknown(cause) => Unknown(cause),
            };
            let before = self.outcomes.insert(completion.ticket, outcome);
            assert!(before.is_none(), "ticket {} completed twice", completion.ticket);
        }
    }

    fn transmit_unsent(&mut self, connection: ConnectionId) {
        let bytes = self.core.unsent(connection).to_vec();
        // Simulate a partial socket write now and then.
        let taken = if self.random.u8(0..4) == 0 { bytes.len().div_ceil(2) } else { bytes.len() };
        self.core.handle_sent(connection, taken);
        for part in [&bytes[..taken], &bytes[taken..]] {
            if self.roll_percent(self.network_faults.request_lost) {
                return self.schedule(connection, true, Event::Closed(connection));
            }
            if self.roll_percent(self.network_faults.blackholed) {
                self.blackholed.insert(connection);
            }
            self.schedule(connection, true, Event::ToServer(connection, part.to_vec()));
        }
        self.core.handle_sent(connection, bytes.len() - taken);
    }

    /// Runs the next event or timer. Returns false if there is none.
    fn advance(&mut self) -> bool {
        self.perform_actions();
        let Some(next) = self.next_event_time() else { return false };
        self.now = self.now.max(next);
        if let Some(event) = self.queue.first_entry().filter(|it| it.key().0 <= self.now) {
            let event = event.remove();
            self.deliver(event);
        }
        self.core.handle_timeout(self.now);
        self.perform_actions();
        true
    }

    fn deliver(&mut self, event: Event) {
        match event {
            Event::Connected(connection) => self.core.handle_connected(connection, self.now),
            Event::ToServer(connection, _) if self.blackholed.contains(&connection) => {}
            Event::ToServer(connection, bytes) => {
                let replies = self.cluster.receive(connection, &bytes);
                self.replies_since_loss += u64::from(!replies.is_empty());
                let after = self.network_faults.replies_until_loss;
                let due = after > 0 && self.replies_since_loss > after;
                if due || self.roll_percent(self.network_faults.reply_lost) {
                    self.replies_since_loss = 0;
                    self.cluster.disconnect(connection);
                    self.schedule(connection, false, Event::Closed(connection));
                } else if !replies.is_empty() {
                    self.schedule(connection, false, Event::ToClient(connection, replies));
                }
            }
            Event::ToClient(connection, bytes) => {
                let middle = self.random.usize(0..=bytes.len());
                self.core.handle_bytes(connection, &bytes[..middle], self.now);
                self.core.handle_bytes(connection, &bytes[middle..], self.now);
            }
            Event::Closed(connection) => {
                self.cluster.disconnect(connection);
                self.core.handle_closed(connection, self.now);
            }
        }
    }

    /// Advances virtual time by `span`, running all events that fall due.
    fn run_for(&mut self, span: Micros) {
        let until = self.now + span;
        self.perform_actions();
        while self.next_event_time().is_some_and(|next| next <= until) {
            self.advance();
        }
        self.now = until;
        self.core.handle_timeout(until);
        self.perform_actions();
    }

    fn next_event_time(&self) -> Option<Time> {
        let event_at = self.queue.first_key_value().map(|(&(time, _), _)| time);
        [event_at, self.core.deadline()].into_iter().flatten().min()
    }

    fn await_outcomes(&mut self, count: u64) {
        let count = usize::try_from(count).expect("64 bits");
        for _ in 0..1_000_000 {
            if self.outcomes.len() >= count {
                return;
            }
            assert!(self.advance(), "nothing will happen, {} outcomes", self.outcomes.len());
        }
        panic!("{} outcomes of {count} after a million events", self.outcomes.len());
    }

    fn run_while(&mut self, condition: impl Fn(&Self) -> bool) {
        while condition(self) {
            assert!(self.advance());
        }
    }

    fn deliver_to_servers(&mut self) {
        while let Some((_, event)) = self.queue.pop_first() {
            if matches!(event, Event::ToServer(..)) {
                self.deliver(event);
            }
        }
    }

    fn applied_result(&self, ticket: u64) -> (Effect, i64, &[u8]) {
        match &self.outcomes[&ticket] {
            OwnedOutcome::Applied { effect, number, value, .. } => (*effect, *number, value),
            other => panic!("{other:?}"),
        }
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("key-{number}").into_bytes()
}

#[test]
fn get_returns_the_value_of_a_put() {
    let mut world = World::new(3, 1, Options::default());
    for number in 0..50 {
        world.submit(number, Command::Put { key: &key(number), value: b"value" });
    }
    world.await_outcomes(50);
    for number in 0..51 {
        world.submit(100 + number, Command::Get { key: &key(number) });
    }
    world.await_outcomes(101);
    for number in 0..50 {
        assert_eq!(world.applied_result(100 + number), (Effect::Done, 0, &b"value"[..]));
    }
    assert_eq!(world.applied_result(150), (Effect::NotFound, 0, &b""[..]));
}

#[test]
fn commands_between_two_polls_share_a_frame() {
    let mut world = World::new(1, 1, Options::default());
    for number in 0..1_000 {
        world.submit(number, Command::Append { key: &key(number % 7), value: b"x" });
    }
    world.await_outcomes(1_000);
    assert_eq!(world.cluster.write_frames, 1);
}

#[test]
fn frames_respect_the_size_limit() {
    let options = Options { frame_bytes_max: 1_000, frames_in_flight_max: 2, ..Options::default() };
    let mut world = World::new(1, 1, options);
    for number in 0..20 {
        world.submit(number, Command::Put { key: &key(number), value: &[0; 240] });
    }
    world.submit(20, Command::Put { key: b"large", value: &[0; 5_000] });
    world.await_outcomes(21);
    assert_eq!(world.cluster.write_frames, 5 + 1, "four fit a frame, the large one has its own");
}

#[test]
fn an_oversized_command_is_rejected_locally() {
    let mut world = World::new(1, 1, Options::default());
    let mut submit = |command| world.core.submit(Time(0), 1, command);
    let long = vec![0; LONG_VALUE_MAX + 1];
    let key = &long[..=LONG_KEY_MAX];
    assert_eq!(submit(Command::Get { key }), Err(CommandError::KeyTooLong(key.len())));
    let put = Command::Put { key: b"k", value: &long };
    assert_eq!(submit(put), Err(CommandError::ValueTooLong(long.len())));
    world.submit(1, Command::Put { key: b"k", value: b"no number" });
    world.await_outcomes(1);
    world.submit(2, Command::Increment { key: b"k", delta: 1 });
    world.await_outcomes(2);
    assert_eq!(world.outcomes[&2], Rejected(Rejection::NotANumber));
}

#[test]
fn a_lost_reply_does_not_double_the_command() {
    // Use a long timeout: handshake and redirect replies are lost too, so a command may need hundreds of attempts.
    let options = Options { operation_timeout: Micros::from_secs(300), ..Options::default() };
    let mut world = World::new(1, 5, options);
    world.execute(0, Command::Append { key: b"k", value: b"a" });
    world.network_faults.reply_lost = 60;
    for ticket in 1..=20 {
        world.execute(ticket, Command::Append { key: b"k", value: b"b" });
        let expected = i64::try_from(ticket).expect("small") + 1;
        assert_eq!(world.applied_result(ticket), (Effect::Done, expected, &b""[..]));
    }
    assert!(world.cluster.repetitions > 0, "the test lost no reply");
}

#[test]
fn leaders_are_followed() {
    let mut world = World::new(1, 3, Options::default());
    for ticket in 0..30 {
        world.cluster.set_leader(GroupId(1), NodeId(ticket % 3 + 1));
        world.execute(ticket, APPEND);
    }
    assert_eq!(world.cluster.store[&b"k"[..]].len(), 30);
    assert!(world.core.counters().redirects >= 20);
}

/// The group moves off the nodes in the client's map before the client first uses it.
#[test]
fn a_group_that_left_its_nodes_is_found() {
    for seed in 4..12 {
        let mut world = World::new(3, seed, Options::default());
        world.execute(0, Command::Get { key: b"any" });
        for group in 1..=3 {
            let leader = NodeId(u64::from(group) % 3 + 1);
            world.cluster.move_group(GroupId(group), &[leader]);
        }
        world.submit_appends(0, 1..=50, b"x");
        world.await_outcomes(51);
        for number in 1..=50 {
            assert_eq!(world.applied_result(number), (Effect::Done, 1, &b""[..]));
        }
    }
}

#[test]
fn unexecuted_commands_are_retried_in_a_new_session() {
    let mut world = World::new(1, 3, Options::default());
    for ticket in 0..10 {
        world.cluster.end_sessions(GroupId(1));
        world.execute(ticket, APPEND);
    }
    assert_eq!(world.cluster.store[&b"k"[..]].len(), 10);
}

#[test]
fn an_unreachable_cluster_causes_a_rejection() {
    let mut world = World::new(1, 3, Options::default());
    world.network_faults.connect_refused = 100;
    world.submit(0, APPEND);
    world.submit(1, Command::Get { key: b"k" });
    world.await_outcomes(2);
    assert_eq!(world.outcomes[&0], Rejected(Rejection::Unreachable));
    assert_eq!(world.outcomes[&1], Rejected(Rejection::Unreachable));
    assert!(world.now >= Time(0) + Options::default().operation_timeout);
}

#[test]
fn disk_full_is_reported_at_once_with_or_without_a_session() {
    let mut world = World::new(1, 3, Options::default());
    for ticket in [0, 2] {
        world.cluster.faults.disks_full = true;
        world.execute(ticket, APPEND);
        assert_eq!(world.outcomes[&ticket], Rejected(Rejection::DiskFull));
        world.cluster.faults.disks_full = false;
        world.execute(ticket + 1, APPEND);
        assert!(matches!(world.outcomes[&(ticket + 1)], OwnedOutcome::Applied { .. }));
    }
    assert!(world.now < Time(0) + Options::default().operation_timeout, "nobody waited for it");
    assert_eq!(world.cluster.store[&b"k"[..]], b"xx");
}

#[test]
fn an_unanswered_write_is_unknown_and_a_read_is_rejected() {
    let mut world = World::new(1, 3, Options::default());
    world.execute(0, APPEND);
    world.network_faults.blackholed = 100;
    world.submit(1, APPEND);
    world.submit(2, Command::Get { key: b"k" });
    world.await_outcomes(3);
    assert_eq!(world.outcomes[&1], Unknown(Doubt::TimedOut));
    assert!(matches!(world.outcomes[&2], Rejected(_)));
}

#[test]
fn a_group_that_takes_connections_and_never_answers_is_not_called_unreachable() {
    let mut world = World::new(1, 3, Options::default());
    world.cluster.mute.insert(GroupId(1));
    world.submit(0, APPEND);
    world.await_outcomes(1);
    assert_eq!(world.outcomes[&0], Rejected(Rejection::TimedOut));
}

#[test]
fn a_closed_client_leaves_no_session() {
    let mut world = World::new(3, 3, Options::default());
    world.submit_appends(0, 0..100, b"x");
    world.await_outcomes(100);
    assert_eq!(world.cluster.session_count(), 3);
    world.submit(100, Command::Append { key: b"late", value: b"x" });
    world.core.shut_down(world.now);
    world.run_while(|world| !world.core.is_closed());
    assert_eq!(world.outcomes[&100], Rejected(Rejection::Closed));
    assert_eq!(world.cluster.session_count(), 0);
}

/// Asserts that applied appends are stored once, rejected ones never and unknown ones at most once, and that no two
/// share a log position.
fn check_outcomes(world: &World, appends: &BTreeMap<u64, Vec<u8>>) {
    let mut positions = BTreeSet::new();
    for (&ticket, key) in appends {
        let record = format!("<{ticket}>");
        let stored = world.cluster.store.get(key).map_or(&[][..], Vec::as_slice);
        let found = std::str::from_utf8(stored).expect("ascii").matches(&record).count();
        match &world.outcomes[&ticket] {
            OwnedOutcome::Applied { place, .. } => {
                assert_eq!(found, 1, "{record} was acknowledged");
                assert!(positions.insert(*place), "{record} shares its place {place}");
            }
            Rejected(reason) => assert_eq!(found, 0, "{record} was rejected: {reason}"),
            Unknown(_) => assert!(found <= 1, "{record} happened {found} times"),
        }
    }
}

/// Creates a world with short timeouts and random cluster and network faults.
fn chaos_world(groups: u32, seed: u64) -> World {
    let options = Options {
        operation_timeout: Micros::from_millis(1_500),
        request_timeout: Micros::from_millis(200),
        connect_timeout: Micros::from_millis(100),
        frame_commands_max: 8,
        ..Options::default()
    };
    let mut world = World::new(groups, seed, options);
    world.cluster.faults = Faults {
        disks_full: false,
        refused: 5,
        doubtful: 5,
        leader_changes: 4,
        members_change: 2,
        sessions_end: 1,
        slots_move: 4,
        owner_unsaid: 20,
        replies_full: 3,
        replies_left_out: 0,
    };
    world.network_faults = NetFaults {
        request_lost: 4,
        reply_lost: 4,
        blackholed: 1,
        connect_refused: 10,
        replies_until_loss: 0,
    };
    world
}

/// Runs appends under random faults. Each node leads one group, or for even seeds several on two cores.
fn run_chaos(seed: u64) -> World {
    let many_groups = seed.is_multiple_of(2);
    let mut world = chaos_world(if many_groups { 12 } else { 3 }, seed);
    world.cluster.smp = if many_groups { 2 } else { 1 };
    let mut appends = BTreeMap::new();
    for round in 0..20_u64 {
        for number in 0..20 {
            let ticket = round * 100 + number;
            let key = key(world.random.u64(0..8));
            let record = format!("<{ticket}>");
            world.submit(ticket, Command::Append { key: &key, value: record.as_bytes() });
            appends.insert(ticket, key);
        }
        world.submit(round * 100 + 50, Command::Get { key: &key(round % 8) });
        // Wait for only some outcomes, so that commands of several rounds are outstanding together.
        world.await_outcomes(world.outcomes.len() as u64 + 10);
    }
    world.await_outcomes(20 * 21);
    world.deliver_to_servers();
    check_outcomes(&world, &appends);
    for round in 0..20 {
        let read = &world.outcomes[&(round * 100 + 50)];
        assert!(!matches!(read, Unknown(_)), "a read has no doubt: {read:?}");
    }
    world
}

#[test]
fn outcomes_are_correct_under_random_faults() {
    let (mut applied, mut unknown, mut repetitions) = (0, 0, 0);
    for seed in 0..200 {
        let world = run_chaos(seed);
        for outcome in world.outcomes.values() {
            applied += usize::from(matches!(outcome, OwnedOutcome::Applied { .. }));
            unknown += usize::from(matches!(outcome, Unknown(_)));
        }
        repetitions += world.cluster.repetitions;
    }
    assert!(applied > 200 * 20 * 21 / 2, "most commands happen: {applied}");
    assert!(unknown > 0, "some outcomes are unknown");
    assert!(repetitions > 1_000, "results are given again: {repetitions}");
}

#[test]
fn equal_seeds_give_equal_runs() {
    let summary = |world: World| (world.now, world.core.counters(), world.outcomes);
    assert_eq!(summary(run_chaos(77)), summary(run_chaos(77)));
}
