//! Tests of requests and replies, with a gateway that is connected to an in-memory fake cluster.

mod access;
mod client_caching;
mod clients;
mod cores;
mod crowds;
mod deadlines;
mod extremes;
mod fast_path;
mod flow;
mod health;
mod limits;
mod listeners;
mod patterns;
mod pipelines;
mod pubsub;
mod sentinel;
mod server;
mod sizes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;

use sunstar_base::{ClusterId, ConnectionId, GroupId, Micros, NodeId, Slot, Time};
use sunstar_client::core::Action;
use sunstar_fake_cluster::cluster::{FakeCluster, Faults};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_pool::{MemoryCharge, MemorySpools, Part, SpoolId};

use super::{
    Gateway, Message, NodeStats, NodeView, Output, READ_AHEAD_MAX, Settings, TopologyView,
};

const MIB: usize = 1 << 20;

/// A gateway on node 1 of three, with three groups.
struct Harness {
    gateway: Gateway,
    cluster: FakeCluster,
    now: Time,
    /// The bytes sent to each client that the test has not read yet.
    untaken_replies: BTreeMap<ConnectionId, Vec<u8>>,
    closed: Vec<ConnectionId>,
    paused_connections: Vec<ConnectionId>,
    /// The number of unread bytes of each client that has stopped reading.
    unread_bytes: BTreeMap<ConnectionId, usize>,
    /// The pool's charge for those bytes, in tests that count them as the server's sockets do.
    socket_charge: MemoryCharge,
    spools: MemorySpools,
    /// Messages for the gateways of other cores.
    core_messages: Vec<(u16, Message)>,
    /// Whether frames to the cluster are held back.
    is_partitioned: bool,
    undelivered_frames: Vec<(ConnectionId, Vec<u8>)>,
}

fn test_view(leader: impl Fn(u32) -> Option<u64>) -> TopologyView {
    let info = |id| NodeInfo {
        id: NodeId(id),
        client_address: format!("node-{id}"),
        peer_address: format!("peer-{id}"),
    };
    let map = ShardMap::initial((1..=3).map(info).collect(), 3).expect("three nodes");
    let node = |id: u64| {
        let resp_address = Some(format!("h{id}:637{id}"));
        let plain_address = resp_address.clone();
        NodeView { plain_address, resp_address, is_up: true, ..NodeView::default() }
    };
    TopologyView {
        cluster: ClusterId(7),
        node: NodeId(1),
        port_core: sunstar_base::CoreId(0),
        leaders: (1..=3).filter_map(|id| Some((GroupId(id), NodeId(leader(id)?)))).collect(),
        map: Rc::new(map),
        nodes: (1..=3).map(|id| (NodeId(id), node(id))).collect(),
        stats: NodeStats::default(),
    }
}

