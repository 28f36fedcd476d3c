//! Serves the peer port before the cores run: drives [`Bootstrap`], and contacts the founding node in case it is
//! bootstrapping.
//!
//! Each inbound and outbound connection has its own thread, which blocks for at most `IO_TIMEOUT` at a time.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use sunstar_acl::{Acl, PeerSecrets};
use sunstar_base::limits::{HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX};
use sunstar_base::{AlignedBuf, Freshness, Incarnation, NodeId, UserTable};
use sunstar_peering::{
    Bootstrap, CallerExchange, FoundingConfig, InitialState, NewCluster, PeerCloseReason, StartMode,
};
use sunstar_reactor::map_bytes::decode_map;
use sunstar_tls::Stream;
use sunstar_wire::frame::{Frame, FrameKind, FrameScan, PROTOCOL_VERSION, scan_frame};
use sunstar_wire::handshake::{Nonce, PeerHello, PeerHelloReply, PeerPurpose};

use super::error::RunError;
use crate::config::NodeConfig;
use crate::data_dir::{LockedDir, RecoveryProgress, StoredMap};
use crate::security::{PortKind, Security};
use crate::starting::{StartupReporter, negotiate_tls, set_timeouts};
use crate::system::process::{fill_secure_random, random_nonzero};
use crate::system::{Clock, threads};

/// How often the peer port is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long another node may take to accept a connection, or to send the next bytes.
const IO_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay before each attempt to contact the node that creates the cluster, which waits far longer for peers.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The maximum number of inbound handshakes read concurrently. Others wait in the listen queue.
const HANDSHAKES_MAX: usize = 64;

enum DiscoveryEvent {
    HelloReceived(PeerHello),
    ReplyReceived(NodeId, String, Result<PeerHelloReply, String>),
}

/// Returns the settings for discovering the cluster, or `None` if the data directory already identifies it.
///
/// # Errors
/// If the stored map cannot be read.
pub(super) fn discovery_settings(
    config: &NodeConfig,
    directory: &LockedDir,
) -> Result<Option<FoundingConfig>, RunError> {
    let Some(founding) = config.bootstrap_settings else { return Ok(None) };
    if !directory.is_formatted() {
        return Ok(Some(founding));
    }
    // A founding node that rejoined with a new disk must rediscover its peers until it has stored a shard map.
    let lacks_map = config.initial_groups == 0 && StoredMap::read(&config.data_dir)?.is_none();
    Ok(lacks_map.then_some(FoundingConfig { state: InitialState::Existing, ..founding }))
}

/// Waits until the node knows its cluster, and returns `config` with that cluster's identity, groups and map.
///
/// # Errors
/// If the cluster does not match the settings, or a thread cannot be spawned.
pub(super) fn discover_cluster(
    mut config: NodeConfig,
    founding: FoundingConfig,
    peer_port: &TcpListener,
    reporter: &StartupReporter,
    clock: Clock,
) -> Result<NodeConfig, RunError> {
    let listed = config.shard_map.nodes.iter().map(|node| (node.id, node.peer_address.clone()));
    let lanes = config.possible_lane_counts.clone();
    let mut bootstrap =
        Bootstrap::new(clock.now(), config.node, listed, founding, lanes, config.election_timeout);
    let ((report, events), mut calls) = (channel(), Vec::new());
    tracing::info!(node = %config.node, "the data directory names no cluster: looking for one");
    loop {
        if let Some(security) = config.reloader.poll() {
            config.security = security;
        }
        accept_peers(peer_port, &config.security, &report, &mut calls)?;
        for (address, request) in bootstrap.tick(clock.now()) {
            let (security, report) = (config.security.clone(), report.clone());
            let secrets = peer_secrets(&config, &UserTable::default(), config.is_born_closed());
            threads::spawn("inquiry", move || {
                let reply = exchange_hello(&address, &request, &security, &secrets);
                let reply = reply.map_err(|error| format!("{address}: {error}"));
                _ = report.send(DiscoveryEvent::ReplyReceived(request.wanted_node, address, reply));
            })?;
        }
        for event in events.recv_timeout(POLL_INTERVAL).into_iter().chain(events.try_iter()) {
            match event {
                DiscoveryEvent::HelloReceived(hello) => bootstrap.handle_hello(clock.now(), hello),
                DiscoveryEvent::ReplyReceived(node, address, reply) => {
                    bootstrap.handle_reply(clock.now(), node, &address, reply);
                }
            }
        }
        if let Some(origin) = bootstrap.decision()? {
            return config_for_cluster(config, &bootstrap, origin);
        }
        reporter.report_discovering(bootstrap.wait_reason());
    }
}

