//! Redis clients of a gateway on the first node. Each sends its next command when it has the reply to the last.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;

use sunstar::base::{AlignedBuf, ClusterId, ConnectionId, CoreId, Micros, NodeId, Time};
use sunstar::client::core::Action;
use sunstar::resp::{Gateway, NodeFigures, NodeView, Output, Settings, View};
use sunstar::wire::frame::{FrameKind, PROTOCOL_VERSION};
use sunstar::wire::handshake::ClientHelloReply;

use super::Options;
use super::cluster::{Cluster, for_each_frame};
use crate::error::BenchError;

/// Keys that are written and read.
const KEYS: u64 = 12_000;

/// What the clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Command {
    Set,
    Get,
}

struct Clients {
    gateway: Gateway,
    /// Whom each of the gateway's own connections reaches.
    nodes: BTreeMap<ConnectionId, NodeId>,
    /// Commands that the gateway gets in the next turn.
    unsent: Vec<(ConnectionId, Vec<u8>)>,
    /// Replies that the clients have not looked at.
    replies: Vec<(ConnectionId, Vec<u8>)>,
    value: String,
    sent: u64,
}

/// Writes every key, and then has the clients send `command` for the turns of one measurement. Returns how many were
/// answered in those.
///
/// # Errors
/// If a command failed.
pub(super) fn work(
    options: &Options,
    cluster: &mut Cluster,
    command: Command,
) -> Result<u64, BenchError> {
    let mut clients = Clients::new(cluster, options);
    while clients.sent < 2 * KEYS {
        clients.send_next(Command::Set)?;
        clients.turn(cluster);
    }
    let before = clients.sent;
    for _ in 0..options.turns {
        clients.send_next(command)?;
        turn_to_count(&mut clients, cluster);
    }
    Ok(clients.sent - before)
}

/// The reactors and the gateway, by a name that can be told to a profiler.
#[inline(never)]
fn turn_to_count(clients: &mut Clients, cluster: &mut Cluster) {
    clients.turn(cluster);
}

impl Clients {
    fn new(cluster: &Cluster, options: &Options) -> Self {
        let map = cluster.map().clone();
        let settings = Settings {
            core: 0,
            smp: 1,
            client_address: map.nodes[0].client_address.clone(),
            doors: Vec::new(),
            forward: true,
            patience: Micros::from_secs(4),
            seed: 1,
            started: Time(0),
            wall_offset: 0,
            memory: 1 << 30,
            process: 1,
            run: "0".repeat(40),
            directory: String::new(),
            keepalive_seconds: 300,
            unguessable: |bytes| bytes.fill(0),
        };
        let up = NodeView { resp_address: None, is_up: true, since: Time(0) };
        let view = View {
            cluster: ClusterId(7),
            node: map.nodes[0].id,
            leaders: cluster.groups().into_iter().collect(),
            nodes: map.nodes.iter().map(|node| (node.id, up.clone())).collect(),
            map: Rc::new(map),
            figures: NodeFigures::default(),
        };
        let (mut gateway, address) =
            (Gateway::new(settings, view), SocketAddr::from(([127, 0, 0, 1], 1)));
        let connections = (1..=options.outstanding as u64).map(ConnectionId);
        let replies = connections.map(|connection| {
            gateway.connected(connection, (address, address), 0, cluster.now());
            (connection, Vec::new())
        });
        let (replies, value) = (replies.collect(), "v".repeat(options.value_size));
        Self { gateway, nodes: BTreeMap::new(), unsent: Vec::new(), replies, value, sent: 0 }
    }

    /// Each client that was answered makes its next command.
    fn send_next(&mut self, command: Command) -> Result<(), BenchError> {
        for (connection, mut bytes) in self.replies.drain(..) {
            if bytes.starts_with(b"-") || bytes.starts_with(b"$-1") {
                return Err(BenchError::Failed(format!("a reply was {}", bytes.escape_ascii())));
            }
            let (key, value) = (self.sent % KEYS, &self.value);
            bytes.clear();
            let written = match command {
                Command::Get => write!(bytes, "*2\r\n$3\r\nGET\r\n$16\r\n{key:016}\r\n"),
                Command::Set => {
                    let size = value.len();
                    write!(bytes, "*3\r\n$3\r\nSET\r\n$16\r\n{key:016}\r\n${size}\r\n{value}\r\n")
                }
            };
            written.expect("it is written to memory");
            self.unsent.push((connection, bytes));
            self.sent += 1;
        }
        Ok(())
    }

    fn turn(&mut self, cluster: &mut Cluster) {
        cluster.turn(|| {});
        let now = cluster.now();
        self.gateway.tick(now);
        for reply in cluster.take_replies() {
            self.gateway.core_received(reply.connection, &reply.bytes, now);
        }
        for (connection, bytes) in self.unsent.drain(..) {
            self.gateway.received(connection, &bytes, now);
        }
        self.gateway.end_turn();
        while let Some(output) = self.gateway.poll() {
            match output {
                Output::Send { connection, bytes } => self.replies.push((connection, bytes)),
                Output::Core(Action::Connect { connection, address }) => {
                    let node = cluster.map().nodes.iter().find(|it| it.client_address == address);
                    self.nodes.insert(connection, node.expect("one of the map's").id);
                    self.gateway.core_connected(connection, now);
                }
                Output::Core(Action::Send { connection }) => self.pass_on(connection, cluster),
                _ => {}
            }
        }
    }

    /// Greetings are answered here, as sockets do; the rest is for the reactors.
    fn pass_on(&mut self, connection: ConnectionId, cluster: &mut Cluster) {
        let (node, frames) =
            (self.nodes[&connection], AlignedBuf::copy_of(self.gateway.core_unsent(connection)));
        self.gateway.core_sent(connection, frames.len());
        for_each_frame(&frames, |frame| {
            if frame.kind != FrameKind::ClientHello {
                return cluster.send(node, connection, frame.bytes);
            }
            let (mut reply, now, protocol) = (Vec::new(), cluster.now(), PROTOCOL_VERSION);
            let (cluster, core) = (ClusterId(7), CoreId(0));
            ClientHelloReply { protocol, cluster, node, core, smp: 1, refusal: None }
                .encode(&mut reply);
            self.gateway.core_received(connection, &reply, now);
        });
    }
}
