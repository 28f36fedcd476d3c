//! A test harness that connects Redis clients to real reactors, through a gateway on one node or on each.

mod nodes;
mod spools;
mod steps;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use sunstar::base::{
    AlignedBuf, ClusterId, ClusterVersion, ConnectionId, CoreId, GroupId, Micros, NodeId, Time,
};
use sunstar::client::core::Action;
use sunstar::pool::Pool;
use sunstar::reactor::{GroupStatus, Input};
use sunstar::resp::{Gateway, NodeStats, NodeView, Output, Settings, TopologyView};
use sunstar::wire::client::parse_reply;
use sunstar::wire::frame::{FrameKind, PROTOCOL_VERSION, trusted_frames};
use sunstar::wire::handshake::ClientHelloReply;

use super::cluster::Cluster;

const ROUNDS: usize = 5_000;

/// The first ID of the connections from gateways to reactors. Redis clients have lower IDs.
const NATIVE: u64 = 1 << 32;

/// The base ID of the connections for barrier reads. Each gateway adds its node ID.
const BARRIERS: u64 = 2 * NATIVE;

/// The node of [`Gateways::first`].
const FIRST: NodeId = NodeId(1);

/// A cluster with a gateway on its first node.
pub(crate) struct Gateways {
    pub(crate) cluster: Box<Cluster>,
    pub(crate) first: Gateway,
    /// The pool with which that gateway was started.
    pub(crate) pool: Pool,
    settings: Settings,
    /// The gateways of other nodes, and the node of each client that has chosen one.
    others: BTreeMap<NodeId, Gateway>,
    homes: BTreeMap<ConnectionId, NodeId>,
    keepers: BTreeMap<NodeId, users::Keeper>,
    /// The connections to reactors, by the gateway's node and the gateway's connection ID.
    links: BTreeMap<(NodeId, ConnectionId), Link>,
    links_made: u64,
    /// The pairs (gateway, node) whose traffic is delayed in both directions.
    pub(crate) stalled: BTreeSet<(NodeId, NodeId)>,
    /// The longest random stall of a link, in rounds.
    pub(crate) delay_max: u64,
    random: fastrand::Rng,
    /// The unread reply bytes of each client.
    sent: BTreeMap<ConnectionId, Vec<u8>>,
    /// The frames that the gateways have sent to reactors.
    pub(crate) frames: Vec<u8>,
    /// The clients whose sockets accept no data, and (next field) the clients that the gateway has closed.
    pub(crate) stuck: Vec<ConnectionId>,
    pub(crate) closed: Vec<ConnectionId>,
    /// The clients whose sockets would not be read.
    pub(crate) paused: BTreeSet<ConnectionId>,
    pub(crate) spools: spools::Spools,
    /// Whether cross-group commands are atomic, and (next field) whether gateways resolve abandoned transactions.
    is_atomic: bool,
    pub(crate) resolves: bool,
    /// Frames that contain these bytes do not arrive.
    pub(crate) lost: Option<&'static [u8]>,
    /// A byte pattern. Once a sent frame contains it, all replies from reactors are dropped.
    pub(crate) deaf_after: Option<&'static [u8]>,
    is_deaf: bool,
}

/// A gateway's connection to a reactor.
struct Link {
    node: NodeId,
    /// The reactor's ID for this connection.
    remote: ConnectionId,
    /// Frames that wait for the end of a stall.
    unsent: Vec<u8>,
    stalled_until: Time,
}

impl Gateways {
    pub(crate) fn new(nodes: u64, forward: bool) -> Self {
        Self::of_version(nodes, forward, ClusterVersion::NEWEST)
    }

    /// Starts a cluster of three groups that stays at cluster version `newest`.
    pub(crate) fn of_version(nodes: u64, forward: bool, newest: ClusterVersion) -> Self {
        Self::of_groups(nodes, 3, forward, newest)
    }

    fn of_groups(nodes: u64, groups: u32, forward: bool, newest: ClusterVersion) -> Self {
        Self::once_ready(Cluster::new(nodes, groups, 4 << 20, 7), forward, newest)
    }

