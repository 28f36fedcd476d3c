//! The gateway beside a cluster in one struct: what clients send, what they are answered.

mod access;
mod clients;
mod copies;
mod cores;
mod deadlines;
mod extremes;
mod flow;
mod limits;
mod listeners;
mod patterns;
mod pipelines;
mod pubsub;
mod sentinel;
mod server;
mod service;
mod sizes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;

use sunstar_base::{ClusterId, ConnectionId, GroupId, Micros, NodeId, Slot, Time};
use sunstar_client::core::Action;
use sunstar_fake_cluster::cluster::{FakeCluster, Faults};
use sunstar_placement::{NodeInfo, ShardMap};

use super::{AHEAD_MAX, Gateway, Message, NodeFigures, NodeView, Output, Settings, View};

/// A gateway on node 1 of three, with three groups.
struct Door {
    gateway: Gateway,
    cluster: FakeCluster,
    now: Time,
    /// What each client was sent and has not looked at.
    sent: BTreeMap<ConnectionId, Vec<u8>>,
    closed: Vec<ConnectionId>,
    paused: Vec<ConnectionId>,
    /// What clients that take nothing at the moment have left untaken.
    untaken: BTreeMap<ConnectionId, usize>,
    /// For the gateways of other cores.
    letters: Vec<(u16, Message)>,
    /// Frames to the cluster are not delivered.
    is_cut: bool,
    kept: Vec<(ConnectionId, Vec<u8>)>,
}

fn view(leader: impl Fn(u32) -> Option<u64>) -> View {
    let info = |id| NodeInfo {
        id: NodeId(id),
        client_address: format!("node-{id}"),
        peer_address: format!("peer-{id}"),
    };
    let map = ShardMap::initial((1..=3).map(info).collect(), 3).expect("three nodes");
    let node = |id: u64| {
        let resp_address = Some(format!("h{id}:637{id}"));
        NodeView { plain_address: resp_address.clone(), resp_address, is_up: true, since: Time(0) }
    };
    View {
        cluster: ClusterId(7),
        node: NodeId(1),
        leaders: (1..=3).filter_map(|id| Some((GroupId(id), NodeId(leader(id)?)))).collect(),
        map: Rc::new(map),
        nodes: (1..=3).map(|id| (NodeId(id), node(id))).collect(),
        figures: NodeFigures::default(),
    }
}

impl Door {
    fn new(faults: Faults) -> Self {
        Self::of_core(0, 1, faults)
    }

    /// The door of one core of several.
    fn of_core(core: u16, smp: u16, faults: Faults) -> Self {
        let settings = Settings {
            core,
            smp,
            client_address: "node-1".to_owned(),
            listeners: ["127.0.0.1:5000", "0.0.0.0:6380"]
                .map(|door| door.parse().expect("valid"))
                .to_vec(),
            forward: false,
            timeout: Micros::from_secs(5),
            seed: 1,
            started: Time(0),
            wall_offset: 1_000_000,
            memory: 1 << 30,
            process: 42,
            run: "0".repeat(40),
            directory: "/data".to_owned(),
            keepalive_seconds: 300,
            unguessable: |bytes| bytes.fill(0xa5),
        };
        let mut cluster = FakeCluster::new(3, 3, 5);
        cluster.faults = faults;
        Self {
            // As if it led everything, wherever the leaders are: then all is executed.
            gateway: Gateway::new(settings, view(|_| Some(1))),
            cluster,
            now: Time(0),
            sent: BTreeMap::new(),
            closed: Vec::new(),
            paused: Vec::new(),
            untaken: BTreeMap::new(),
            letters: Vec::new(),
            is_cut: false,
            kept: Vec::new(),
        }
    }

    /// Returns a gateway on a cluster without faults, and one connected client.
    fn with_client() -> (Self, ConnectionId) {
        let mut door = Self::new(Faults::default());
        let client = door.connect(1);
        (door, client)
    }