/// Returns a view in which node `n` leads group `n`.
fn view_with_a_leader_per_node() -> TopologyView {
    test_view(|group| Some(group.into()))
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn encode(words: &[&str]) -> String {
    format!("*{}\r\n", words.len()) + &words.iter().copied().map(bulk).collect::<String>()
}

impl Harness {
    fn new(faults: Faults) -> Self {
        Self::for_core(0, 1, faults)
    }

    fn for_core(core: u16, core_count: u16, faults: Faults) -> Self {
        let addresses = ["127.0.0.1:5000", "0.0.0.0:6380"];
        let settings = Settings {
            core,
            core_count,
            admin_port: 0,
            native_address: "node-1".to_owned(),
            listeners: addresses.map(|address| address.parse().expect("valid")).to_vec(),
            proxies_commands: false,
            command_timeout: Micros::from_secs(5),
            seed: 1,
            started_at: Time(0),
            wall_clock_offset_us: 1_000_000,
            memory_max: 1 << 30,
            process_id: 42,
            run_id: "0".repeat(40),
            directory: "/data".to_owned(),
            keepalive_seconds: 300,
            secure_random: |bytes| bytes.fill(0xa5),
        };
        let mut cluster = FakeCluster::new(3, 3, 5);
        cluster.faults = faults;
        Self {
            // The view claims that this node leads every group, so that no command is redirected.
            gateway: Gateway::new(settings, test_view(|_| Some(1))),
            cluster,
            now: Time(0),
            untaken_replies: BTreeMap::new(),
            closed: Vec::new(),
            paused_connections: Vec::new(),
            unread_bytes: BTreeMap::new(),
            socket_charge: MemoryCharge::default(),
            spools: MemorySpools::default(),
            core_messages: Vec::new(),
            is_partitioned: false,
            undelivered_frames: Vec::new(),
        }
    }

    /// Returns a gateway on a cluster without faults, and one connected client.
    fn with_client() -> (Self, ConnectionId) {
        let (env, [client]) = Self::with_clients();
        (env, client)
    }

    fn with_clients<const N: usize>() -> (Self, [ConnectionId; N]) {
        let mut env = Self::new(Faults::default());
        let clients = std::array::from_fn(|index| env.connect(index as u64 + 1));
        (env, clients)
    }

    fn connect(&mut self, client: u64) -> ConnectionId {
        let connection = ConnectionId(client);
        let address: SocketAddr = "127.0.0.1:5000".parse().expect("an address");
        self.gateway.on_connect(connection, (address, address), 0, self.now);
        connection
    }

    /// Opens a plain listener beside those for cluster clients, and connects to it.
    fn connect_plain(&mut self, client: u64) -> ConnectionId {
        let connection = ConnectionId(client);
        let address: SocketAddr = "127.0.0.1:5001".parse().expect("an address");
        self.gateway.add_plain_listener(address);
        self.gateway.on_connect(connection, (address, address), 0, self.now);
        connection
    }

    /// Sends `text` as a client, runs until idle, and returns the replies.
    fn send(&mut self, client: ConnectionId, text: &str) -> String {
        self.gateway.on_input(client, text.as_bytes(), self.now);
        self.run_until_idle();
        self.take_replies(client)
    }

    #[track_caller]
    fn assert_reply_prefix(&mut self, client: ConnectionId, text: &str, prefix: &str) {
        let reply = self.send(client, text);
        assert!(reply.starts_with(prefix), "{text:.99}: {reply:.999}");
    }

    #[track_caller]
    fn check_contains(&mut self, client: ConnectionId, text: &str, part: &str) {
        let reply = self.send(client, text);
        assert!(reply.contains(part), "{text:.99}: {reply}");
    }

    /// Sends `command` with the arguments of each case, and checks the exact reply, given without its last CRLF.
    #[track_caller]
    fn check_subcommands(&mut self, client: ConnectionId, command: &str, cases: &[(&str, &str)]) {
        for (args, expected) in cases {
            let reply = self.send(client, &format!("{command} {args}\r\n"));
            assert_eq!(reply, format!("{expected}\r\n"), "{args}");
        }
    }

    fn tick_after(&mut self, span: Micros) {
        self.now = self.now + span;
        self.gateway.tick(self.now);
    }

    fn take_replies(&mut self, client: ConnectionId) -> String {
        let bytes = self.untaken_replies.remove(&client).unwrap_or_default();
        String::from_utf8(bytes).expect("text")
    }

    /// Lets time pass until nothing is in flight.
    fn run_until_idle(&mut self) {
        for _ in 0..2_000 {
            self.drain_outputs();
            if !self.gateway.is_busy() || self.is_partitioned {
                return;
            }
            self.tick_after(Micros::from_millis(10));
        }
        panic!("something is under way for ever");
    }

    fn drain_outputs(&mut self) {
        while let Some(output) = self.gateway.poll() {
            match output {
                Output::EmbeddedClientIo(Action::Connect { connection, address }) => {
                    self.cluster.connect(connection, &address);
                    self.gateway.on_native_connect(connection, self.now);
                }
                Output::EmbeddedClientIo(Action::Send { connection }) => {
                    let bytes = self.gateway.native_bytes_to_send(connection).to_vec();
                    self.gateway.on_native_bytes_sent(connection, bytes.len());
                    if self.is_partitioned {
                        self.undelivered_frames.push((connection, bytes));
                        continue;
                    }
                    self.deliver(connection, &bytes);
                }
                Output::EmbeddedClientIo(Action::Close { connection }) => {
                    self.cluster.disconnect(connection);
                }
                Output::Send { connection, bytes } => {
                    if let Some(unread) = self.unread_bytes.get_mut(&connection) {
                        *unread += bytes.len();
                        self.gateway.set_unsent_bytes(connection, *unread, self.now);
                        self.socket_charge.set(self.unread_bytes.values().sum());
                    }
                    self.untaken_replies.entry(connection).or_default().extend(&bytes);
                    self.gateway.recycle_buffer(bytes);
                }
                Output::SendAndReportWritten { .. } => {
                    unreachable!("this cluster has no collections")
                }
                Output::Spool(task) => {
                    let SpoolId::Input(client) = task.spool() else { unreachable!("{task:?}") };
                    if let Some(result) = self.spools.run_task(task, false) {
                        self.gateway.on_spool_done(client, &result, self.now);
                    }
                }
                Output::PauseReading { connection } => self.paused_connections.push(connection),
                Output::ResumeReading { connection } => {
                    self.paused_connections.retain(|&it| it != connection);
                }
                Output::Close { connection } | Output::Disconnect { connection, .. } => {
                    self.closed.push(connection);
                    self.gateway.on_close(connection);
                    if self.socket_charge.bytes() > 0 {
                        self.unread_bytes.remove(&connection);
                        self.socket_charge.set(self.unread_bytes.values().sum());
                    }
                }
                Output::EditUsers { request_id, request } => {
                    let answer = self.edit_users(&request.1);
                    self.gateway.on_users_edited(request_id, answer, self.now);
                }
                Output::PubSub(message) => self.run_fake_broker(message),
                Output::ExportRdb { request_id, .. } => {
                    let error = "there is no disk".to_owned();
                    self.gateway.on_rdb_exported(request_id, Err(error), self.now);
                }
                Output::PauseKeyRemoval { .. }
                | Output::ReportKeyChanges { .. }
                | Output::PurgeMemory => {}
                Output::ToCore { core, message } => self.core_messages.push((core, message)),
            }
        }
    }

    fn deliver(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let replies = self.cluster.receive(connection, bytes);
        self.gateway.on_native_input(connection, &replies, self.now);
    }

    fn heal_partition(&mut self) {
        self.is_partitioned = false;
        for (connection, bytes) in std::mem::take(&mut self.undelivered_frames) {
            self.deliver(connection, &bytes);
        }
        self.run_until_idle();
    }
}

#[test]
fn mixed_commands_are_answered_in_order() {
    let (mut env, client) = Harness::with_client();
    let input = "PING\r\nSET k 41\r\nINCR k\r\nECHO hi\r\nGET k\r\nAPPEND k x\r\nINCR k\r\nGET none\r\nDEL k\r\nUNLINK k\r\nDECRBY n 5\r\nINCRBY n x\r\nGET\r\n";
    let expected = "+PONG\r\n+OK\r\n:42\r\n$2\r\nhi\r\n$2\r\n42\r\n:3\r\n-ERR value is not an integer or out of range\r\n$-1\r\n:1\r\n:0\r\n:-5\r\n-ERR value is not an integer or out of range\r\n-ERR wrong number of arguments for 'get' command\r\n";
    assert_eq!(env.send(client, input), expected);
    // Send the same commands one byte at a time.
    let pieces: String = (0..input.len()).map(|at| env.send(client, &input[at..=at])).collect();
    assert_eq!(pieces, expected.replace(":-5", ":-10"));
}

#[test]
fn reads_and_writes_wait_for_each_other_only_within_a_slot() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "SET a 1\r\nSET b 2\r\nGET a\r\n"), "+OK\r\n+OK\r\n$1\r\n1\r\n");
    env.is_partitioned = true;
    let input = "SET a 3\r\nGET b\r\nSET c 4\r\nGET d\r\nGET a\r\nSET b 5\r\n";
    assert_eq!(env.send(client, input), "");
    let in_flight = env.gateway.cx.calls.pending_by_ticket.iter().flatten().count();
    assert_eq!(in_flight, 5, "all but the write of what is being read");
    env.heal_partition();
    assert_eq!(env.take_replies(client), "+OK\r\n$1\r\n2\r\n+OK\r\n$-1\r\n$1\r\n3\r\n+OK\r\n");
}