    pub(crate) fn once_ready(
        mut cluster: Cluster,
        forward: bool,
        version_max: ClusterVersion,
    ) -> Self {
        if version_max != ClusterVersion::NEWEST {
            cluster.hold_version(version_max);
        }
        cluster.run_until(ROUNDS, |cluster| {
            // A further lane has no state, and so no version.
            let is_newest = |it: &GroupStatus| it.version == version_max.0 || it.group.lane() > 0;
            cluster.map().groups.iter().all(|group| cluster.leader(group.id).is_some())
                && cluster.groups().iter().all(|(_, status)| is_newest(status))
                && cluster.is_settled()
        });
        Self::before(cluster, forward, version_max)
    }

    /// A new gateway for a cluster that is running.
    pub(crate) fn before(
        mut cluster: Cluster,
        proxies_commands: bool,
        newest: ClusterVersion,
    ) -> Self {
        let settings = Settings {
            core: 0,
            core_count: 1,
            admin_port: 0,
            native_address: cluster.map().nodes[0].client_address.clone(),
            listeners: Vec::new(),
            proxies_commands,
            command_timeout: Micros::from_secs(5),
            seed: 1,
            started_at: Time(0),
            wall_clock_offset_us: 1_000_000,
            memory_max: 1 << 30,
            process_id: 42,
            run_id: "0".repeat(40),
            directory: "/data".to_owned(),
            keepalive_seconds: 300,
            secure_random: |bytes| bytes.fill(0),
        };
        let pool = Pool::new(settings.memory_max, settings.core_count);
        let mut gateway = Gateway::with_pool(settings.clone(), view(&cluster), pool.clone());
        gateway.set_rules(Some(newest.rules()));
        gateway.enable_invalidation_barriers();
        cluster.gateways = [(FIRST, Vec::new())].into();
        Self {
            cluster: Box::new(cluster),
            first: gateway,
            pool,
            settings,
            others: BTreeMap::new(),
            homes: BTreeMap::new(),
            keepers: BTreeMap::new(),
            links: BTreeMap::new(),
            links_made: 0,
            stalled: BTreeSet::new(),
            delay_max: 0,
            random: fastrand::Rng::with_seed(0),
            sent: BTreeMap::new(),
            frames: Vec::new(),
            stuck: Vec::new(),
            closed: Vec::new(),
            paused: BTreeSet::new(),
            spools: spools::Spools::default(),
            is_atomic: false,
            resolves: false,
            lost: None,
            deaf_after: None,
            is_deaf: false,
        }
    }

    /// Starts a cluster whose gateway forwards commands and commits atomically across groups.
    pub(crate) fn atomic(nodes: u64) -> Self {
        Self::new(nodes, true).committing()
    }

    /// Starts a cluster like `atomic`, with one node and `groups` groups, that stays at cluster version `newest`.
    pub(crate) fn atomic_of(groups: u32, newest: ClusterVersion) -> Self {
        Self::of_groups(1, groups, true, newest).committing()
    }

    /// Makes the first gateway commit atomically across groups, and finish abandoned transactions.
    pub(crate) fn committing(self) -> Self {
        let mut gateways = Self { is_atomic: true, resolves: true, ..self };
        gateways.first.enable_cross_group_txns();
        gateways
    }

    /// Restarts the first gateway as one that splits commands across groups.
    pub(crate) fn split_at_first(&mut self) {
        self.is_atomic = false;
        self.restart(true);
    }

    /// Gives each gateway its node's newest shard map, the current leaders, and the nodes that are down.
    pub(crate) fn update_view(&mut self) {
        let mut view = view(&self.cluster);
        view.nodes.iter_mut().for_each(|(&id, node)| node.is_up = self.cluster.is_up(id));
        for node in self.nodes() {
            let map = self.cluster.map_of(node).into();
            self.at(node).update_topology(TopologyView { node, map, ..view.clone() });
        }
    }

    /// Runs commands, and returns the elapsed milliseconds and the replies.
    pub(crate) fn time(&mut self, client: ConnectionId, commands: &str) -> (u64, String) {
        let before = self.cluster.now;
        let replies = self.say(client, commands);
        (self.cluster.now.since(before).0 / 1_000, replies)
    }

