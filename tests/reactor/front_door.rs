//! Clients of Redis at the gateway of one node, before real reactors.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use sunstar::base::{
    AlignedBuf, ClusterId, ClusterVersion, ConnectionId, CoreId, GroupId, Micros, NodeId, Time,
};
use sunstar::client::core::Action;
use sunstar::reactor::{GroupStatus, Input};
use sunstar::resp::{Gateway, NodeFigures, NodeView, Output, Settings, View};
use sunstar::wire::client::parse_reply;
use sunstar::wire::frame::{FrameKind, PROTOCOL_VERSION, trusted_frames};
use sunstar::wire::handshake::ClientHelloReply;

use super::cluster::Cluster;

const ROUNDS: usize = 5_000;

/// Where the gateway's connections to reactors begin to be counted: clients of Redis have lower ones.
const NATIVE: u64 = 1 << 32;

/// The connection for the reads of its barriers.
const BARRIERS: ConnectionId = ConnectionId(2 * NATIVE);

/// A cluster with a gateway on its first node.
pub(crate) struct Door {
    pub(crate) cluster: Cluster,
    pub(crate) gateway: Gateway,
    settings: Settings,
    /// Whom each of the gateway's connections reaches.
    nodes: BTreeMap<ConnectionId, NodeId>,
    /// What clients were sent and have not looked at.
    sent: BTreeMap<ConnectionId, Vec<u8>>,
    /// All that the gateway has sent to reactors.
    pub(crate) frames: Vec<u8>,
    /// Clients whose sockets take nothing, and those that the gateway has closed.
    pub(crate) stuck: Vec<ConnectionId>,
    pub(crate) closed: Vec<ConnectionId>,
    /// Whether work across groups is atomic, and whether the gateway is shown what is unfinished.
    is_atomic: bool,
    pub(crate) resolves: bool,
    /// Frames that contain these bytes do not arrive.
    pub(crate) lost: Option<&'static [u8]>,
    /// No reply arrives once a frame has contained these.
    pub(crate) deaf_after: Option<&'static [u8]>,
    is_deaf: bool,
}

impl Door {
    pub(crate) fn new(nodes: u64, forward: bool) -> Self {
        Self::of_version(nodes, forward, ClusterVersion::NEWEST)
    }

    /// The same of a cluster that stays at a version.
    pub(crate) fn of_version(nodes: u64, forward: bool, newest: ClusterVersion) -> Self {
        Self::of_groups((nodes, 3), forward, newest)
    }

    fn of_groups((nodes, groups): (u64, u32), forward: bool, newest: ClusterVersion) -> Self {
        let mut cluster = Cluster::new(nodes, groups, 4 << 20, 7);
        for node in cluster.ids().into_iter().filter(|_| newest != ClusterVersion::NEWEST) {
            cluster.step(node, Input::HoldVersion { newest });
        }
        cluster.run_until(ROUNDS, |cluster| {
            let is_newest = |status: &GroupStatus| status.version == newest.0;
            (1..=groups).all(|group| cluster.leader(GroupId(group)).is_some())
                && cluster.groups().iter().all(|(_, status)| is_newest(status))
                && cluster.is_settled()
        });
        Self::before(cluster, forward, newest)
    }

    /// A new gateway for a cluster that is running.
    pub(crate) fn before(mut cluster: Cluster, forward: bool, newest: ClusterVersion) -> Self {
        let settings = Settings {
            core: 0,
            smp: 1,
            client_address: cluster.map().nodes[0].client_address.clone(),
            doors: Vec::new(),
            forward,
            patience: Micros::from_secs(5),
            seed: 1,
            started: Time(0),
            wall_offset: 1_000_000,
            memory: 1 << 30,
            process: 42,
            run: "0".repeat(40),
            directory: "/data".to_owned(),
            keepalive_seconds: 300,
            unguessable: |bytes| bytes.fill(0),
        };
        let mut gateway = Gateway::new(settings.clone(), view(&cluster));
        gateway.see_version(newest);
        gateway.enable_barriers();
        cluster.gateway = Some((gateway.view().node, Vec::new()));
        let (nodes, sent, frames, stuck, closed, is_atomic, resolves, lost, deaf_after, is_deaf) =
            Default::default();
        Self {
            cluster,
            gateway,
            settings,
            nodes,
            sent,
            frames,
            stuck,
            closed,
            is_atomic,
            resolves,
            lost,
            deaf_after,
            is_deaf,
        }
    }

    /// One that forwards, and commits across groups.
    pub(crate) fn atomic(nodes: u64) -> Self {
        Self::new(nodes, true).committing()
    }

    /// The same on one node, with so many groups that stay at a version.
    pub(crate) fn atomic_of(groups: u32, newest: ClusterVersion) -> Self {
        Self::of_groups((1, groups), true, newest).committing()
    }

    fn committing(self) -> Self {
        let mut door = Self { is_atomic: true, resolves: true, ..self };
        door.gateway.commit_cross_group();
        door
    }

    /// The gateway learns of the newest map.
    pub(crate) fn update_view(&mut self) {
        let map = self.cluster.map_of(self.gateway.view().node).into();
        self.gateway.see(View { map, ..view(&self.cluster) });
    }

