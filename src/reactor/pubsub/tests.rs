//! Tests the brokers of three simulated nodes with 1, 2 and 3 cores. Each core has one subscriber.

use std::collections::BTreeMap;

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{CoreId, Micros, NodeId, PeerCore, Time};
use sunstar_wire::pubsub::{KeyspaceEventsConfig, Kind, Packet, PubSubReply, Request};

use super::broker::{Broker, Endpoint, NodeStatus};
use super::stream::{ACK_TIMEOUT, QUEUED_BYTES_MAX, REMOTE_WINDOW_BYTES, UNREACHABLE_QUEUE_TTL};

const TIME_STEP: Micros = Micros::from_millis(10);
const SHORT_WAIT: Micros = Micros::from_millis(200);

#[derive(Default)]
struct Network {
    now: Time,
    brokers: BTreeMap<PeerCore, Broker>,
    /// The packets in transit, each with its delivery time, receiver and sender.
    packets: Vec<(Time, PeerCore, Endpoint, Packet)>,
    /// The channels of the messages that each gateway got, and `lost` for each loss.
    received: BTreeMap<PeerCore, Vec<String>>,
    /// The concatenated pieces of long messages that each gateway received.
    received_pieces: BTreeMap<PeerCore, Vec<u8>>,
    receiver_counts: Vec<u32>,
    /// If set, packets to node 3 are dropped, and the failure detector reports this status for it.
    partitioned_node_status: Option<NodeStatus>,
    /// Loses, repeats and delays packets between nodes.
    faults: Option<fastrand::Rng>,
}

fn peer(node: u16, core: u16) -> PeerCore {
    PeerCore { node: NodeId(node.into()), core: CoreId(core) }
}

impl Network {
    fn new() -> Self {
        let mut network = Self::default();
        (1..=3).for_each(|node| network.start(node));
        network
    }

    fn start(&mut self, node: u16) {
        for core in 0..node {
            self.brokers.insert(peer(node, core), Broker::new(CoreId(core), node, self.now.0));
        }
        self.reconnect(node);
    }

    fn reconnect(&mut self, node: u16) {
        self.partitioned_node_status = None;
        let node = NodeId(node.into());
        for (_, broker) in self.brokers.iter_mut().filter(|(own, _)| own.node != node) {
            broker.handle_node_up(self.now, node);
        }
    }

    fn submit(&mut self, from: PeerCore, ticket: Option<u64>, request: Request<'_>) {
        let others = (1..=3).map(NodeId).filter(|&node| node != from.node);
        self.brokers.get_mut(&from).unwrap().submit(self.now, ticket, others, request.into());
    }

    fn publish(&mut self, from: PeerCore, channel: &str) {
        self.submit(from, Some(0), Request::Publish(Kind::Channel, channel.as_bytes(), b""));
    }

    fn run_for(&mut self, span: Micros) {
        for _ in 0..span.0 / TIME_STEP.0 {
            self.now = self.now + TIME_STEP;
            let (now, mut sent) = (self.now, Vec::new());
            for (_, to, from, packet) in self.packets.extract_if(.., |it| it.0 <= now) {
                self.brokers.get_mut(&to).unwrap().receive(now, from, packet);
            }
            for (&own, broker) in &mut self.brokers {
                if broker.deadline().is_some_and(|due| due <= now) {
                    broker.flush(now, |node| {
                        self.partitioned_node_status
                            .filter(|_| node.0 == 3)
                            .unwrap_or(NodeStatus::Up)
                    });
                    sent.extend(
                        broker.outgoing_packets.drain(..).map(|(to, packet)| (own, to, packet)),
                    );
                    let results = broker.results_for_gateway.drain(..);
                    self.receiver_counts.extend(results.map(|it| it.1[0].subscribers));
                }
            }
            for (from, to, packet) in sent {
                self.send(from, to, packet);
            }
        }
    }