#[test]
fn commands_wait_for_those_in_flight_and_reads_see_writes() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "GET k\r\n"), "$-1\r\n");
    env.is_partitioned = true;
    let input = "SET k 1\r\nSET k 2\r\nGET k\r\nSET k 3\r\nHELLO 3\r\nGET none\r\n";
    assert_eq!(env.send(client, input), "");
    assert_eq!(env.undelivered_frames.len(), 1, "the writes that come together, and nothing else");
    env.heal_partition();
    let replies = env.take_replies(client);
    assert!(replies.starts_with("+OK\r\n+OK\r\n$1\r\n2\r\n+OK\r\n%7\r\n"), "{replies}");
    assert!(replies.ends_with("_\r\n"), "the last in RESP3: {replies}");
}

#[test]
fn a_slot_led_by_another_node_is_redirected() {
    let (mut env, client) = Harness::with_client();
    let slot = Slot::of_key(b"foo").number();
    assert_eq!(env.send(client, "SET foo 1\r\n"), "+OK\r\n");
    env.gateway.update_topology(view_with_a_leader_per_node());
    let moved = format!("-MOVED {slot} h3:6373\r\n");
    assert_eq!(env.send(client, "SET foo 2\r\nGET foo\r\n"), moved.repeat(2));
    assert_eq!(env.cluster.store.get(&b"foo"[..]), Some(&b"1".to_vec()));
    // If no leader is known, the command is not redirected but forwarded once the leader is found.
    env.gateway.update_topology(test_view(|_| None));
    assert_eq!(env.send(client, "SET foo 3\r\n"), "+OK\r\n");
    // After `READONLY`, a node serves reads itself even if it does not lead the key's group.
    env.gateway.update_topology(view_with_a_leader_per_node());
    let replies = env.send(client, "READONLY\r\nGET foo\r\nSET foo 4\r\n");
    assert_eq!(replies, format!("+OK\r\n$1\r\n3\r\n{moved}"));
    assert_eq!(
        env.send(client, "NOSUCH foo\r\nDEL foo bar\r\n"),
        "-ERR unknown command 'NOSUCH', with args beginning with: 'foo' \r\n-CROSSSLOT Keys in \
         request don't hash to the same slot\r\n"
    );
}

