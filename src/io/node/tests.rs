//! Tests of a complete in-process node through its network ports.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use sunstar_base::limits::HANDSHAKE_BODY_MAX;
use sunstar_base::{AlignedBuf, ClusterId, GroupId, Incarnation, NodeId};
use sunstar_placement::ShardMap;
use sunstar_testbed::free_address;
use sunstar_wal::SEGMENT_BYTES_MIN;
use sunstar_wire::client::encode_open_session;
use sunstar_wire::frame::{
    Frame, FrameKind, FrameScan, PROTOCOL_VERSION, append_frame, scan_frame,
};
use sunstar_wire::handshake::{
    ClientHello, ClientHelloReply, PeerHello, PeerHelloReply, PeerPurpose, Ping,
};

use super::*;
use crate::config::node_info;
use crate::starting::tests::send_request;

/// A node that serves in threads of this process.
struct TestNode {
    config: NodeConfig,
    node: Arc<StateSharedByCores>,
    thread: JoinHandle<Result<(), RunError>>,
    directory: Option<tempfile::TempDir>,
}

impl TestNode {
    /// Starts node n1 of a two-node cluster whose other node is absent.
    fn start() -> Self {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let config = test_config(directory.path().join("data"));
        Self { directory: Some(directory), ..Self::start_with(config) }
    }

    fn start_with(config: NodeConfig) -> Self {
        let (started, starting) = mpsc::channel();
        let node_config = config.clone();
        let serving = move || {
            serve(node_config, &[], |node| {
                started.send(node).expect("the test waits");
                Ok(|| {})
            })
        };
        let thread = thread::Builder::new().spawn(serving).expect("threads are left");
        let Ok(node) = starting.recv() else {
            panic!("it does not start: {:?}", thread.join());
        };
        // Until the cores are loaded, the node's ports only report recovery progress.
        while !node.startup_reporter.progress.is_loaded() {
            thread::yield_now();
        }
        Self { config, node, thread, directory: None }
    }

    fn stop(self) {
        self.node.stop();
        self.thread.join().expect("no panic").expect("stopped in order");
    }

    fn connect_client(&self) -> Connection {
        Connection::connect(self.config.client_addr)
    }

    fn connect_to_peer_port(&self) -> Connection {
        Connection::connect(self.config.peer_addr)
    }
}

fn test_config(data_dir: PathBuf) -> NodeConfig {
    let node = |id| node_info(id, "127.0.0.1:1", "127.0.0.1:1");
    NodeConfig {
        data_dir,
        client_addr: free_address(),
        peer_addr: free_address(),
        admin_addr: Some(free_address()),
        shard_map: ShardMap::initial(vec![node(1), node(2)], 4).expect("two nodes"),
        initial_groups: 4,
        segment_bytes: SEGMENT_BYTES_MIN,
        ..NodeConfig::default()
    }
}

struct Connection {
    stream: TcpStream,
    received: AlignedBuf,
}