    fn send(&mut self, from: PeerCore, to: Endpoint, packet: Packet) {
        match to {
            Endpoint::Gateway => {
                let Packet::Batch(id, batch) = packet else { panic!("{packet:?}") };
                let received = self.received.entry(from).or_default();
                let pieces = self.received_pieces.entry(from).or_default();
                let answers = batch.requests().map(|request| {
                    match request {
                        Request::Publish(_, channel, _)
                        | Request::BeginLongMessage(_, _, channel, _) => {
                            received.push(channel.escape_ascii().to_string());
                        }
                        Request::Piece(_, _, bytes) => pieces.extend_from_slice(bytes),
                        Request::MessagesLost(_) => received.push("lost".to_owned()),
                        _ => {}
                    }
                    let counts = match request {
                        // Node 2 reports no subscriber for messages that arrive in pieces.
                        Request::BeginLongMessage(..) | Request::Piece(..) => from.node.0 != 2,
                        _ => matches!(request, Request::Publish(..)),
                    };
                    PubSubReply { subscribers: counts.into(), ..PubSubReply::default() }
                });
                self.packets.push((self.now, from, to, Packet::Ack(id, answers.collect())));
            }
            Endpoint::LocalCore(core) => {
                let to = PeerCore { core, ..from };
                self.packets.push((self.now, to, Endpoint::LocalCore(from.core), packet));
            }
            Endpoint::Peer(to) if to.node.0 == 3 && self.partitioned_node_status.is_some() => {}
            Endpoint::Peer(to) => {
                assert!(
                    (packet.encode().len() as u64)
                        < REMOTE_WINDOW_BYTES.start() + REMOTE_WINDOW_BYTES.end()
                );
                let smp = u16::try_from(to.node.0).unwrap();
                for _ in 0..self.faults.as_mut().map_or(1, |random| random.u8(0..=3)) {
                    let delay =
                        Micros(self.faults.as_mut().map_or(0, |random| random.u64(..SHORT_WAIT.0)));
                    let to = peer(smp, to.core.0 % smp);
                    self.packets.push((self.now + delay, to, Endpoint::Peer(from), packet.clone()));
                }
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.brokers.values().all(|broker| broker.deadline().is_none())
    }
}

#[test]
fn messages_arrive_once_and_in_order_over_bad_links() {
    for seed in 0..5 {
        let mut network =
            Network { faults: Some(fastrand::Rng::with_seed(seed)), ..Network::new() };
        let cores: Vec<_> = network.brokers.keys().copied().collect();
        for number in 0..50 {
            for &core in &cores {
                network.publish(core, &format!("{core} {number}"));
            }
            network.run_for(Micros(3 * TIME_STEP.0));
        }
        network.run_for(UNREACHABLE_QUEUE_TTL);
        for (to, from) in cores.iter().flat_map(|to| cores.iter().map(move |from| (to, from))) {
            let prefix = format!("{from} ");
            let numbers = network.received[to].iter().filter_map(|it| it.strip_prefix(&prefix));
            let numbers = numbers.map(|it| it.parse::<u8>().unwrap());
            assert!(numbers.eq(0..50), "seed {seed}: {from} to {to}");
        }
        assert!(network.receiver_counts.len() == 300 && network.is_idle(), "seed {seed}");
    }
}

#[test]
fn a_short_outage_loses_nothing_and_a_long_one_is_reported() {
    for (outage, first) in [(ACK_TIMEOUT, "a"), (UNREACHABLE_QUEUE_TTL, "lost")] {
        let mut network =
            Network { partitioned_node_status: Some(NodeStatus::Down), ..Network::new() };
        network.publish(peer(2, 1), "a");
        network.run_for(SHORT_WAIT);
        assert_eq!(network.receiver_counts, [3]);
        network.run_for(outage);
        assert_eq!(network.is_idle(), outage == UNREACHABLE_QUEUE_TTL);
        network.reconnect(3);
        network.publish(peer(2, 1), "b");
        network.run_for(SHORT_WAIT);
        assert_eq!(network.receiver_counts, [3, 6]);
        assert_eq!(network.received[&peer(3, 2)], [first, "b"]);
        assert_eq!(network.received[&peer(1, 0)], ["a", "b"]);
    }
}

#[test]
fn a_silent_node_delays_publishers_only_once() {
    let mut network = Network { partitioned_node_status: Some(NodeStatus::Up), ..Network::new() };
    network.publish(peer(1, 0), "a");
    network.run_for(ACK_TIMEOUT);
    assert_eq!(network.receiver_counts, [0; 0]);
    network.run_for(SHORT_WAIT);
    network.run_for(UNREACHABLE_QUEUE_TTL);
    network.publish(peer(1, 0), "b");
    network.run_for(SHORT_WAIT);
    assert_eq!(network.receiver_counts, [3, 3]);
    network.partitioned_node_status = None;
    network.run_for(ACK_TIMEOUT);
    assert_eq!(network.received[&peer(3, 0)], ["lost", "b"]);
}

#[test]
fn a_flood_that_nobody_waits_for_is_bounded() {
    let (mut network, message) = (Network::new(), vec![0; QUEUED_BYTES_MAX / 256]);
    for _ in 0..300 {
        network.submit(peer(1, 0), None, Request::Publish(Kind::Channel, b"a", &message));
    }
    network.run_for(UNREACHABLE_QUEUE_TTL);
    assert_eq!(network.received.len(), 6);
    assert!(network.received.values().all(|heard| heard[0] == "lost" && heard.len() == 256));
}

#[test]
fn a_restarted_node_relearns_the_setting_and_can_publish() {
    let mut network = Network::new();
    let setting = KeyspaceEventsConfig { set_at: 1, classes: 2, to_all_nodes: true };
    network.submit(peer(3, 2), None, Request::Configure(setting));
    network.run_for(SHORT_WAIT);
    network.start(3);
    network.publish(peer(3, 2), "a");
    network.run_for(SHORT_WAIT);
    assert_eq!(network.receiver_counts, [6]);
    assert!(network.brokers.values().all(|broker| broker.events_config == setting));
}

fn long_message() -> Vec<u8> {
    (0..=250).cycle().take(2 * VALUE_MAX + 1).collect()
}

#[test]
fn a_long_message_of_a_script_stays_in_order_and_is_sent_only_to_subscribers() {
    for seed in 0..3 {
        let faults = (seed > 0).then(|| fastrand::Rng::with_seed(seed));
        let mut network = Network { faults, ..Network::new() };
        let message = long_message();
        network.publish(peer(1, 0), "before");
        network.submit(peer(1, 0), None, Request::Publish(Kind::Channel, b"long", &message));
        network.publish(peer(1, 0), "after");
        network.run_for(UNREACHABLE_QUEUE_TTL);
        // Publishers may stop waiting for a node behind a bad link.
        assert!(seed > 0 || network.receiver_counts == [6, 6], "{:?}", network.receiver_counts);
        assert!(network.is_idle() && network.received.len() == 6, "seed {seed}");
        for (core, received) in &network.received {
            assert_eq!(received, &["before", "long", "after"], "seed {seed}");
            let expected = if core.node.0 == 2 { &[][..] } else { &message };
            assert!(network.received_pieces[core] == expected, "seed {seed}: {core}");
        }
    }
}

#[test]
fn short_messages_pass_the_long_ones_of_clients_up_to_that_of_a_script() {
    let (mut network, message) = (Network::new(), long_message());
    for (ticket, channel) in [(Some(0), "first"), (Some(0), "second"), (None, "script")] {
        let long = Request::Publish(Kind::Channel, channel.as_bytes(), &message);
        network.submit(peer(1, 0), ticket, long);
        network.publish(peer(1, 0), &format!("after-{channel}"));
    }
    network.run_for(UNREACHABLE_QUEUE_TTL);
    assert_eq!(network.receiver_counts, [6, 6, 4, 4, 6]);
    // Node 2 gets no pieces, so nothing has to pass them there.
    for (core, received) in network.received.iter().filter(|(core, _)| core.node.0 != 2) {
        let expected = "first after-first after-second second script after-script";
        assert_eq!(received.join(" "), expected, "{core}");
        assert!(network.received_pieces[core] == message.repeat(3), "{core}");
    }
}

#[test]
fn a_long_message_goes_on_after_a_short_outage_and_is_reported_lost_after_a_long_one() {
    // The limit counts from the last acknowledgement, which may arrive after the outage has begun.
    let long_outage = Micros(UNREACHABLE_QUEUE_TTL.0 + SHORT_WAIT.0);
    for (outage, is_lost) in [(ACK_TIMEOUT, false), (long_outage, true)] {
        let (mut network, message) = (Network::new(), long_message());
        network.submit(peer(1, 0), Some(0), Request::Publish(Kind::Channel, b"long", &message));
        network.run_for(Micros(SHORT_WAIT.0 * 3 / 4));
        let partial_len = network.received_pieces[&peer(3, 1)].len();
        assert!((1..message.len() / 2).contains(&partial_len), "{partial_len}");
        network.partitioned_node_status = Some(NodeStatus::Down);
        network.run_for(outage);
        network.reconnect(3);
        network.submit(peer(1, 0), Some(0), Request::Publish(Kind::Channel, b"next", &message));
        network.run_for(UNREACHABLE_QUEUE_TTL);
        let (received, pieces) =
            (network.received[&peer(3, 1)].join(" "), &network.received_pieces[&peer(3, 1)]);
        assert_eq!(received, if is_lost { "long lost next" } else { "long next" });
        assert!(pieces.ends_with(&message) && is_lost != (*pieces == message.repeat(2)));
        assert_eq!(network.receiver_counts, [1, 4]);
    }
}

#[test]
fn a_long_message_outlasts_a_short_outage_however_long_it_has_travelled() {
    let (mut network, message) = (Network::new(), long_message().repeat(6));
    network.submit(peer(1, 0), Some(0), Request::Publish(Kind::Channel, b"long", &message));
    for _ in 0..3 {
        network.run_for(Micros(SHORT_WAIT.0 / 2));
        let arrived = network.received_pieces.get(&peer(3, 1)).map_or(0, Vec::len);
        assert!(arrived < message.len());
        network.partitioned_node_status = Some(NodeStatus::Down);
        network.run_for(Micros(UNREACHABLE_QUEUE_TTL.0 / 2));
        network.reconnect(3);
    }
    network.run_for(UNREACHABLE_QUEUE_TTL);
    assert_eq!(network.received[&peer(3, 1)], ["long"]);
    assert!(network.received_pieces[&peer(3, 1)] == message);
}

#[test]
fn a_long_message_that_nobody_waits_for_is_not_dropped_for_its_size() {
    let (mut network, message) = (Network::new(), vec![0; QUEUED_BYTES_MAX + 1]);
    network.submit(peer(1, 0), None, Request::Publish(Kind::Channel, b"long", &message));
    network.run_for(SHORT_WAIT);
    assert!(network.received.values().all(|heard| heard == &["long"]));
}

#[test]
fn a_message_skips_the_cores_that_do_not_listen() {
    let mut network = Network::new();
    for (core, is_listening) in [(1, false), (2, false), (2, true)] {
        let batch = Request::SetListening(CoreId(core), is_listening).into();
        let broker = network.brokers.get_mut(&peer(3, core)).unwrap();
        broker.submit(Time(0), None, std::iter::empty(), batch);
    }
    network.run_for(SHORT_WAIT);
    for from in [peer(1, 0), peer(3, 0)] {
        network.received.clear();
        for request in [
            Request::Publish(Kind::Channel, b"a", b""),
            Request::Publish(Kind::Channel, b"b", b""),
            Request::Publish(Kind::Shard, b"c", b""),
            Request::MessagesLost(TIME_STEP),
        ] {
            network.submit(from, Some(0), request);
            network.run_for(SHORT_WAIT);
        }
        assert_eq!(network.received[&peer(3, 1)], ["lost"]);
        assert_eq!(network.received[&peer(3, 2)], ["a", "b", "c", "lost"]);
    }
    assert_eq!(network.receiver_counts, [5, 5, 5, 0].repeat(2));
}