/// Client libraries resend only the commands that got `MOVED`, so a partial redirect would reorder a pipeline.
#[test]
fn pipelined_commands_are_redirected_together() {
    let (mut env, client) = Harness::with_client();
    env.gateway.update_topology(view_with_a_leader_per_node());
    assert_eq!(env.send(client, "SET hello 1\r\n"), "+OK\r\n", "it is led here");
    env.is_partitioned = true;
    let moved = format!("-MOVED {} h3:6373\r\n", Slot::of_key(b"foo"));
    assert_eq!(env.send(client, "SET foo 1\r\nGET hello\r\nINCR hello\r\nGET foo\r\n"), moved);
    // The group loses its leader while the rest of the pipeline waits.
    env.gateway.update_topology(test_view(|group| (group != 3).then_some(u64::from(group))));
    env.heal_partition();
    assert_eq!(env.take_replies(client), format!("$1\r\n1\r\n:2\r\n{moved}"));
    assert_eq!(env.send(client, "GET foo\r\n"), "$-1\r\n", "nobody else is known to lead");
}

/// Every increment is acknowledged once, whatever happens to frames and replies.
#[test]
fn a_command_happens_once_although_replies_are_lost() {
    let faults = Faults { refused: 10, leader_changes: 5, replies_full: 20, ..Faults::default() };
    let mut env = Harness::new(faults);
    let clients = [1, 2, 3].map(|client| env.connect(client));
    let mut counts = [0_u64; 3];
    for round in 0..200 {
        for (client, count) in clients.iter().zip(&mut counts) {
            let text = format!("INCR {{a}}{}\r\n", client.0).repeat(1 + round % 3);
            env.gateway.on_input(*client, text.as_bytes(), env.now);
            *count += 1 + round as u64 % 3;
        }
        env.run_until_idle();
    }
    for (client, count) in clients.iter().zip(counts) {
        let replies = env.take_replies(*client);
        let expected: Vec<String> = (1..=count).map(|number| format!(":{number}")).collect();
        assert_eq!(replies.trim_end(), expected.join("\r\n"), "client {}", client.0);
    }
}