impl Connection {
    fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("it listens");
        Self { stream, received: AlignedBuf::new() }
    }

    fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("it takes what it is sent");
    }

    /// Returns the next frame, or `None` once the node has closed the connection.
    fn receive(&mut self) -> Option<AlignedBuf> {
        loop {
            let scanned =
                scan_frame(&self.received, HANDSHAKE_BODY_MAX).expect("the node speaks well");
            if let FrameScan::Frame(frame) = scanned {
                let copy = AlignedBuf::copy_of(frame.bytes);
                self.received.consume(copy.len());
                return Some(copy);
            }
            let mut bytes = [0; 4096];
            match self.stream.read(&mut bytes) {
                Ok(0) | Err(_) => return None,
                Ok(count) => self.received.extend_from_slice(&bytes[..count]),
            }
        }
    }

    fn greet_as_client(&mut self, cluster: u64, group: u32) -> ClientHelloReply {
        self.send_hello(cluster, group);
        self.hello_reply()
    }

    fn send_hello(&mut self, cluster: u64, group: u32) {
        let (cluster, group) = (ClusterId(cluster), GroupId(group));
        let hello = ClientHello::new(cluster, group);
        self.send(&encode_to_vec(|out| hello.encode(out)));
    }

    fn hello_reply(&mut self) -> ClientHelloReply {
        let reply = self.receive().expect("answered");
        with_parsed_frame(&reply, |frame| ClientHelloReply::parse(frame).expect("a reply"))
    }

    fn greet_as_peer(&mut self, change: impl FnOnce(&mut PeerHello)) -> PeerHelloReply {
        let mut hello = PeerHello {
            protocol: PROTOCOL_VERSION,
            cluster: ClusterId(7),
            node: NodeId(2),
            incarnation: Incarnation(22),
            core: CoreId(0),
            wanted_core: CoreId(0),
            smp: 1,
            wanted_node: NodeId(1),
            purpose: PeerPurpose::FailureDetector,
            epoch: 1,
            address: None,
            nonce: None,
        };
        change(&mut hello);
        self.send(&encode_to_vec(|out| hello.encode(out)));
        let reply = self.receive().expect("answered");
        with_parsed_frame(&reply, |frame| PeerHelloReply::parse(frame).expect("a reply"))
    }

    fn is_closed(&mut self) -> bool {
        self.receive().is_none()
    }
}

fn encode_to_vec(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    bytes
}

fn with_parsed_frame<T>(bytes: &AlignedBuf, read: impl FnOnce(&Frame<'_>) -> T) -> T {
    match scan_frame(bytes, HANDSHAKE_BODY_MAX) {
        Ok(FrameScan::Frame(frame)) => read(&frame),
        other => panic!("not a frame: {other:?}"),
    }
}

#[test]
fn a_client_is_served_by_the_core_of_the_group_it_names() {
    let served = TestNode::start();
    for group in [1, 2, 3, 4, 1] {
        let mut connection = served.connect_client();
        let reply = connection.greet_as_client(7, group);
        assert_eq!(reply.refusal, None);
        assert_eq!((reply.node, reply.smp), (NodeId(1), 2));
        assert_eq!(u32::from(reply.core.0), group % 2, "the home of group {group}");
        // Send a malformed request: the resulting disconnect shows that a reactor received it.
        connection
            .send(&encode_to_vec(|out| append_frame(FrameKind::MapRequest, b"no such table", out)));
        assert!(connection.is_closed());
    }
    assert_eq!(
        served.connect_client().greet_as_client(0, 0).refusal,
        None,
        "any cluster, any core"
    );
    let refused = served.connect_client().greet_as_client(8, 1).refusal.expect("another cluster");
    assert!(refused.contains("cluster"), "{refused}");
    served.stop();
}

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the client waits while this thread starts the cores"
)]
fn client_that_connects_before_the_cores_run_is_accepted() {
    let directory = sunstar_testbed::machine::directory_on_disk();
    let config = NodeConfig { smp: 8, ..test_config(directory.path().join("data")) };
    let (address, mut client) = (config.client_addr, None);
    let served = serve(config, &[], |node| {
        // The first running core passes these connections to cores that are still starting.
        let connections = [1, 2, 3, 4, 5, 6, 7, 8].map(|group| {
            let mut connection = Connection::connect(address);
            connection.send_hello(7, group);
            connection
        });
        client = Some(thread::spawn(move || {
            let refusals = connections.map(|mut connection| connection.hello_reply().refusal);
            node.stop();
            refusals
        }));
        Ok(|| {})
    });
    served.expect("stopped in order");
    assert_eq!(client.expect("it started").join().expect("no panic"), [const { None }; 8]);
}

#[test]
fn frames_are_parsed_regardless_of_fragmentation() {
    let served = TestNode::start();
    let hello = ClientHello::new(ClusterId(7), GroupId(1));
    let mut stream = encode_to_vec(|out| hello.encode(out));
    (0..1_000).for_each(|request| encode_open_session(request, GroupId(99), &mut stream));
    for chunk_size in [1, 7, 1_000, 20_001, stream.len()] {
        let mut connection = served.connect_client();
        connection.stream.set_nodelay(true).unwrap();
        stream.chunks(chunk_size).for_each(|chunk| connection.send(chunk));
        assert!((0..=1_000).all(|_| connection.receive().is_some()), "in pieces of {chunk_size}");
    }
    served.stop();
}

