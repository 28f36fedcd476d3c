//! Redis clients of a gateway on the first node. Each sends its next command when it has the reply to the last.

use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;

use sunstar::base::{ClusterId, ConnectionId, CoreId, Micros, NodeId, Time};
use sunstar::resp::{
    Gateway, NodeStats, NodeView, Output, Settings, TopologyView, Transport, TransportOutput,
};
use sunstar::wire::frame::{FrameKind, PROTOCOL_VERSION, scan_trusted};
use sunstar::wire::handshake::ClientHelloReply;

use super::cluster::Cluster;
use super::options::{Command, Options};
use crate::error::BenchError;

/// Keys that are written and read, at most.
const KEYS_MAX: usize = 12_000;

/// Bytes of all their values, at most.
const VALUES_MAX: usize = 8 << 20;

struct Clients {
    /// Its sockets are named by their connections and the nodes that they reach.
    transport: Transport<(ConnectionId, NodeId)>,
    /// Commands that the gateway gets in the next turn.
    unsent: Vec<(ConnectionId, Vec<u8>)>,
    /// Replies that the clients have not looked at.
    replies: Vec<(ConnectionId, Vec<u8>)>,
    keys: Vec<String>,
    value: String,
    sent: usize,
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
) -> Result<usize, BenchError> {
    cluster.await_newest_version()?;
    let mut clients = Clients::new(cluster, options);
    while clients.sent < 2 * clients.keys.len() {
        clients.send_next(if command == Command::Get { Command::Set } else { command })?;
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
            core_count: 1,
            admin_port: 0,
            native_address: map.nodes[0].client_address.clone(),
            listeners: Vec::new(),
            proxies_commands: true,
            command_timeout: Micros::from_secs(4),
            seed: 1,
            started_at: Time(0),
            wall_clock_offset_us: 0,
            memory_max: 1 << 30,
            process_id: 1,
            run_id: "0".repeat(40),
            directory: String::new(),
            keepalive_seconds: 300,
            secure_random: |bytes| bytes.fill(0),
        };
        let (leaders, own) = (cluster.groups(), map.nodes[0].id);
        let is_led_here = |key: &String| leaders.contains(&(cluster.group_of(key.as_bytes()), own));
        let keys = (0_u64..u64::MAX).map(|number| format!("{number:016}"));
        let keys = keys.filter(|key| !options.local || is_led_here(key));
        let keys = keys.take(KEYS_MAX.min(VALUES_MAX / options.value_size.max(1))).collect();
        let up = NodeView { is_up: true, ..NodeView::default() };
        let view = TopologyView {
            cluster: ClusterId(7),
            node: own,
            port_core: CoreId(0),
            leaders: leaders.into_iter().collect(),
            nodes: map.nodes.iter().map(|node| (node.id, up.clone())).collect(),
            map: Rc::new(map),
            stats: NodeStats::default(),
        };
        let (mut gateway, address) =
            (Gateway::new(settings, view), SocketAddr::from(([127, 0, 0, 1], 1)));
        gateway.enable_cross_group_txns();
        let connections = (1..=options.outstanding as u64).map(ConnectionId);
        let replies = connections.map(|connection| {
            gateway.on_connect(connection, (address, address), 0, cluster.now());
            (connection, Vec::new())
        });
        let (replies, value) = (replies.collect(), "v".repeat(options.value_size));
        Self {
            transport: Transport::new(gateway),
            unsent: Vec::new(),
            replies,
            keys,
            value,
            sent: 0,
        }
    }

    /// Each client that was answered makes its next command.
    fn send_next(&mut self, command: Command) -> Result<(), BenchError> {
        for (connection, mut bytes) in self.replies.drain(..) {
            if bytes.starts_with(b"-") || bytes.starts_with(b"$-1") {
                return Err(BenchError::Failed(format!("a reply was {}", bytes.escape_ascii())));
            }
            let (key, value) = (&self.keys[self.sent % self.keys.len()], &self.value);
            let size = value.len();
            bytes.clear();
            let written = match command {
                Command::Get => write!(bytes, "*2\r\n$3\r\nGET\r\n$16\r\n{key}\r\n"),
                Command::Set => {
                    write!(bytes, "*3\r\n$3\r\nSET\r\n$16\r\n{key}\r\n${size}\r\n{value}\r\n")
                }
                Command::Hset => write!(
                    bytes,
                    "*4\r\n$4\r\nHSET\r\n$16\r\n{key}\r\n$5\r\nfield\r\n${size}\r\n{value}\r\n"
                ),
            };
            written.expect("it is written to memory");
            self.unsent.push((connection, bytes));
            self.sent += 1;
        }
        Ok(())
    }

    fn turn(&mut self, cluster: &mut Cluster) {
        cluster.turn(|| {});
        let (now, transport) = (cluster.now(), &mut self.transport);
        transport.gateway.tick(now);
        for reply in cluster.take_replies() {
            transport.on_remote_bytes(reply.connection, &reply.bytes, now);
        }
        for local in cluster.take_local_replies() {
            transport.on_local_replies(local.connection, local.replies, now);
        }
        for (connection, bytes) in self.unsent.drain(..) {
            transport.gateway.on_input(connection, &bytes, now);
        }
        transport.gateway.end_turn();
        while let Some(output) = transport.poll(now, &NodeStats::default) {
            match output {
                TransportOutput::Gateway(Output::Send { connection, bytes }) => {
                    self.replies.push((connection, bytes));
                }
                TransportOutput::ToLocalReactor(connection) => {
                    transport
                        .visit_frames(connection, |frame| cluster.send_locally(connection, frame));
                }
                TransportOutput::Dial(connection, address) => {
                    let node = cluster.map().nodes.iter().find(|it| it.client_address == address);
                    let socket = (connection, node.expect("one of the map's").id);
                    transport.finish_dial(connection, Some(socket), now);
                }
                TransportOutput::SendToRemote((connection, node), bytes) => {
                    if scan_trusted(&bytes).is_some_and(|it| it.kind == FrameKind::ClientHello) {
                        transport.on_remote_bytes(connection, &welcome(node), now);
                    } else {
                        cluster.send(node, connection, &bytes);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Another node's answer to a greeting, which comes from its sockets and not from its reactor.
fn welcome(node: NodeId) -> Vec<u8> {
    let (mut reply, cluster, core) = (Vec::new(), ClusterId(7), CoreId(0));
    ClientHelloReply {
        protocol: PROTOCOL_VERSION,
        cluster,
        node,
        core,
        smp: 1,
        refusal: None,
        admin_port: 0,
    }
    .encode(&mut reply);
    reply
}
