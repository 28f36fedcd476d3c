//! Tests invalid input on every port: the server closes the connection, logs the reason, does not grow, and
//! keeps serving.

use std::net::SocketAddr;

use sunstar::base::checksum::crc32c;
use sunstar::base::{ClusterId, CoreId, GroupId, Incarnation, NodeId};
use sunstar::wire::client::encode_open_session;
use sunstar::wire::frame::{FrameKind, PROTOCOL_VERSION};
use sunstar::wire::handshake::{ClientHello, PeerHello, PeerPurpose};
use sunstar_testbed::{Cluster, Node, wait_until};

use crate::support::{ONE, ONE_SMP2, RawConnection, assert_serves, encoded, testbed};

/// The invalid input that one connection sends.
#[derive(Debug)]
struct Attack {
    name: &'static str,
    /// A valid handshake to send first; may be empty.
    greeting: Vec<u8>,
    bytes: Vec<u8>,
    /// Whether the client half-closes after sending. Otherwise the server must close by itself.
    finishes: bool,
}

#[test]
fn the_client_port_takes_no_harm() {
    let mut cluster = testbed().start(ONE_SMP2);
    let address = cluster.node(0).config().client;
    let mut attacks = on_any_port(&client_hello(PROTOCOL_VERSION, ClusterId(0)));
    attacks.extend([
        attack("another protocol version", client_hello(999, ClusterId(0))),
        attack("another cluster", client_hello(PROTOCOL_VERSION, ClusterId(0xbad))),
        attack("a request before the greeting", open_session()),
    ]);
    withstand(&mut cluster, address, &attacks);
}

#[test]
fn who_says_nothing_is_not_waited_for() {
    let mut cluster = testbed().start(ONE);
    let config = cluster.node(0).config();
    let mut silent = [RawConnection::open(config.client), RawConnection::open(config.peer)];
    for connection in &mut silent {
        connection.assert_closed();
        await_reason(cluster.node(0), "silence", connection.local_address());
    }
}

#[test]
fn the_peer_port_takes_no_harm() {
    let mut cluster = testbed().start(ONE_SMP2);
    let address = cluster.node(0).config().peer;
    let stranger = PeerHello {
        protocol: PROTOCOL_VERSION,
        cluster: ClusterId(0xbad),
        node: NodeId(2),
        incarnation: Incarnation(7),
        core: CoreId(0),
        wanted_core: CoreId(0),
        smp: 1,
        wanted_node: NodeId(1),
        purpose: PeerPurpose::ReplicaLink,
        epoch: 0,
        address: None,
        nonce: None,
    };
    let detector = PeerHello { purpose: PeerPurpose::FailureDetector, ..stranger.clone() };
    let mut attacks = on_any_port(&peer_hello(&stranger));
    attacks.extend([
        attack("a node of another cluster", peer_hello(&stranger)),
        attack("a detector of another cluster", peer_hello(&detector)),
        attack("another protocol version", peer_hello(&PeerHello { protocol: 9, ..stranger })),
        attack("a client at the wrong port", client_hello(PROTOCOL_VERSION, ClusterId(0))),
    ]);
    // The peer port accepts no handshake from this test, so none is sent first.
    for attack in &mut attacks {
        attack.greeting.clear();
    }
    withstand(&mut cluster, address, &attacks);
}

#[test]
fn the_administration_port_takes_no_harm() {
    let mut cluster = testbed().start(ONE);
    let address = cluster.node(0).config().admin;
    let mut endless = b"GET / HTTP/1.1\r\nx: ".to_vec();
    endless.resize(4 << 20, b'x');
    let attacks = [
        attack("random bytes", random(64 << 10)),
        attack("a header without end", endless),
        half("a frame of ours", open_session()),
        half("half a request", b"GET /sta".to_vec()),
    ];
    withstand(&mut cluster, address, &attacks);
}