    /// Runs commands, and returns the number of frames sent to reactors and the replies.
    pub(crate) fn count_frames(&mut self, client: ConnectionId, commands: &str) -> (usize, String) {
        let before = self.frames.len();
        let replies = self.say(client, commands);
        (trusted_frames(&AlignedBuf::copy_of(&self.frames[before..])).count(), replies)
    }

    /// Whether a frame has contained these bytes.
    pub(crate) fn has_sent(&self, part: &[u8]) -> bool {
        contains(&self.frames, Some(part))
    }

    /// Sends commands and returns the replies that arrive within 100 ms.
    pub(crate) fn say_briefly(&mut self, client: ConnectionId, commands: &str) -> String {
        self.ask(client, commands);
        self.hear(client)
    }

    /// Connects the client with the number `client`.
    pub(crate) fn connect(&mut self, client: u64) -> ConnectionId {
        let address: SocketAddr = "127.0.0.1:5000".parse().expect("an address");
        let connection = ConnectionId(client);
        let now = self.cluster.now;
        self.gateway_of(connection).on_connect(connection, (address, address), 0, now);
        connection
    }

    /// Sends one command per line, and returns the replies with spaces in place of line ends.
    pub(crate) fn say(&mut self, client: ConnectionId, commands: &str) -> String {
        self.ask(client, commands);
        self.hear_all(client)
    }

    /// Sends one command per line, without waiting for the replies.
    pub(crate) fn ask(&mut self, client: ConnectionId, commands: &str) {
        let (lines, now) = (format!("{commands}\r\n"), self.cluster.now);
        self.gateway_of(client).on_input(client, lines.as_bytes(), now);
    }

    /// Sends raw bytes in chunks, as a socket would deliver them, and returns the raw replies.
    pub(crate) fn exchange(&mut self, client: ConnectionId, bytes: &[u8]) -> Vec<u8> {
        for piece in bytes.chunks(256 << 10) {
            self.first.on_input(client, piece, self.cluster.now);
            self.pump();
        }
        self.settle();
        self.sent.remove(&client).unwrap_or_default()
    }

    /// Takes a client's unread replies.
    pub(crate) fn heard(&mut self, client: ConnectionId) -> String {
        on_one_line(&self.sent.remove(&client).unwrap_or_default())
    }