    fn connect(&mut self, client: u64) -> ConnectionId {
        let connection = ConnectionId(client);
        let address: SocketAddr = "127.0.0.1:5000".parse().expect("an address");
        self.gateway.connected(connection, (address, address), 0, self.now);
        connection
    }

    /// Opens a plain listener beside those for cluster clients, and connects to it.
    fn connect_plain(&mut self, client: u64) -> ConnectionId {
        let connection = ConnectionId(client);
        let address: SocketAddr = "127.0.0.1:5001".parse().expect("an address");
        self.gateway.add_plain_listener(address);
        self.gateway.connected(connection, (address, address), 0, self.now);
        connection
    }

    /// A client sends; what it has been answered by the time all is settled.
    fn say(&mut self, client: ConnectionId, text: &str) -> String {
        self.gateway.received(client, text.as_bytes(), self.now);
        self.settle();
        self.heard(client)
    }

    fn heard(&mut self, client: ConnectionId) -> String {
        let bytes = self.sent.remove(&client).unwrap_or_default();
        String::from_utf8(bytes).expect("text")
    }

    /// Lets time pass until nothing is in flight.
    fn settle(&mut self) {
        for _ in 0..2_000 {
            self.pump();
            if !self.gateway.is_busy() || self.is_cut {
                return;
            }
            self.now = self.now + Micros::from_millis(10);
            self.gateway.tick(self.now);
        }
        panic!("something is under way for ever");
    }

    fn pump(&mut self) {
        while let Some(output) = self.gateway.poll() {
            match output {
                Output::Core(Action::Connect { connection, address }) => {
                    self.cluster.connect(connection, &address);
                    self.gateway.core_connected(connection, self.now);
                }
                Output::Core(Action::Send { connection }) => {
                    let bytes = self.gateway.core_unsent(connection).to_vec();
                    self.gateway.core_sent(connection, bytes.len());
                    if self.is_cut {
                        self.kept.push((connection, bytes));
                        continue;
                    }
                    self.deliver(connection, &bytes);
                }
                Output::Core(Action::Close { connection }) => self.cluster.disconnect(connection),
                Output::Send { connection, bytes } => {
                    if let Some(untaken) = self.untaken.get_mut(&connection) {
                        *untaken += bytes.len();
                        self.gateway.unsent(connection, *untaken, self.now);
                    }
                    self.sent.entry(connection).or_default().extend(&bytes);
                    self.gateway.recycle(bytes);
                }
                Output::Deliver { .. } => unreachable!("this cluster has no collections"),
                Output::Pause { connection } => self.paused.push(connection),
                Output::Resume { connection } => self.paused.retain(|own| *own != connection),
                Output::Close { connection } | Output::Cut { connection, .. } => {
                    self.closed.push(connection);
                    self.gateway.closed(connection);
                }
                Output::EditUsers { ticket, request } => {
                    let answer = self.edit_users(&request.1);
                    self.gateway.users_edited(ticket, answer, self.now);
                }
                Output::PubSub(message) => self.broker(message),
                Output::Export { ticket, .. } => {
                    self.gateway.exported(ticket, Err("there is no disk".to_owned()), self.now);
                }
                Output::Hold { .. }
                | Output::KeepData { .. }
                | Output::TellChanges { .. }
                | Output::Purge => {}
                Output::Tell { core, message } => self.letters.push((core, message)),
            }
        }
    }

    fn deliver(&mut self, connection: ConnectionId, bytes: &[u8]) {
        let replies = self.cluster.receive(connection, bytes);
        self.gateway.core_received(connection, &replies, self.now);
    }

    fn mend(&mut self) {
        self.is_cut = false;
        for (connection, bytes) in std::mem::take(&mut self.kept) {
            self.deliver(connection, &bytes);
        }
        self.settle();
    }
}