/// Completes `config` for the cluster that was found or founded.
fn config_for_cluster(
    config: NodeConfig,
    bootstrap: &Bootstrap,
    origin: StartMode,
) -> Result<NodeConfig, RunError> {
    if matches!(origin, StartMode::Rejoin(..)) {
        let node = config.node;
        tracing::warn!(
            "the cluster knows {node} by another data directory. If that one is lost, let this one in with \
             `sunstar ctl member replace {node}`, or wait for --replace-after"
        );
    }
    let random = u32::try_from(random_nonzero() >> 32).expect("half of the bits");
    let new_cluster = NewCluster {
        nodes: config.shard_map.nodes.clone(),
        group_count: config.initial_groups,
        random_id_bits: random,
    };
    let found = bootstrap
        .cluster_for_start_mode(origin, new_cluster, decode_map)
        .map_err(io::Error::other)?;
    let (cluster, founding) = (found.cluster, Some(found.founding_config));
    let (shard_map, initial_groups) = (found.shard_map, found.initial_group_count);
    Ok(NodeConfig { cluster, bootstrap_settings: founding, shard_map, initial_groups, ..config })
}

/// While this node loads its data, keeps contacting the node that created the cluster, until that node responds.
///
/// If that node lost its disk in a power failure, it has nothing to load and is up long before the others. Without this
/// contact, it would assume that they do not exist.
///
/// # Errors
/// If the thread cannot be spawned.
#[expect(clippy::disallowed_methods, reason = "the cores do not run yet, and tell nobody")]
pub(super) fn dial_founder(
    config: &NodeConfig,
    incarnation: Incarnation,
    secrets: PeerSecrets,
    progress: Arc<RecoveryProgress>,
) -> io::Result<()> {
    let (map, security) = (&config.shard_map, config.security.clone());
    let founder = map.meta.founders.first().filter(|&&founder| founder != config.node);
    let Some(founder) = founder.and_then(|&founder| map.node(founder)).cloned() else {
        return Ok(());
    };
    let hello = PeerHello {
        protocol: PROTOCOL_VERSION,
        cluster: config.cluster,
        node: config.node,
        incarnation,
        smp: config.core_count(),
        wanted_node: founder.id,
        purpose: PeerPurpose::FailureDetector,
        epoch: map.epoch,
        address: config.own_info().map(|me| me.peer_address.clone()),
        ..PeerHello::default()
    };
    let dial = move || {
        let address = &founder.peer_address;
        loop {
            std::thread::sleep(RETRY_DELAY);
            if progress.is_loaded() || exchange_hello(address, &hello, &security, &secrets).is_ok()
            {
                return;
            }
        }
    };
    threads::spawn("founder", dial).map(drop)
}

/// What the node proves and requires before its cores run, with the table of users on its disk.
pub(super) fn peer_secrets(
    config: &NodeConfig,
    users: &UserTable,
    is_born_closed: bool,
) -> PeerSecrets {
    let mut acl = Acl::new(config.security.auth_policy, Freshness::Unconfirmed);
    acl.update_users(users, Freshness::Unconfirmed);
    config.peer_secrets(&config.security, &acl, is_born_closed)
}