#[test]
fn malformed_bytes_close_the_connection_on_every_port() {
    let served = TestNode::start();
    let body = [0; HANDSHAKE_BODY_MAX + 1];
    let oversized = encode_to_vec(|out| append_frame(FrameKind::ClientHello, &body, out));
    let misplaced = encode_to_vec(|out| append_frame(FrameKind::PeerBatch, &[0; 16], out));
    for bytes in [&[0; 64][..], b"GET / HTTP/1.1\r\n\r\n", &oversized, &misplaced] {
        for mut connection in [served.connect_client(), served.connect_to_peer_port()] {
            connection.send(bytes);
            assert!(connection.is_closed());
        }
    }
    assert_eq!(served.connect_client().greet_as_client(7, 1).refusal, None, "it still serves");
    served.stop();
}

#[test]
fn peer_incarnation_is_remembered_across_restarts() {
    let mut served = TestNode::start();
    let mut connection = served.connect_to_peer_port();
    let reply = connection.greet_as_peer(|_| {});
    assert_eq!((reply.refusal, reply.node, reply.smp), (None, NodeId(1), 2));
    connection.send(&encode_to_vec(|out| Ping { number: 5, ..Ping::default() }.encode(out)));
    let pong = connection.receive().expect("answered");
    with_parsed_frame(&pong, |frame| {
        assert_eq!(frame.kind, FrameKind::Pong);
        assert_eq!(Ping::parse(frame).expect("intact").number, 5);
    });
    let other = |hello: &mut PeerHello| hello.incarnation = Incarnation(23);
    let refused = served.connect_to_peer_port().greet_as_peer(other).refusal.expect("another disk");
    assert!(refused.contains("formatted anew"), "{refused}");

    let (config, directory) = (served.config.clone(), served.directory.take());
    served.stop();
    let again = TestNode::start_with(config);
    assert!(again.connect_to_peer_port().greet_as_peer(other).refusal.is_some(), "it remembers");
    let to_core_1 = |hello: &mut PeerHello| {
        hello.purpose = PeerPurpose::ReplicaLink;
        hello.wanted_core = CoreId(1);
    };
    assert_eq!(again.connect_to_peer_port().greet_as_peer(to_core_1).refusal, None);
    again.stop();
    drop(directory);
}

#[test]
fn admin_port_reports_node_status() {
    let served = TestNode::start();
    let get = |path: &str| {
        let address = served.config.admin_addr.expect("given");
        let request = format!("GET {path} HTTP/1.1\r\nhost: n1\r\nconnection: close\r\n\r\n");
        send_request(address, &request)
    };
    assert!(get("/livez").starts_with("HTTP/1.1 200"));
    assert!(get("/readyz").starts_with("HTTP/1.1 503"), "a majority is missing");
    assert!(get("/nowhere").starts_with("HTTP/1.1 404"));
    let status = get("/status?hash=1");
    let body = status.split("\r\n\r\n").nth(1).expect("a body");
    let status: serde_json::Value = serde_json::from_str(body).expect("JSON");
    assert_eq!(status["node"], 1);
    assert_eq!(status["peers"][0]["up"], false);
    assert_eq!(status["cores"].as_array().expect("cores").len(), 2);
    assert!(status["cores"][1]["groups"][0]["state_hash"].is_string());
    served.stop();
}

#[test]
fn second_node_on_the_same_directory_or_port_fails_to_start() {
    let served = TestNode::start();
    let mut config = served.config.clone();
    let refused = |config: &NodeConfig| {
        let started = serve(config.clone(), &[], |_| Ok(|| {}));
        started.expect_err("the first one serves").to_string()
    };
    assert!(refused(&config).contains("in use by another process"));
    config.data_dir = config.data_dir.with_extension("2");
    assert!(refused(&config).contains("--client-addr"));
    served.stop();
}