#[test]
fn commands_are_answered_in_order_whatever_they_are() {
    let (mut door, client) = Door::with_client();
    let said = "PING\r\nSET k 41\r\nINCR k\r\nECHO hi\r\nGET k\r\nAPPEND k x\r\nINCR k\r\nGET none\r\nDEL k\r\nUNLINK k\r\nDECRBY n 5\r\nINCRBY n x\r\nGET\r\n";
    let heard = "+PONG\r\n+OK\r\n:42\r\n$2\r\nhi\r\n$2\r\n42\r\n:3\r\n-ERR value is not an integer or out of range\r\n$-1\r\n:1\r\n:0\r\n:-5\r\n-ERR value is not an integer or out of range\r\n-ERR wrong number of arguments for 'get' command\r\n";
    assert_eq!(door.say(client, said), heard);
    // In pieces of one byte.
    let mut pieces = String::new();
    for at in 0..said.len() {
        pieces.push_str(&door.say(client, &said[at..=at]));
    }
    let again = heard.replace(":-5", ":-10");
    assert_eq!(pieces, again);
}

#[test]
fn what_reads_and_what_writes_wait_for_each_other_on_one_slot_only() {
    let (mut door, client) = Door::with_client();
    assert_eq!(door.say(client, "SET a 1\r\nSET b 2\r\nGET a\r\n"), "+OK\r\n+OK\r\n$1\r\n1\r\n");
    door.is_cut = true;
    let said = "SET a 3\r\nGET b\r\nSET c 4\r\nGET d\r\nGET a\r\nSET b 5\r\n";
    assert_eq!(door.say(client, said), "");
    let under_way = door.gateway.cx.calls.pending.iter().flatten().count();
    assert_eq!(under_way, 5, "all but the write of what is being read");
    door.mend();
    assert_eq!(door.heard(client), "+OK\r\n$1\r\n2\r\n+OK\r\n$-1\r\n$1\r\n3\r\n+OK\r\n");
}

#[test]
fn what_follows_a_command_under_way_waits_for_it_and_reads_see_writes() {
    let (mut door, client) = Door::with_client();
    assert_eq!(door.say(client, "GET k\r\n"), "$-1\r\n");
    door.is_cut = true;
    assert_eq!(
        door.say(client, "SET k 1\r\nSET k 2\r\nGET k\r\nSET k 3\r\nHELLO 3\r\nGET none\r\n"),
        ""
    );
    assert_eq!(door.kept.len(), 1, "the writes that come together, and nothing else");
    door.mend();
    let heard = door.heard(client);
    assert!(heard.starts_with("+OK\r\n+OK\r\n$1\r\n2\r\n+OK\r\n%7\r\n"), "{heard}");
    assert!(heard.ends_with("_\r\n"), "the last in RESP3: {heard}");
}

#[test]
fn a_slot_that_another_node_leads_is_named_and_not_served() {
    let (mut door, client) = Door::with_client();
    let slot = Slot::of_key(b"foo").number();
    assert_eq!(door.say(client, "SET foo 1\r\n"), "+OK\r\n");
    door.gateway.see(view(|group| Some(u64::from(group))));
    let moved = format!("-MOVED {slot} h3:6373\r\n");
    assert_eq!(door.say(client, "SET foo 2\r\nGET foo\r\n"), moved.repeat(2));
    assert_eq!(door.cluster.store.get(&b"foo"[..]), Some(&b"1".to_vec()));
    // Nobody is known to lead: it is held, and executed by whoever does.
    door.gateway.see(view(|_| None));
    assert_eq!(door.say(client, "SET foo 3\r\n"), "+OK\r\n");
    // Reads of a connection that asks for replicas are executed anywhere.
    door.gateway.see(view(|group| Some(u64::from(group))));
    let heard = door.say(client, "READONLY\r\nGET foo\r\nSET foo 4\r\n");
    assert_eq!(heard, format!("+OK\r\n$1\r\n3\r\n{moved}"));
    assert_eq!(
        door.say(client, "NOSUCH foo\r\nDEL foo bar\r\n"),
        "-ERR unknown command 'NOSUCH', with args beginning with: 'foo' \r\n-CROSSSLOT Keys in \
         request don't hash to the same slot\r\n"
    );
}

