//! Connections to the cluster's client ports.
//!
//! A backup talks to particular replicas and must not be redirected, so it cannot use the native client.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sunstar_admin::BackupSource;
use sunstar_backup::{ReplicaId, Request, Response};
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::{AlignedBuf, ClusterId, CoreId, GroupId, Micros, NodeId};
use sunstar_cli::failure::Failure;
use sunstar_cli::ports;
use sunstar_client::blocking::{Client, ConnectError};
use sunstar_client::{Access, Credentials, Options};
use sunstar_placement::ShardMap;
use sunstar_remote::connection;
use sunstar_remote::master::MasterClient;
use sunstar_tls::Stream;
use sunstar_wire::WireError;
use sunstar_wire::client::{Outcome, encode_map_request, parse_reply};
use sunstar_wire::frame::{Frame, FrameKind, FrameScan, scan_frame};
use sunstar_wire::handshake::{ClientHello, ClientHelloReply};
use sunstar_wire::map::{ClusterView, parse_map_reply};

use super::progress::now;

/// The timeout for connecting, and for each read and write.
const IO_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for one reply while a group reports being busy. After that, the caller's timeout applies.
const BUSY_GROUP_REPLY_WAIT_MAX: Duration = Duration::from_secs(10);

/// The interval at which the background thread resends its requests.
const RESEND_INTERVAL: Duration = Duration::from_millis(250);

const WRONG_ADDRESS_HINT: &str =
    "the client addresses in `sunstar ctl nodes` must lead to those nodes from this machine";