/// Returns inputs that are invalid on every frame-based port. `greeting` is a valid handshake for the port.
fn on_any_port(greeting: &[u8]) -> Vec<Attack> {
    let after = |attack| Attack { greeting: greeting.to_vec(), ..attack };
    let mut damaged = greeting.to_vec();
    *damaged.last_mut().expect("not empty") ^= 0x40;
    vec![
        attack("random bytes", random(64 << 10)),
        attack("another protocol", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec()),
        attack("a frame said to be huge", header(FrameKind::Write, 1 << 30)),
        attack("a greeting said to be large", header(FrameKind::ClientHello, 1 << 20)),
        half("half a header", greeting[..9].to_vec()),
        half("half a greeting", greeting[..greeting.len() - 8].to_vec()),
        attack("a damaged greeting", damaged),
        after(attack("random bytes later", random(64 << 10))),
        after(attack("a frame said to be huge later", header(FrameKind::Write, 1 << 30))),
        after(half("half a frame later", header(FrameKind::Write, 1 << 20))),
        after(attack("a write of random bytes", whole_frame(FrameKind::Write, &random(4 << 10)))),
        after(attack("a read of random bytes", whole_frame(FrameKind::Read, &random(4 << 10)))),
        after(attack("what only servers send", whole_frame(FrameKind::Reply, &random(256)))),
        after(attack("a peer's frame", whole_frame(FrameKind::PeerBatch, &random(256)))),
    ]
}

/// Sends each invalid input several times, and asserts that the node is unharmed.
fn withstand(cluster: &mut Cluster, address: SocketAddr, attacks: &[Attack]) {
    assert_serves(cluster);
    for attack in attacks {
        strike(address, attack);
    }
    let resident_before = cluster.node(0).process().resident_bytes();
    for _ in 0..5 {
        for attack in attacks {
            await_reason(cluster.node(0), attack.name, strike(address, attack));
        }
    }
    let grown = cluster.node(0).process().resident_bytes().saturating_sub(resident_before);
    assert!(grown < GROWTH_MAX, "grown by {grown} bytes");
    assert!(cluster.node(0).is_running());
    assert_serves(cluster);
}

/// Sends the bad input, waits until the server closes the connection, and returns its source address.
fn strike(address: SocketAddr, attack: &Attack) -> SocketAddr {
    let mut connection = RawConnection::open(address);
    // The server is allowed to close the connection during these writes.
    let _ = connection.send(&attack.greeting);
    let _ = connection.send(&attack.bytes);
    if attack.finishes {
        connection.finish_sending();
    }
    connection.assert_closed();
    connection.local_address()
}

fn await_reason(node: &Node, name: &str, source: SocketAddr) {
    let what = format!("the log says why {source} ({name}) was closed");
    wait_until(&what, || node.log().contains(&source.to_string()));
}

fn attack(name: &'static str, bytes: Vec<u8>) -> Attack {
    Attack { name, greeting: Vec::new(), bytes, finishes: false }
}

/// Returns an input that is only recognised as invalid when the client half-closes.
fn half(name: &'static str, bytes: Vec<u8>) -> Attack {
    Attack { finishes: true, ..attack(name, bytes) }
}

fn client_hello(protocol: u32, cluster: ClusterId) -> Vec<u8> {
    encoded(|out| ClientHello { protocol, ..ClientHello::new(cluster, GroupId(1)) }.encode(out))
}

fn peer_hello(hello: &PeerHello) -> Vec<u8> {
    encoded(|out| hello.encode(out))
}

fn open_session() -> Vec<u8> {
    encoded(|out| encode_open_session(1, GroupId(1), out))
}

fn random(length: usize) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(length as u64);
    (0..length).map(|_| random.u8(..)).collect()
}

/// Returns a frame with a valid header around `body`. `schema/README.md` describes the header.
fn whole_frame(kind: FrameKind, body: &[u8]) -> Vec<u8> {
    assert!(body.len().is_multiple_of(8), "no padding");
    let length = u32::try_from(body.len()).expect("small");
    [&sealed(kind, length, crc32c(body))[..], body].concat()
}

/// Returns a valid frame header without its body.
fn header(kind: FrameKind, length: u32) -> Vec<u8> {
    sealed(kind, length, 0)
}

fn sealed(kind: FrameKind, length: u32, body_crc: u32) -> Vec<u8> {
    let mut bytes = length.to_le_bytes().to_vec();
    bytes.extend([kind as u8, 1, 0, 0]);
    bytes.extend(body_crc.to_le_bytes());
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

/// The allowed growth of resident memory in bytes, far below the sizes that the frames announce.
const GROWTH_MAX: u64 = 8 << 20;