    /// Milliseconds until commands are answered, and the answers.
    pub(crate) fn time(&mut self, client: ConnectionId, commands: &str) -> (u64, String) {
        let before = self.cluster.now;
        let replies = self.say(client, commands);
        (self.cluster.now.since(before).0 / 1_000, replies)
    }

    /// The same with the number of frames that they take.
    pub(crate) fn count_frames(&mut self, client: ConnectionId, commands: &str) -> (usize, String) {
        let before = self.frames.len();
        let replies = self.say(client, commands);
        (trusted_frames(&AlignedBuf::copy_of(&self.frames[before..])).count(), replies)
    }

    /// Whether a frame has contained these bytes.
    pub(crate) fn has_sent(&self, part: &[u8]) -> bool {
        contains(&self.frames, Some(part))
    }

    /// As [`say`](Self::say), for a tenth of a second.
    pub(crate) fn say_briefly(&mut self, client: ConnectionId, commands: &str) -> String {
        self.ask(client, commands);
        self.hear(client)
    }

    /// Client number `client` connects.
    pub(crate) fn connect(&mut self, client: u64) -> ConnectionId {
        let address: SocketAddr = "127.0.0.1:5000".parse().expect("an address");
        let connection = ConnectionId(client);
        self.gateway.connected(connection, (address, address), 0, self.cluster.now);
        connection
    }

    /// A client sends commands, one a line; what it is answered, with spaces for line ends.
    pub(crate) fn say(&mut self, client: ConnectionId, commands: &str) -> String {
        self.ask(client, commands);
        self.settle();
        self.heard(client)
    }

    /// The same, and nobody waits for the answers.
    pub(crate) fn ask(&mut self, client: ConnectionId, commands: &str) {
        let lines = format!("{commands}\r\n");
        self.gateway.received(client, lines.as_bytes(), self.cluster.now);
    }

    /// A client sends bytes in pieces, as a socket would bring them; what it is answered.
    pub(crate) fn exchange(&mut self, client: ConnectionId, bytes: &[u8]) -> Vec<u8> {
        for piece in bytes.chunks(256 << 10) {
            self.gateway.received(client, piece, self.cluster.now);
            self.pump();
        }
        self.settle();
        self.sent.remove(&client).unwrap_or_default()
    }

    /// What a client was sent and has not looked at.
    pub(crate) fn heard(&mut self, client: ConnectionId) -> String {
        let bytes = self.sent.remove(&client).unwrap_or_default();
        String::from_utf8_lossy(&bytes).replace("\r\n", " ").trim_end().to_owned()
    }