#[test]
fn an_unknown_outcome_is_reported_and_the_connection_stays_open() {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "SET k 1\r\n"), "+OK\r\n");
    env.is_partitioned = true;
    env.gateway.on_input(client, b"INCR k\r\nGET k\r\n", env.now);
    for _ in 0..1_000 {
        env.drain_outputs();
        env.tick_after(Micros::from_millis(10));
    }
    env.drain_outputs();
    let replies = env.take_replies(client);
    assert!(replies.starts_with("-UNCERTAIN outcome unknown\r\n-CLUSTERDOWN "), "{replies}");
    assert_eq!(env.closed, []);
}

#[test]
fn a_protocol_error_is_reported_and_closes_the_connection() {
    let (mut env, client) = Harness::with_client();
    let replies = env.send(client, "SET k 1\r\n*1\r\n:5\r\nPING\r\n");
    assert_eq!(replies, "+OK\r\n-ERR Protocol error: expected '$', got ':'\r\n");
    assert_eq!(env.closed, [client]);
    let client = env.connect(2);
    assert_eq!(env.send(client, "QUIT\r\nPING\r\n"), "+OK\r\n");
    assert_eq!(env.closed.len(), 2);
}

#[test]
fn a_connection_with_too_much_input_is_paused_and_resumed() {
    let (mut env, client) = Harness::with_client();
    env.send(client, "GET k\r\n");
    env.is_partitioned = true;
    let many = "SET k 1\r\n".repeat(20_000);
    assert!(many.len() > READ_AHEAD_MAX * 2);
    assert_eq!(env.send(client, &many), "");
    assert_eq!(env.paused_connections, [client]);
    env.heal_partition();
    assert_eq!(env.take_replies(client), "+OK\r\n".repeat(20_000));
    assert_eq!(env.paused_connections, []);
}

#[test]
fn client_reply_skip_and_off_suppress_replies() {
    let (mut env, client) = Harness::with_client();
    let input = "CLIENT REPLY SKIP\r\nSET k 1\r\nGET k\r\nCLIENT REPLY OFF\r\nSET k 2\r\nPING\r\nCLIENT REPLY ON\r\nGET k\r\n";
    assert_eq!(env.send(client, input), "$1\r\n1\r\n+OK\r\n$1\r\n2\r\n");
}

/// Client libraries treat a node as a replica if it is listed as both master and replica.
#[test]
fn a_node_that_leads_a_group_is_never_listed_as_a_replica() {
    let (mut env, client) = Harness::with_client();
    let members = |env: &mut Harness| env.send(client, "CLUSTER SLOTS\r\n").matches("\nh").count();
    assert_eq!(members(&mut env), 7, "node 1 leads all three groups, the others none");
    env.gateway.update_topology(view_with_a_leader_per_node());
    assert_eq!(members(&mut env), 3, "each leads one");
}

#[test]
fn a_replica_that_is_down_is_left_out_of_the_slots() {
    let (mut env, client) = Harness::with_client();
    let mut view = test_view(|_| Some(1));
    for (is_up, is_listed) in [(true, true), (false, false)] {
        view.nodes.get_mut(&NodeId(3)).expect("one of three").is_up = is_up;
        env.gateway.update_topology(view.clone());
        assert_eq!(env.send(client, "CLUSTER SLOTS\r\n").contains("\nh3"), is_listed);
    }
}

/// If `CLUSTER SLOTS` listed node 2 as a replica, redis-py would still treat it as one after a `MOVED` to it, and
/// `scan_iter` would miss the second group's keys.
#[test]
fn a_preferred_leader_is_not_listed_as_a_replica() {
    let (mut env, client) = Harness::with_client();
    env.gateway.update_topology(test_view(|group| Some(u64::from(group.min(2)))));
    let replies = env.send(client, "CLUSTER SLOTS\r\n");
    let hosts: Vec<_> = replies.lines().filter(|line| line.starts_with('h')).collect();
    assert_eq!(hosts, ["h1", "h3", "h2", "h2"]);
}