/// Libraries send what was `MOVED` again, and that alone: it would happen behind what was not.
#[test]
fn what_came_together_is_sent_on_together() {
    let (mut door, client) = Door::with_client();
    door.gateway.see(view(|group| Some(u64::from(group))));
    assert_eq!(door.say(client, "SET hello 1\r\n"), "+OK\r\n", "it is led here");
    door.is_cut = true;
    let moved = format!("-MOVED {} h3:6373\r\n", Slot::of_key(b"foo"));
    assert_eq!(door.say(client, "SET foo 1\r\nGET hello\r\nINCR hello\r\nGET foo\r\n"), moved);
    // Its leader is lost while the rest waits.
    door.gateway.see(view(|group| (group != 3).then_some(u64::from(group))));
    door.mend();
    assert_eq!(door.heard(client), format!("$1\r\n1\r\n:2\r\n{moved}"));
    assert_eq!(door.say(client, "GET foo\r\n"), "$-1\r\n", "nobody else is known to lead");
}

/// Every increment is acknowledged once, whatever happens to frames and replies.
#[test]
fn a_command_happens_once_although_replies_are_lost() {
    let faults = Faults { refused: 10, leader_changes: 5, replies_full: 20, ..Faults::default() };
    let mut door = Door::new(faults);
    let clients = [1, 2, 3].map(|client| door.connect(client));
    let mut counts = [0_u64; 3];
    for round in 0..200 {
        for (client, count) in clients.iter().zip(&mut counts) {
            let text = format!("INCR {{a}}{}\r\n", client.0).repeat(1 + round % 3);
            door.gateway.received(*client, text.as_bytes(), door.now);
            *count += 1 + round as u64 % 3;
        }
        door.settle();
    }
    for (client, count) in clients.iter().zip(counts) {
        let heard = door.heard(*client);
        let expected: Vec<String> = (1..=count).map(|number| format!(":{number}")).collect();
        assert_eq!(heard.trim_end(), expected.join("\r\n"), "client {}", client.0);
    }
}

#[test]
fn an_outcome_that_stays_unknown_is_called_so_and_the_connection_stays() {
    let (mut door, client) = Door::with_client();
    assert_eq!(door.say(client, "SET k 1\r\n"), "+OK\r\n");
    door.is_cut = true;
    door.gateway.received(client, b"INCR k\r\nGET k\r\n", door.now);
    for _ in 0..1_000 {
        door.pump();
        door.now = door.now + Micros::from_millis(10);
        door.gateway.tick(door.now);
    }
    door.pump();
    let heard = door.heard(client);
    assert!(heard.starts_with("-UNCERTAIN outcome unknown\r\n-CLUSTERDOWN "), "{heard}");
    assert!(door.closed.is_empty());
}

#[test]
fn what_is_no_command_is_answered_and_ends_the_connection() {
    let (mut door, client) = Door::with_client();
    let heard = door.say(client, "SET k 1\r\n*1\r\n:5\r\nPING\r\n");
    assert_eq!(heard, "+OK\r\n-ERR Protocol error: expected '$', got ':'\r\n");
    assert_eq!(door.closed, [client]);
    let client = door.connect(2);
    assert_eq!(door.say(client, "QUIT\r\nPING\r\n"), "+OK\r\n");
    assert_eq!(door.closed.len(), 2);
}

#[test]
fn a_connection_that_is_ahead_is_not_read_and_is_read_again() {
    let (mut door, client) = Door::with_client();
    door.say(client, "GET k\r\n");
    door.is_cut = true;
    let many = "SET k 1\r\n".repeat(20_000);
    assert!(many.len() > AHEAD_MAX * 2);
    assert_eq!(door.say(client, &many), "");
    assert_eq!(door.paused, [client]);
    door.mend();
    assert_eq!(door.heard(client), "+OK\r\n".repeat(20_000));
    assert!(door.paused.is_empty());
}