    /// Each line's command, and behind `=>` the reply to it.
    pub(crate) fn script(&mut self, client: ConnectionId, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (command, expected) = line.split_once(" => ").expect("a command and its reply");
            assert_eq!(self.say(client, command), expected, "{command}");
        }
    }

    /// Lets time pass until all is answered.
    pub(crate) fn settle(&mut self) {
        for _ in 0..ROUNDS {
            self.pump();
            if !self.gateway.is_busy() {
                return;
            }
            self.round();
        }
        panic!("something is under way for ever");
    }

    /// What a client was told since it last said something, after a tenth of a second more.
    pub(crate) fn hear(&mut self, client: ConnectionId) -> String {
        self.pass(100);
        self.heard(client)
    }

    /// A client sends one command with arguments of any length, and nobody waits for the answer.
    pub(crate) fn ask_with(&mut self, client: ConnectionId, args: &[&str]) {
        let mut request = format!("*{}\r\n", args.len()).into_bytes();
        for argument in args {
            request.extend(format!("${}\r\n{argument}\r\n", argument.len()).as_bytes());
        }
        self.gateway.received(client, &request, self.cluster.now);
    }

    /// So many milliseconds pass.
    pub(crate) fn pass(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.pump();
            self.round();
        }
        self.pump();
    }

    /// A node that is not the gateway's ends.
    pub(crate) fn crash(&mut self, node: NodeId) {
        self.cluster.crash(node);
        for (connection, _) in self.nodes.extract_if(.., |_, own| *own == node) {
            self.gateway.core_closed(connection, self.cluster.now);
        }
    }

    /// The gateway dies with its clients, and a new one starts. `is_noticed`: the nodes see its connections close.
    pub(crate) fn restart(&mut self, is_noticed: bool) {
        for (connection, node) in std::mem::take(&mut self.nodes) {
            if is_noticed {
                let connection = ConnectionId(connection.0 + NATIVE);
                self.cluster.step(node, Input::ClientClosed { connection });
            }
        }
        self.gateway = Gateway::new(self.settings.clone(), view(&self.cluster));
        self.gateway.see_version(self.cluster.reactor(NodeId(1)).cluster_version());
        self.gateway.enable_barriers();
        if self.is_atomic {
            self.gateway.commit_cross_group();
        }
        self.pass(20);
        self.cluster.replies.clear();
    }

    /// A turn of every node.
    fn round(&mut self) {
        self.cluster.round();
        self.gateway.tick(self.cluster.now);
        if self.resolves {
            let unfinished = self.cluster.reactor(self.gateway.view().node).unfinished();
            self.gateway.resolve(&unfinished, self.cluster.now);
        }
        self.is_deaf &= self.deaf_after.is_some();
        for connection in self.nodes.keys().copied().collect::<Vec<_>>() {
            let replies = self.cluster.replies.remove(&ConnectionId(connection.0 + NATIVE));
            if let Some(bytes) = replies.filter(|_| !self.is_deaf) {
                self.gateway.core_received(connection, &bytes, self.cluster.now);
            }
        }
        if let Some(bytes) = self.cluster.replies.remove(&BARRIERS) {
            for frame in trusted_frames(&AlignedBuf::copy_of(&bytes)) {
                self.gateway.barrier_answered(&parse_reply(&frame).expect("a reply").head);
            }
        }
        let changes = self.cluster.changes.remove(&self.gateway.view().node);
        self.gateway.changed(changes.unwrap_or_default());
        for message in self.cluster.gateway.iter_mut().flat_map(|(_, inbox)| inbox.drain(..)) {
            self.gateway.brokered(message, self.cluster.now);
        }
        self.gateway.end_turn();
    }

    fn pump(&mut self) {
        let now = self.cluster.now;
        while let Some(output) = self.gateway.poll() {
            match output {
                Output::EditUsers { .. } => unreachable!("no client sends ACL"),
                Output::Core(Action::Connect { connection, address }) => {
                    let mut nodes = self.cluster.map().nodes.iter();
                    let node = nodes.find(|node| node.client_address == address);
                    let node = node.expect("a node of the cluster").id;
                    if self.cluster.is_up(node) {
                        self.nodes.insert(connection, node);
                        self.gateway.core_connected(connection, now);
                    } else {
                        self.gateway.core_closed(connection, now);
                    }
                }
                Output::Core(Action::Send { connection }) => self.send(connection),
                Output::Core(Action::Close { connection }) => _ = self.nodes.remove(&connection),
                Output::Send { connection, bytes } => {
                    self.sent.entry(connection).or_default().extend(bytes);
                }
                Output::Deliver { connection, .. } if self.stuck.contains(&connection) => {}
                Output::Deliver { connection, bytes } => {
                    self.sent.entry(connection).or_default().extend(bytes);
                    self.gateway.written(connection);
                }
                Output::Close { connection } | Output::Cut { connection, .. } => {
                    self.closed.push(connection);
                    self.gateway.closed(connection);
                }
                Output::Pause { .. } | Output::Resume { .. } | Output::Hold { .. } => {}
                Output::TellChanges { wanted } => {
                    self.cluster.step(self.gateway.view().node, Input::TellChanges { wanted });
                }
                Output::PubSub(message) => {
                    self.cluster.step(self.gateway.view().node, Input::PubSub(message));
                }
                Output::Tell { core, .. } => panic!("there is no core {core}"),
            }
        }
        while let Some(frame) = self.gateway.take_barrier_read() {
            if !contains(&frame, self.lost) {
                self.cluster.send(self.gateway.view().node, BARRIERS, frame.to_vec());
            }
        }
    }

    /// Greetings are answered here, as sockets do; the rest is for the reactors.
    fn send(&mut self, connection: ConnectionId) {
        let node = self.nodes[&connection];
        let frames = AlignedBuf::copy_of(self.gateway.core_unsent(connection));
        self.gateway.core_sent(connection, frames.len());
        self.frames.extend_from_slice(&frames);
        self.is_deaf |= contains(&frames, self.deaf_after);
        for frame in trusted_frames(&frames).filter(|frame| !contains(frame.bytes, self.lost)) {
            if frame.kind != FrameKind::ClientHello {
                let connection = ConnectionId(connection.0 + NATIVE);
                self.cluster.send(node, connection, frame.bytes.to_vec());
                continue;
            }
            let mut reply = Vec::new();
            let (cluster, protocol) = (self.gateway.view().cluster, PROTOCOL_VERSION);
            ClientHelloReply { protocol, cluster, node, core: CoreId(0), smp: 1, refusal: None }
                .encode(&mut reply);
            self.gateway.core_received(connection, &reply, self.cluster.now);
        }
    }
}

fn contains(bytes: &[u8], part: Option<&[u8]>) -> bool {
    part.is_some_and(|part| bytes.windows(part.len()).any(|window| window == part))
}

fn view(cluster: &Cluster) -> View {
    let map = cluster.map().clone();
    let leader = |group: GroupId| Some((group, cluster.leader(group)?));
    let node = |id: NodeId| {
        let resp_address = Some(format!("h{id}:6379"));
        (id, NodeView { resp_address, is_up: true, since: Time(0) })
    };
    View {
        cluster: ClusterId(7),
        node: map.nodes[0].id,
        leaders: map.groups.iter().filter_map(|group| leader(group.id)).collect(),
        nodes: map.nodes.iter().map(|info| node(info.id)).collect(),
        map: std::rc::Rc::new(map),
        figures: NodeFigures::default(),
    }
}