    /// Runs lines of the form `command => reply`, and asserts each reply.
    pub(crate) fn script(&mut self, client: ConnectionId, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (command, expected) = line.split_once(" => ").expect("a command and its reply");
            assert_eq!(self.say(client, command), expected, "{command}");
        }
    }

    /// Runs until every command is answered.
    pub(crate) fn settle(&mut self) {
        for _ in 0..ROUNDS {
            self.pump();
            if !self.first.is_busy() && !self.others.values().any(Gateway::is_busy) {
                return;
            }
            self.round();
        }
        panic!("something is under way for ever");
    }

    /// Runs for 100 ms and returns the client's unread replies.
    pub(crate) fn hear(&mut self, client: ConnectionId) -> String {
        self.hear_after(client, 100)
    }

    /// Sends one command with arguments of any length, without waiting for the reply.
    pub(crate) fn ask_with(&mut self, client: ConnectionId, args: &[&str]) {
        let mut request = format!("*{}\r\n", args.len()).into_bytes();
        for argument in args {
            request.extend(format!("${}\r\n{argument}\r\n", argument.len()).as_bytes());
        }
        self.first.on_input(client, &request, self.cluster.now);
    }

    /// Runs `rounds` rounds of one millisecond each.
    pub(crate) fn pass(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.pump();
            self.round();
        }
        self.pump();
    }

    /// Crashes a node other than the first, together with its gateway.
    pub(crate) fn crash(&mut self, node: NodeId) {
        self.kill_gateway(node, true);
        self.cluster.crash(node);
        let now = self.cluster.now;
        let broken: Vec<_> = self.links.extract_if(.., |_, link| link.node == node).collect();
        for ((at, connection), _) in broken {
            self.at(at).on_native_close(connection, now);
        }
    }

    /// Restarts the first gateway, dropping its clients. If `is_noticed`, the nodes see its connections close.
    pub(crate) fn restart(&mut self, is_noticed: bool) {
        self.drop_links(FIRST, is_noticed);
        self.keepers.remove(&FIRST);
        self.settings.started_at = self.cluster.now;
        self.first = Gateway::new(self.settings.clone(), view(&self.cluster));
        if let Some(version) = self.cluster.reactor(FIRST).cluster_version() {
            self.first.set_rules(Some(version.rules()));
        }
        self.first.enable_invalidation_barriers();
        if self.is_atomic {
            self.first.enable_cross_group_txns();
        }
        self.pass(20);
        self.cluster.replies.clear();
    }

    fn drop_links(&mut self, at: NodeId, is_noticed: bool) {
        for (_, link) in self.links.extract_if(.., |&(own, _), _| own == at) {
            if is_noticed {
                self.cluster.step(link.node, Input::ClientClosed { connection: link.remote });
            }
        }
    }

    /// Runs one event-loop turn of every node and gateway.
    fn round(&mut self) {
        self.cluster.round();
        self.is_deaf &= self.deaf_after.is_some();
        for (client, result) in self.spools.take_results() {
            self.first.on_spool_done(client, &result, self.cluster.now);
        }
        for at in self.nodes() {
            self.keep_users(at);
            self.turn(at);
        }
    }

    fn turn(&mut self, at: NodeId) {
        let now = self.cluster.now;
        let gateway = self.others.get_mut(&at).unwrap_or(&mut self.first);
        gateway.tick(now);
        if self.resolves {
            gateway.resolve_abandoned_txns(&self.cluster.reactor(at).open_txns(), now);
        }
        for (&(_, connection), link) in self.links.iter_mut().filter(|((own, _), _)| *own == at) {
            if now < link.stalled_until || self.stalled.contains(&(at, link.node)) {
                continue;
            }
            if !link.unsent.is_empty() {
                self.cluster.send(link.node, link.remote, std::mem::take(&mut link.unsent));
            }
            let replies = self.cluster.replies.remove(&link.remote);
            if let Some(bytes) = replies.filter(|_| !self.is_deaf) {
                gateway.on_native_input(connection, &bytes, now);
            }
            if self.random.u64(0..=self.delay_max) == 0 {
                link.stalled_until = now + Micros::from_millis(self.random.u64(0..=self.delay_max));
            }
        }
        if let Some(bytes) = self.cluster.replies.remove(&ConnectionId(BARRIERS + at.0)) {
            for frame in trusted_frames(&AlignedBuf::copy_of(&bytes)) {
                gateway.on_catch_up_read_reply(&parse_reply(&frame).expect("a reply").head);
            }
        }
        gateway.on_keys_changed(self.cluster.changes.remove(&at).unwrap_or_default());
        for message in self.cluster.gateways.entry(at).or_default().drain(..) {
            gateway.on_broker_message(message, now);
        }
        gateway.end_turn();
    }

    fn pump(&mut self) {
        for at in self.nodes() {
            self.perform(at);
        }
    }

    fn perform(&mut self, at: NodeId) {
        let now = self.cluster.now;
        while let Some(output) = self.at(at).poll() {
            match output {
                Output::EditUsers { request_id, request } => {
                    let (author, edit) = *request;
                    self.keepers
                        .entry(at)
                        .or_default()
                        .editor
                        .enqueue(request_id, author, edit, now);
                }
                Output::ExportRdb { .. } => unreachable!("no client sends SYNC"),
                Output::EmbeddedClientIo(Action::Connect { connection, address }) => {
                    let mut nodes = self.cluster.map().nodes.iter();
                    let node = nodes.find(|node| node.client_address == address);
                    let node = node.expect("a node of the cluster").id;
                    if self.cluster.is_up(node) {
                        self.links_made += 1;
                        let remote = ConnectionId(NATIVE + self.links_made);
                        let link = Link { node, remote, unsent: Vec::new(), stalled_until: now };
                        self.links.insert((at, connection), link);
                        self.at(at).on_native_connect(connection, now);
                    } else {
                        self.at(at).on_native_close(connection, now);
                    }
                }
                Output::EmbeddedClientIo(Action::Send { connection }) => self.send(at, connection),
                Output::EmbeddedClientIo(Action::Close { connection }) => {
                    self.links.remove(&(at, connection));
                }
                Output::Send { connection, bytes } => {
                    self.sent.entry(connection).or_default().extend(bytes);
                }
                Output::SendAndReportWritten { connection, .. }
                    if self.stuck.contains(&connection) => {}
                Output::SendAndReportWritten { connection, bytes } => {
                    self.sent.entry(connection).or_default().extend(bytes);
                    self.at(at).on_reply_written(connection);
                }
                Output::Close { connection } | Output::Disconnect { connection, .. } => {
                    self.closed.push(connection);
                    self.at(at).on_close(connection);
                }
                Output::PauseReading { connection } => _ = self.paused.insert(connection),
                Output::ResumeReading { connection } => _ = self.paused.remove(&connection),
                Output::Spool(task) => self.spools.run_task(task),
                Output::PurgeMemory => {}
                Output::PauseKeyRemoval { until } => {
                    self.cluster.step(at, Input::ClientsPaused { until });
                }
                Output::ReportKeyChanges { enabled } => {
                    self.cluster.step(at, Input::TrackKeyChanges { enabled });
                }
                Output::PubSub(message) => self.cluster.step(at, Input::PubSub(message)),
                Output::ToCore { core, .. } => panic!("there is no core {core}"),
            }
        }
        self.at(at).check_invariants();
        while let Some(frame) = self.at(at).take_catch_up_read() {
            if !contains(&frame, self.lost) {
                self.cluster.send(at, ConnectionId(BARRIERS + at.0), frame.to_vec());
            }
        }
    }

    /// Forwards a gateway's frames to a reactor. Handshakes are answered here, in place of the socket layer.
    fn send(&mut self, at: NodeId, connection: ConnectionId) {
        let Link { node, remote, stalled_until, .. } = self.links[&(at, connection)];
        let (now, lost) = (self.cluster.now, self.lost);
        let is_stalled = now < stalled_until || self.stalled.contains(&(at, node));
        let frames = AlignedBuf::copy_of(self.at(at).native_bytes_to_send(connection));
        self.at(at).on_native_bytes_sent(connection, frames.len());
        self.frames.extend_from_slice(&frames);
        self.is_deaf |= contains(&frames, self.deaf_after);
        for frame in trusted_frames(&frames).filter(|frame| !contains(frame.bytes, lost)) {
            if frame.kind != FrameKind::ClientHello {
                let link = self.links.get_mut(&(at, connection)).expect("found above");
                link.unsent.extend(frame.bytes);
                if !is_stalled {
                    self.cluster.send(node, remote, std::mem::take(&mut link.unsent));
                }
                continue;
            }
            let mut reply = Vec::new();
            let (cluster, protocol) = (self.at(at).topology().cluster, PROTOCOL_VERSION);
            ClientHelloReply {
                protocol,
                cluster,
                node,
                core: CoreId(0),
                smp: 1,
                refusal: None,
                admin_port: 0,
            }
            .encode(&mut reply);
            self.at(at).on_native_input(connection, &reply, now);
        }
    }
}

fn on_one_line(replies: &[u8]) -> String {
    String::from_utf8_lossy(replies).replace("\r\n", " ").trim_end().to_owned()
}

fn contains(bytes: &[u8], part: Option<&[u8]>) -> bool {
    part.is_some_and(|part| bytes.windows(part.len()).any(|window| window == part))
}

fn view(cluster: &Cluster) -> TopologyView {
    let map = cluster.map().clone();
    let leader = |group: GroupId| Some((group, cluster.leader(group)?));
    let node = |id: NodeId| {
        let resp_address = Some(format!("h{id}:6379"));
        let plain_address = resp_address.clone();
        (id, NodeView { resp_address, plain_address, is_up: true, ..NodeView::default() })
    };
    TopologyView {
        cluster: ClusterId(7),
        node: map.nodes[0].id,
        port_core: CoreId(0),
        leaders: map.groups.iter().filter_map(|group| leader(group.id)).collect(),
        nodes: map.nodes.iter().map(|info| node(info.id)).collect(),
        map: std::rc::Rc::new(map),
        stats: NodeStats::default(),
    }
}