/// Client libraries assume that a slot map is complete.
#[test]
fn an_incomplete_slot_map_is_not_reported() {
    let (mut env, client) = Harness::with_client();
    let mut view = view_with_a_leader_per_node();
    view.nodes.get_mut(&NodeId(2)).expect("one of three").resp_address = None;
    env.gateway.update_topology(view.clone());
    assert!(env.send(client, "CLUSTER SLOTS\r\n").starts_with("*3\r\n"), "another stands in");
    view.nodes.get_mut(&NodeId(2)).expect("one of three").is_up = false;
    env.gateway.update_topology(view);
    for input in ["CLUSTER SLOTS\r\n", "CLUSTER SHARDS\r\n"] {
        assert!(env.send(client, input).starts_with("-CLUSTERDOWN "), "{input}");
    }
}

#[test]
fn handshake_commands_are_answered() {
    let (mut env, client) = Harness::with_client();
    let replies =
        env.send(client, "HELLO 3 SETNAME me\r\nCLIENT SETINFO lib-name x\r\nCLIENT GETNAME\r\n");
    assert!(replies.starts_with("%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n"), "{replies}");
    assert!(replies.ends_with("+OK\r\n$2\r\nme\r\n"), "{replies}");
    for (input, begins) in [
        ("HELLO 9\r\n", "-NOPROTO unsupported protocol version\r\n"),
        ("SELECT 0\r\n", "+OK\r\n"),
        ("SELECT 16\r\n", "-ERR DB index is out of range\r\n"),
        ("COMMAND COUNT\r\n", ":"),
        ("COMMAND DOCS get\r\n", "%1\r\n$3\r\nget\r\n%4\r\n$7\r\nsummary\r\n"),
        ("COMMAND INFO get nosuch\r\n", "*2\r\n*10\r\n$3\r\nget\r\n:2\r\n~2\r\n+readonly\r\n"),
        ("COMMAND GETKEYS set k v\r\n", "*1\r\n$1\r\nk\r\n"),
        ("COMMAND\r\n", "*"),
        ("CONFIG GET save appendo*\r\n", "%2\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n"),
        ("CONFIG SET port 1\r\n", "-ERR CONFIG SET failed (possibly related to argument 'port')"),
        ("CLIENT NOSUCH\r\n", "-ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.\r\n"),
        ("CLIENT HELP\r\n", "*"),
        ("CLIENT ID x\r\n", "-ERR wrong number of arguments for 'client|id' command\r\n"),
        ("CLIENT LIST\r\n", "="),
        ("CLUSTER KEYSLOT foo\r\n", ":12182\r\n"),
        ("CLUSTER SLOTS\r\n", "*3\r\n*5\r\n:0\r\n:5461\r\n*4\r\n$2\r\nh1\r\n:6371\r\n$40\r\n"),
        ("CLUSTER SHARDS\r\n", "*1\r\n%2\r\n$5\r\nslots\r\n*2\r\n:0\r\n"),
        ("CLUSTER INFO\r\n", "="),
        ("INFO server\r\n", "="),
        ("TIME\r\n", "*2\r\n$1\r\n"),
        ("RESET\r\n", "+RESET\r\n"),
        ("CLIENT GETNAME\r\n", "$-1\r\n"),
    ] {
        env.assert_reply_prefix(client, input, begins);
    }
    let other = env.connect(2);
    assert_eq!(env.send(client, "CLIENT KILL ID 2\r\n"), ":1\r\n");
    assert_eq!(env.closed, [other]);
}

/// `redis-cli`, logs and dashboards show the first eight digits of a node's name.
#[test]
fn node_names_differ_in_their_first_digits() {
    let view = test_view(|_| None);
    let numbers = (1..1_000).chain([12_345_678, 123_456_789, 1 << 31, u64::from(u32::MAX)]);
    let names: Vec<String> =
        numbers.map(|number| view.redis_node_id(NodeId(number).into())).collect();
    let first: BTreeSet<&str> = names.iter().map(|name| &name[..8]).collect();
    assert_eq!(first.len(), names.len());
    assert!(names.iter().all(|name| name.len() == 40), "{names:?}");
}