fn accept_peers(
    peer_port: &TcpListener,
    security: &Security,
    report: &Sender<DiscoveryEvent>,
    calls: &mut Vec<JoinHandle<()>>,
) -> io::Result<()> {
    calls.retain(|thread| !thread.is_finished());
    while calls.len() < HANDSHAKES_MAX
        && let Ok((stream, address)) = peer_port.accept()
    {
        let (security, report) = (security.clone(), report.clone());
        calls.push(threads::spawn("call", move || match read_hello(stream, &security) {
            Ok(hello) => _ = report.send(DiscoveryEvent::HelloReceived(hello)),
            Err(error) => tracing::debug!(%address, %error, "peer connection closed"),
        })?);
    }
    Ok(())
}

fn read_hello(stream: TcpStream, security: &Security) -> io::Result<PeerHello> {
    let mut stream = negotiate_tls(stream, security, PortKind::Peer, IO_TIMEOUT)?;
    read_frame(&mut stream, &mut AlignedBuf::new(), HANDSHAKE_BODY_MAX, |it| {
        Ok(PeerHello::parse(it)?)
    })
}

fn exchange_hello(
    address: &str,
    hello: &PeerHello,
    security: &Security,
    secrets: &PeerSecrets,
) -> io::Result<PeerHelloReply> {
    let mut connected = Err(ErrorKind::NotFound.into());
    for candidate in address.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&candidate, IO_TIMEOUT));
    }
    let stream = connected?;
    set_timeouts(&stream, IO_TIMEOUT)?;
    let mut stream: Box<dyn Stream> = match security.outbound_tls() {
        Some(tls) => tls.connect(address)?.over(stream),
        None => Box::new(stream),
    };
    let (mut nonce, mut received) = (Nonce::default(), AlignedBuf::new());
    fill_secure_random(&mut nonce);
    let (mut exchange, mut bytes) = CallerExchange::begin(hello.clone(), secrets, nonce);
    loop {
        stream.write_all(&bytes)?;
        stream.flush()?;
        let reply = read_frame(&mut stream, &mut received, PEER_FRAME_BODY_MAX, |frame| {
            if frame.kind != FrameKind::PeerProof {
                return Ok(Some(PeerHelloReply::parse(frame)?));
            }
            bytes = exchange.handle_proof(secrets, frame)?;
            Ok(None)
        })?;
        if let Some(reply) = reply {
            return Ok(exchange.vet_reply(secrets, reply));
        }
    }
}

/// Reads and parses the next frame. `received` keeps the bytes behind it.
fn read_frame<T>(
    stream: &mut impl Read,
    received: &mut AlignedBuf,
    body_max: usize,
    parse: impl FnOnce(&Frame<'_>) -> Result<T, PeerCloseReason>,
) -> io::Result<T> {
    let mut bytes = [0; 4_096];
    loop {
        let scanned = scan_frame(received, body_max).map_err(io::Error::other)?;
        if let FrameScan::Frame(frame) = scanned {
            let parsed = parse(&frame).map_err(io::Error::other);
            *received = AlignedBuf::copy_of(&received[frame.bytes.len()..]);
            return parsed;
        }
        match stream.read(&mut bytes)? {
            0 => return Err(io::Error::other("it does not know its cluster yet")),
            count => received.extend_from_slice(&bytes[..count]),
        }
    }
}

#[cfg(test)]
mod tests {
    use sunstar_placement::ShardMap;

    use super::*;
    use crate::config::node_info;

    #[test]
    fn recovering_node_retries_an_unresponsive_founder() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer_address = listener.local_addr().unwrap().to_string();
        let nodes = vec![node_info(1, "n1:1", &peer_address), node_info(2, "n2:1", "n2:2")];
        let shard_map = ShardMap::initial(nodes, 1).unwrap();
        let config = NodeConfig { node: NodeId(2), shard_map, ..NodeConfig::default() };
        let progress = Arc::new(RecoveryProgress::new(1));
        dial_founder(&config, Incarnation(9), PeerSecrets::default(), progress.clone()).unwrap();
        for _ in 0..2 {
            let hello = read_hello(listener.accept().unwrap().0, &config.security).unwrap();
            assert_eq!((hello.cluster, hello.wanted_node), (config.cluster, NodeId(1)));
            assert_eq!(hello.address.as_deref(), Some("n2:2"));
        }
        progress.mark_core_loaded();
    }
}