/// A pool with one connection per core, each opened on demand.
#[derive(Default)]
pub(super) struct LinkPool {
    addresses: BTreeMap<NodeId, String>,
    /// The nodes at whose addresses another cluster answered the last attempt to connect.
    wrong_cluster_nodes: BTreeSet<NodeId>,
    /// The number of cores that each node reported.
    core_count_by_node: BTreeMap<NodeId, u16>,
    connections: BTreeMap<(NodeId, CoreId), Link>,
    /// The index in `addresses` (modulo its length) of the node from which the shard map is fetched.
    shard_map_node_index: usize,
    /// The ID of the last request. IDs are never reused, and 0 is reserved for a group's "still busy" messages.
    last_request_id: u64,
    /// The credentials, the TLS settings, and the ID of the cluster that every connection must reach.
    cluster_access: Access,
    /// The thread that periodically resends requests. It exits when the sender is dropped.
    resend_thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl LinkPool {
    /// Creates a connection pool for the cluster named on the command line.
    pub(super) fn new(master: &MasterClient) -> Result<Self, Failure> {
        // Raise the open-file limit: with one connection per core, a large cluster exceeds the usual 1,024.
        let maximum = getrlimit(Resource::Nofile).maximum;
        _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let addresses =
            master.placement()?.nodes.into_iter().map(|it| (it.node, it.client_address)).collect();
        let cluster_access = connection::auth_and_tls().clone().with_cluster(master.cluster_id()?);
        Ok(Self { addresses, cluster_access, ..Self::default() })
    }

    /// Creates the pool with which a node backs up its own cluster. `source` has the current, reloadable credentials
    /// and TLS.
    pub(super) fn for_own_cluster(source: &BackupSource) -> Self {
        let mut cluster_access = Access::default().with_cluster(source.cluster);
        (cluster_access.credentials, cluster_access.tls) =
            (Some(source.credentials.clone()), source.tls.clone());
        Self {
            addresses: source.client_addresses.iter().cloned().collect(),
            cluster_access,
            ..Self::default()
        }
    }

    pub(super) fn connect_client(&self, options: Options) -> Result<Client, Failure> {
        let addresses: Vec<_> = self.addresses.values().collect();
        let client = Client::connect_with(&addresses, options, &self.cluster_access);
        client.map_err(|error| match error {
            ConnectError::Refused(_) => {
                Failure::no_response(format!("{error}; {WRONG_ADDRESS_HINT}"))
            }
            _ => Failure::no_response(error),
        })
    }

    /// Selects a different node for the next shard map fetch, because the current one may be partitioned.
    pub(super) const fn switch_shard_map_node(&mut self) {
        self.shard_map_node_index += 1;
    }

    pub(super) fn fetch_map(&mut self) -> Result<ClusterView, String> {
        let nodes: Vec<_> = self.addresses.keys().copied().collect();
        let mut failures = Vec::new();
        for _ in &nodes {
            let node = nodes[self.shard_map_node_index % nodes.len()];
            let replica = ReplicaId { node, group: GroupId(1) };
            match self.get_or_connect(replica).and_then(Link::fetch_map) {
                Ok(map) => {
                    let nodes = map.nodes.iter().map(|it| (it.node, it.client_address.clone()));
                    self.addresses = nodes.collect();
                    return Ok(map);
                }
                Err(error) => failures.push(self.disconnect(node, &error)),
            }
            self.switch_shard_map_node();
        }
        Err(format!("no client port answers: {}", failures.join(", ")))
    }

    /// Returns whether a different cluster has answered at every node's address.
    pub(super) fn is_cluster_replaced(&self) -> bool {
        self.addresses.keys().all(|node| self.wrong_cluster_nodes.contains(node))
    }

    /// Sends each request to its replica, then waits for all responses or errors.
    pub(super) fn request_all(
        &mut self,
        requests: &[(ReplicaId, Request)],
    ) -> Vec<Result<Response, String>> {
        let (mut failures, first) = (BTreeMap::new(), self.last_request_id + 1);
        self.last_request_id += requests.len() as u64;
        for ((replica, body), request) in requests.iter().zip(first..) {
            let Entry::Vacant(failure) = failures.entry(replica.node) else { continue };
            match self.get_or_connect(*replica) {
                Ok(link) => {
                    body.encode(request, replica.group, &mut link.send_buffer);
                    link.in_flight_ids.insert(request);
                }
                Err(error) => drop(failure.insert(error)),
            }
        }
        let mut responses = BTreeMap::new();
        self.for_each_link(&mut failures, Link::flush);
        self.for_each_link(&mut failures, |link| link.receive_responses(&mut responses));
        let failures: BTreeMap<_, _> =
            failures.iter().map(|(&node, error)| (node, self.disconnect(node, error))).collect();
        let failure = |node| failures.get(&node).cloned().unwrap_or_else(|| "no reply".to_owned());
        let nodes = requests.iter().map(|(replica, _)| replica.node).zip(first..);
        nodes
            .map(|(node, request)| responses.remove(&request).ok_or_else(|| failure(node))?)
            .collect()
    }

    /// Implements [`BackupIo::repeat`](sunstar_backup::BackupIo::repeat): keeps resending `requests` from a thread with
    /// its own connections, because the calling thread blocks on I/O.
    pub(super) fn resend_in_background(
        &mut self,
        requests: &[(ReplicaId, Request)],
        limit: Micros,
    ) {
        if let Some((stop, handle)) = self.resend_thread.take() {
            drop(stop);
            let _ = handle.join();
        }
        if requests.is_empty() {
            return;
        }
        let (addresses, cluster_access) = (self.addresses.clone(), self.cluster_access.clone());
        let (requests, (stop, stopped)) = (requests.to_vec(), mpsc::channel());
        let work = move || {
            let mut links = Self { addresses, cluster_access, ..Self::default() };
            links.resend_until_stopped(&requests, Duration::from_micros(limit.0), &stopped);
        };
        // Ignore a failure to spawn the resend thread: at worst, this attempt at a consistent snapshot fails.
        let handle = thread::Builder::new().name("backup-pause".to_owned()).spawn(work);
        self.resend_thread = handle.ok().map(|handle| (stop, handle));
    }

    fn resend_until_stopped(
        &mut self,
        requests: &[(ReplicaId, Request)],
        limit: Duration,
        stopped: &Receiver<()>,
    ) {
        let (started, mut failures) = (now(), BTreeMap::new());
        while started.elapsed() < limit {
            for (replica, body) in requests {
                let Entry::Vacant(failure) = failures.entry(replica.node) else { continue };
                let sent = self.get_or_connect(*replica).and_then(|link| {
                    body.encode(1, replica.group, &mut link.send_buffer);
                    link.flush()
                });
                if let Err(error) = sent {
                    failure.insert(error);
                }
            }
            if stopped.recv_timeout(RESEND_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        // Wait until the resent requests are delivered, so that none arrives after the backup's next requests.
        self.for_each_link(&mut failures, Link::wait_for_delivery);
    }

    /// Runs `work` on each connection. Skips nodes that have failed, so that each costs at most one timeout.
    fn for_each_link(
        &mut self,
        failures: &mut BTreeMap<NodeId, io::Error>,
        mut work: impl FnMut(&mut Link) -> io::Result<()>,
    ) {
        for (&(node, _), link) in &mut self.connections {
            if let Entry::Vacant(failure) = failures.entry(node)
                && let Err(error) = work(link)
            {
                failure.insert(error);
            }
        }
    }

    fn get_or_connect(&mut self, ReplicaId { group, node }: ReplicaId) -> io::Result<&mut Link> {
        let core_count = self.core_count_by_node.get(&node);
        let known = core_count.map(|&smp| (node, ShardMap::core_of_group(group, smp)));
        if let Some(key) = known.filter(|key| self.connections.contains_key(key)) {
            return Ok(self.connections.get_mut(&key).expect("looked at above"));
        }
        let address = self.addresses.get(&node).ok_or(ErrorKind::AddrNotAvailable)?;
        self.wrong_cluster_nodes.remove(&node);
        let (link, hello) = Link::open(address, &self.cluster_access, group)?;
        // A starting node may not know its cluster ID yet (0), and rejects all clients.
        if hello.cluster != ClusterId(0) && !self.cluster_access.cluster.accepts(hello.cluster) {
            self.wrong_cluster_nodes.insert(node);
            let (found, expected) = (hello.cluster.0, self.cluster_access.cluster.0);
            return Err(io::Error::other(format!(
                "another cluster answers: {found:016x}, not {expected:016x}; {WRONG_ADDRESS_HINT}"
            )));
        }
        if let Some(refusal) = hello.refusal {
            return Err(io::Error::other(refusal));
        }
        self.core_count_by_node.insert(node, hello.smp.max(1));
        Ok(self.connections.entry((node, hello.core)).or_insert(link))
    }

    /// Closes all connections to a node, so that no late reply is mistaken for a new one. Returns an error message.
    fn disconnect(&mut self, node: NodeId, error: &io::Error) -> String {
        self.connections.retain(|key, _| key.0 != node);
        let address = self.addresses.get(&node).map_or("its address", String::as_str);
        match error.kind() {
            ErrorKind::WouldBlock => format!("{address} did not answer in time"),
            ErrorKind::UnexpectedEof => format!("{address} closed the connection"),
            _ => format!("{address}: {error}"),
        }
    }
}

struct Link {
    stream: Box<dyn Stream>,
    send_buffer: Vec<u8>,
    in_flight_ids: BTreeSet<u64>,
}

impl Link {
    /// Connects to the core that hosts `group`. The returned handshake reply may be a rejection.
    fn open(
        address: &str,
        access: &Access,
        group: GroupId,
    ) -> io::Result<(Self, ClientHelloReply)> {
        let stream = ports::connect(address, access, IO_TIMEOUT)?;
        let credentials = access.credentials.as_ref().map(Credentials::parts);
        let mut link = Self { stream, send_buffer: Vec::new(), in_flight_ids: BTreeSet::new() };
        ClientHello::new(access.cluster, group)
            .encode_with_credentials(credentials, &mut link.send_buffer);
        link.flush()?;
        let hello = link.receive(ClientHelloReply::parse)?;
        Ok((link, hello))
    }

    fn fetch_map(&mut self) -> io::Result<ClusterView> {
        encode_map_request(0, &mut self.send_buffer);
        self.flush()?;
        Ok(self.receive(parse_map_reply)?.1)
    }

    /// Waits until the server has read all requests sent so far, and discards the replies.
    fn wait_for_delivery(&mut self) -> io::Result<()> {
        encode_map_request(0, &mut self.send_buffer);
        self.flush()?;
        while self.receive(|frame| Ok(frame.kind == FrameKind::Reply))? {}
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&std::mem::take(&mut self.send_buffer))
    }

    fn receive_responses(
        &mut self,
        responses: &mut BTreeMap<u64, Result<Response, String>>,
    ) -> io::Result<()> {
        while !self.in_flight_ids.is_empty() {
            let (request, response) = self.receive(|frame| {
                parse_reply(frame).map(|reply| (reply.head.request, Response::from_reply(&reply)))
            })?;
            if !self.in_flight_ids.remove(&request) {
                return Err(io::Error::other("it sent a reply that was not asked for"));
            }
            responses.insert(request, response);
        }
        Ok(())
    }

    /// Reads and parses the next frame, skipping busy notices.
    fn receive<T>(
        &mut self,
        parse: impl FnOnce(&Frame<'_>) -> Result<T, WireError>,
    ) -> io::Result<T> {
        let (mut buffer, started) = (AlignedBuf::new(), now());
        loop {
            match scan_frame(&buffer, CLIENT_FRAME_BODY_MAX).map_err(io::Error::other)? {
                FrameScan::Frame(frame) if is_group_busy_notice(&frame) => {
                    if started.elapsed() >= BUSY_GROUP_REPLY_WAIT_MAX {
                        return Err(io::Error::other("a group is busy with a long command"));
                    }
                    buffer = AlignedBuf::new();
                }
                FrameScan::Frame(frame) => return parse(&frame).map_err(io::Error::other),
                FrameScan::Incomplete { total_needed } => {
                    let filled = buffer.len();
                    buffer.resize(total_needed);
                    self.stream.read_exact(&mut buffer.as_mut_slice()[filled..])?;
                }
            }
        }
    }
}

/// Whether the frame only says that a group is still working on a long command.
fn is_group_busy_notice(frame: &Frame<'_>) -> bool {
    frame.kind == FrameKind::Reply
        && parse_reply(frame)
            .is_ok_and(|reply| (reply.head.request, reply.head.outcome) == (0, Outcome::Overloaded))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use sunstar_base::{Index, SessionId};
    use sunstar_wire::client::{Answer, ReplyBuilder, ReplyHead, Status};

    const TEST_REPLICA: ReplicaId = ReplicaId { group: GroupId(1), node: NodeId(1) };

    /// Connects to a mock node that sends `replies`. Each reply's log index equals its request ID.
    fn connect_to_mock(replies: &[(u64, Outcome)]) -> (LinkPool, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_read_timeout(Some(IO_TIMEOUT)).unwrap();
        let (mut node, mut bytes) = (listener.accept().unwrap().0, Vec::new());
        for &(request, outcome) in replies {
            let (mut builder, index) = (ReplyBuilder::new(), Index(request));
            if outcome == Outcome::Ok {
                builder.push(Answer { status: Status::Ok, number: 0, index, position: 0 }, None);
            }
            let (group, session, leader) = (TEST_REPLICA.group, SessionId(0), TEST_REPLICA.node);
            let head = ReplyHead { request, group, outcome, session, leader, epoch: 1 };
            builder.encode(&head, &mut bytes);
        }
        node.write_all(&bytes).unwrap();
        let link = Link {
            stream: Box::new(stream),
            send_buffer: Vec::new(),
            in_flight_ids: BTreeSet::new(),
        };
        let (core_count_by_node, connections) =
            ([(TEST_REPLICA.node, 1)].into(), [((TEST_REPLICA.node, CoreId(0)), link)].into());
        (LinkPool { core_count_by_node, connections, ..LinkPool::default() }, node)
    }

    fn send_reads(links: &mut LinkPool, count: usize) -> Vec<Option<u64>> {
        let responses = links.request_all(&vec![(TEST_REPLICA, Request::ReadIndex); count]);
        responses.into_iter().map(|it| Some(it.ok()?.index.0)).collect()
    }

    #[test]
    fn busy_notices_are_not_taken_for_replies() {
        let (notice, reply) = ((0, Outcome::Overloaded), |request| (request, Outcome::Ok));
        let (mut links, _node) =
            connect_to_mock(&[notice, reply(2), notice, notice, reply(1), notice, reply(3)]);
        assert_eq!(send_reads(&mut links, 2), [Some(1), Some(2)]);
        assert_eq!(send_reads(&mut links, 1), [Some(3)]);
    }

    #[test]
    fn stale_reply_closes_the_connection() {
        let (mut links, _node) = connect_to_mock(&[(1, Outcome::Ok), (1, Outcome::Ok)]);
        assert_eq!([send_reads(&mut links, 1), send_reads(&mut links, 1)], [[Some(1)], [None]]);
        assert!(links.connections.is_empty());
    }
}