#[test]
fn replies_that_nobody_wants_are_not_sent() {
    let (mut door, client) = Door::with_client();
    let said = "CLIENT REPLY SKIP\r\nSET k 1\r\nGET k\r\nCLIENT REPLY OFF\r\nSET k 2\r\nPING\r\nCLIENT REPLY ON\r\nGET k\r\n";
    assert_eq!(door.say(client, said), "$1\r\n1\r\n+OK\r\n$1\r\n2\r\n");
}

/// Libraries take a node for a replica that is told to be both.
#[test]
fn who_leads_anything_is_nobodys_replica() {
    let (mut door, client) = Door::with_client();
    let members = |door: &mut Door| door.say(client, "CLUSTER SLOTS\r\n").matches("\nh").count();
    assert_eq!(members(&mut door), 7, "node 1 leads all three groups, the others none");
    door.gateway.see(view(|group| Some(u64::from(group))));
    assert_eq!(members(&mut door), 3, "each leads one");
}

/// After its `MOVED`, redis-py would take node 2 for a replica, and `scan_iter` would miss the second group.
#[test]
fn who_will_take_a_group_back_is_not_its_replica() {
    let (mut door, client) = Door::with_client();
    door.gateway.see(view(|group| Some(u64::from(group.min(2)))));
    let heard = door.say(client, "CLUSTER SLOTS\r\n");
    let hosts: Vec<_> = heard.lines().filter(|line| line.starts_with('h')).collect();
    assert_eq!(hosts, ["h1", "h3", "h2", "h3", "h2"]);
}

/// Libraries take what they are told for all there is.
#[test]
fn a_part_of_the_slots_is_not_told() {
    let (mut door, client) = Door::with_client();
    let mut view = view(|group| Some(u64::from(group)));
    view.nodes.get_mut(&NodeId(2)).expect("one of three").resp_address = None;
    door.gateway.see(view.clone());
    assert!(door.say(client, "CLUSTER SLOTS\r\n").starts_with("*3\r\n"), "another stands in");
    view.nodes.get_mut(&NodeId(2)).expect("one of three").is_up = false;
    door.gateway.see(view);
    for said in ["CLUSTER SLOTS\r\n", "CLUSTER SHARDS\r\n"] {
        assert!(door.say(client, said).starts_with("-CLUSTERDOWN "), "{said}");
    }
}

#[test]
fn what_clients_say_first_is_answered() {
    let (mut door, client) = Door::with_client();
    let heard =
        door.say(client, "HELLO 3 SETNAME me\r\nCLIENT SETINFO lib-name x\r\nCLIENT GETNAME\r\n");
    assert!(heard.starts_with("%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n"), "{heard}");
    assert!(heard.ends_with("+OK\r\n$2\r\nme\r\n"), "{heard}");
    for (said, begins) in [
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
        ("CLUSTER SHARDS\r\n", "*3\r\n%2\r\n$5\r\nslots\r\n*2\r\n:0\r\n"),
        ("CLUSTER INFO\r\n", "="),
        ("INFO server\r\n", "="),
        ("TIME\r\n", "*2\r\n$1\r\n"),
        ("RESET\r\n", "+RESET\r\n"),
        ("CLIENT GETNAME\r\n", "$-1\r\n"),
    ] {
        let heard = door.say(client, said);
        assert!(heard.starts_with(begins), "{said}: {heard}");
    }
    let other = door.connect(2);
    assert_eq!(door.say(client, "CLIENT KILL ID 2\r\n"), ":1\r\n");
    assert_eq!(door.closed, [other]);
}

/// `redis-cli`, logs and dashboards show the first eight digits of a node's name.
#[test]
fn nodes_are_told_apart_by_their_first_digits() {
    let view = view(|_| None);
    let numbers = (1..1_000).chain([12_345_678, 123_456_789, 1 << 31, u64::from(u32::MAX)]);
    let names: Vec<String> = numbers.map(|number| view.name(NodeId(number))).collect();
    let first: BTreeSet<&str> = names.iter().map(|name| &name[..8]).collect();
    assert_eq!(first.len(), names.len());
    assert!(names.iter().all(|name| name.len() == 40), "{names:?}");
}
