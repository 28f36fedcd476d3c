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
use sunstar_admin::Source;
use sunstar_backup::{Question, Replica, Response};
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_base::{AlignedBuf, ClusterId, CoreId, GroupId, Micros, NodeId};
use sunstar_cli::failure::Failure;
use sunstar_cli::ports;
use sunstar_client::blocking::{Client, ConnectError};
use sunstar_client::{Access, Credentials, Options};
use sunstar_placement::ShardMap;
use sunstar_remote::connection;
use sunstar_remote::master::Master;
use sunstar_tls::Stream;
use sunstar_wire::WireError;
use sunstar_wire::client::{Outcome, encode_map_request, parse_reply};
use sunstar_wire::frame::{Frame, FrameKind, PROTOCOL_VERSION, Scan, scan};
use sunstar_wire::handshake::{ClientHello, ClientHelloReply};
use sunstar_wire::map::{ClusterView, parse_map_reply};

use super::progress::now;

/// For connecting, and for each read and write.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long notices that a group is busy prolong the wait for one reply. After that the caller's own timeout counts.
const BUSY_MAX: Duration = Duration::from_secs(10);

/// Between two sendings of repeated questions.
const REPEAT_INTERVAL: Duration = Duration::from_millis(250);

const CHECK_ADDRESSES: &str =
    "the client addresses in `sunstar ctl nodes` must lead to those nodes from this machine";

/// One connection to each core that is needed.
#[derive(Default)]
pub(super) struct Links {
    addresses: BTreeMap<NodeId, String>,
    /// The nodes at whose addresses another cluster answered the last attempt to connect.
    strangers: BTreeSet<NodeId>,
    /// How many cores each node said it has.
    cores: BTreeMap<NodeId, u16>,
    open: BTreeMap<(NodeId, CoreId), Link>,
    /// The position of the node that is asked for the map.
    informant: usize,
    /// The number of the last request. None is used twice, and 0 is that of notices.
    request: u64,
    /// The user and TLS, and the cluster that every connection must reach.
    access: Access,
    /// The thread that repeats questions. It ends when the sender is dropped.
    repeater: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Links {
    /// The links to the cluster that the command line names.
    pub(super) fn new(master: &Master) -> Result<Self, Failure> {
        // A large cluster has more cores than the 1,024 descriptors that a shell usually allows.
        let maximum = getrlimit(Resource::Nofile).maximum;
        _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
        let addresses =
            master.view()?.nodes.into_iter().map(|it| (it.node, it.client_address)).collect();
        let access = connection::access().clone().with_cluster(master.cluster()?);
        Ok(Self { addresses, access, ..Self::default() })
    }

    /// The links of a node to its own cluster. What the process was started with may have been reloaded since.
    pub(super) fn of_node(source: &Source) -> Self {
        let mut access = Access::default().with_cluster(source.cluster);
        (access.credentials, access.tls) = (Some(source.credentials.clone()), source.tls.clone());
        Self { addresses: source.nodes.iter().cloned().collect(), access, ..Self::default() }
    }

    /// A native client of the same cluster.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let addresses: Vec<_> = self.addresses.values().collect();
        Client::connect_with(&addresses, Options::default(), &self.access).map_err(|error| {
            match error {
                ConnectError::Refused(_) => {
                    Failure::unreachable(format!("{error}; {CHECK_ADDRESSES}"))
                }
                _ => Failure::unreachable(error),
            }
        })
    }

    /// Asks another node for the next map: this one may be cut off from the others.
    pub(super) const fn distrust_map(&mut self) {
        self.informant += 1;
    }

    pub(super) fn map(&mut self) -> Result<ClusterView, String> {
        let nodes: Vec<_> = self.addresses.keys().copied().collect();
        let mut failures = Vec::new();
        for _ in &nodes {
            let node = nodes[self.informant % nodes.len()];
            match self.link(Replica { node, group: GroupId(1) }).and_then(Link::map) {
                Ok(map) => {
                    let nodes = map.nodes.iter().map(|it| (it.node, it.client_address.clone()));
                    self.addresses = nodes.collect();
                    return Ok(map);
                }
                Err(error) => failures.push(self.lose(node, &error)),
            }
            self.distrust_map();
        }
        Err(format!("no client port answers: {}", failures.join(", ")))
    }

    /// Whether another cluster has answered in place of every node.
    pub(super) fn is_cluster_replaced(&self) -> bool {
        self.addresses.keys().all(|node| self.strangers.contains(node))
    }

    /// See [`Host::exchange`](sunstar_backup::Host::exchange).
    pub(super) fn exchange(
        &mut self,
        questions: &[(Replica, Question)],
    ) -> Vec<Result<Response, String>> {
        let (mut failures, first) = (BTreeMap::new(), self.request + 1);
        self.request += questions.len() as u64;
        for ((replica, question), request) in questions.iter().zip(first..) {
            let Entry::Vacant(failure) = failures.entry(replica.node) else { continue };
            match self.link(*replica) {
                Ok(link) => {
                    question.encode(request, replica.group, &mut link.unsent);
                    link.awaited.insert(request);
                }
                Err(error) => drop(failure.insert(error)),
            }
        }
        let mut responses = BTreeMap::new();
        self.on_each(&mut failures, Link::flush);
        self.on_each(&mut failures, |link| link.receive_responses(&mut responses));
        let failures: BTreeMap<_, _> =
            failures.iter().map(|(&node, error)| (node, self.lose(node, error))).collect();
        let failure = |node| failures.get(&node).cloned().unwrap_or_else(|| "no reply".to_owned());
        let nodes = questions.iter().map(|(replica, _)| replica.node).zip(first..);
        nodes
            .map(|(node, request)| responses.remove(&request).ok_or_else(|| failure(node))?)
            .collect()
    }

    /// See [`Host::repeat`](sunstar_backup::Host::repeat). Exchanges block, so a thread with its own links does it.
    pub(super) fn repeat(&mut self, questions: &[(Replica, Question)], limit: Micros) {
        if let Some((stop, repeater)) = self.repeater.take() {
            drop(stop);
            let _ = repeater.join();
        }
        if questions.is_empty() {
            return;
        }
        let (addresses, access) = (self.addresses.clone(), self.access.clone());
        let (questions, (stop, stopped)) = (questions.to_vec(), mpsc::channel());
        let work = move || {
            let mut links = Self { addresses, access, ..Self::default() };
            links.send_until(&questions, Duration::from_micros(limit.0), &stopped);
        };
        // Without the thread, the attempt at a cut fails at worst.
        let repeater = thread::Builder::new().name("backup-pause".to_owned()).spawn(work);
        self.repeater = repeater.ok().map(|repeater| (stop, repeater));
    }

    fn send_until(
        &mut self,
        questions: &[(Replica, Question)],
        limit: Duration,
        stopped: &Receiver<()>,
    ) {
        let (begun, mut failures) = (now(), BTreeMap::new());
        while begun.elapsed() < limit {
            for (replica, question) in questions {
                let Entry::Vacant(failure) = failures.entry(replica.node) else { continue };
                let sent = self.link(*replica).and_then(|link| {
                    question.encode(1, replica.group, &mut link.unsent);
                    link.flush()
                });
                if let Err(error) = sent {
                    failure.insert(error);
                }
            }
            if stopped.recv_timeout(REPEAT_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        // No question is to arrive after those that the caller sends next.
        self.on_each(&mut failures, Link::await_arrival);
    }

    /// Skips the nodes that have failed, so that each costs one timeout at most.
    fn on_each(
        &mut self,
        failures: &mut BTreeMap<NodeId, io::Error>,
        mut work: impl FnMut(&mut Link) -> io::Result<()>,
    ) {
        for (&(node, _), link) in &mut self.open {
            if let Entry::Vacant(failure) = failures.entry(node)
                && let Err(error) = work(link)
            {
                failure.insert(error);
            }
        }
    }

    fn link(&mut self, Replica { group, node }: Replica) -> io::Result<&mut Link> {
        let known = self.cores.get(&node).map(|&smp| (node, ShardMap::home_core(group, smp)));
        if let Some(key) = known.filter(|key| self.open.contains_key(key)) {
            return Ok(self.open.get_mut(&key).expect("looked at above"));
        }
        let address = self.addresses.get(&node).ok_or(ErrorKind::AddrNotAvailable)?;
        self.strangers.remove(&node);
        let (link, hello) = Link::open(address, &self.access, group)?;
        // A node that is starting may not know its cluster yet, and refuses everybody.
        if hello.cluster != ClusterId(0) && !self.access.cluster.accepts(hello.cluster) {
            self.strangers.insert(node);
            let (found, meant) = (hello.cluster.0, self.access.cluster.0);
            return Err(io::Error::other(format!(
                "another cluster answers: {found:016x}, not {meant:016x}; {CHECK_ADDRESSES}"
            )));
        }
        if let Some(refusal) = hello.refusal {
            return Err(io::Error::other(refusal));
        }
        self.cores.insert(node, hello.smp.max(1));
        Ok(self.open.entry((node, hello.core)).or_insert(link))
    }

    /// Closes all connections to a node, so that no late reply is taken for a new one. Returns the reason in words.
    fn lose(&mut self, node: NodeId, error: &io::Error) -> String {
        self.open.retain(|key, _| key.0 != node);
        let address = self.addresses.get(&node).map_or("its address", String::as_str);
        match error.kind() {
            ErrorKind::WouldBlock => format!("{address} did not answer in time"),
            ErrorKind::UnexpectedEof => format!(
                "{address} closed the connection (the node has stopped, or is too old for backups)"
            ),
            _ => format!("{address}: {error}"),
        }
    }
}

struct Link {
    stream: Box<dyn Stream>,
    unsent: Vec<u8>,
    /// The requests whose replies are still to come.
    awaited: BTreeSet<u64>,
}

impl Link {
    /// Connects to the core that has `group`. The reply may be a refusal.
    fn open(
        address: &str,
        access: &Access,
        group: GroupId,
    ) -> io::Result<(Self, ClientHelloReply)> {
        let stream = ports::connect(address, access, TIMEOUT)?;
        let credentials = access.credentials.as_ref().map(Credentials::parts);
        let mut link = Self { stream, unsent: Vec::new(), awaited: BTreeSet::new() };
        ClientHello { protocol: PROTOCOL_VERSION, cluster: access.cluster, group }
            .encode_with(credentials, &mut link.unsent);
        link.flush()?;
        let hello = link.receive(ClientHelloReply::parse)?;
        Ok((link, hello))
    }

    fn map(&mut self) -> io::Result<ClusterView> {
        encode_map_request(0, &mut self.unsent);
        self.flush()?;
        Ok(self.receive(parse_map_reply)?.1)
    }

    /// Waits until the core has read all that was sent, and drops the replies.
    fn await_arrival(&mut self) -> io::Result<()> {
        encode_map_request(0, &mut self.unsent);
        self.flush()?;
        while self.receive(|frame| Ok(frame.kind == FrameKind::Reply))? {}
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&std::mem::take(&mut self.unsent))
    }

    fn receive_responses(
        &mut self,
        responses: &mut BTreeMap<u64, Result<Response, String>>,
    ) -> io::Result<()> {
        while !self.awaited.is_empty() {
            let (request, response) = self.receive(|frame| {
                parse_reply(frame).map(|reply| (reply.head.request, Response::of(&reply)))
            })?;
            if !self.awaited.remove(&request) {
                return Err(io::Error::other("it sent a reply that was not asked for"));
            }
            responses.insert(request, response);
        }
        Ok(())
    }

    /// Parses the next frame that is no notice.
    fn receive<T>(
        &mut self,
        parse: impl FnOnce(&Frame<'_>) -> Result<T, WireError>,
    ) -> io::Result<T> {
        let (mut buffer, begun) = (AlignedBuf::new(), now());
        loop {
            match scan(&buffer, CLIENT_FRAME_BODY_MAX).map_err(io::Error::other)? {
                Scan::Frame(frame) if is_notice(&frame) => {
                    if begun.elapsed() >= BUSY_MAX {
                        return Err(io::Error::other("a group is busy with a long command"));
                    }
                    buffer = AlignedBuf::new();
                }
                Scan::Frame(frame) => return parse(&frame).map_err(io::Error::other),
                Scan::Incomplete { needed } => {
                    let filled = buffer.len();
                    buffer.resize(needed);
                    self.stream.read_exact(&mut buffer.as_mut_slice()[filled..])?;
                }
            }
        }
    }
}

/// Whether the frame only says that a group is still working on a long command.
fn is_notice(frame: &Frame<'_>) -> bool {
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

    const REPLICA: Replica = Replica { group: GroupId(1), node: NodeId(1) };

    /// Links to a node that sends these replies, each at the index of its request.
    fn links_hearing(replies: &[(u64, Outcome)]) -> (Links, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let (mut node, mut bytes) = (listener.accept().unwrap().0, Vec::new());
        for &(request, outcome) in replies {
            let (mut builder, index) = (ReplyBuilder::new(), Index(request));
            if outcome == Outcome::Ok {
                builder.push(Answer { status: Status::Ok, number: 0, index, position: 0 }, None);
            }
            let (group, session, leader) = (REPLICA.group, SessionId(0), REPLICA.node);
            let head = ReplyHead { request, group, outcome, session, leader, epoch: 1 };
            builder.encode(&head, &mut bytes);
        }
        node.write_all(&bytes).unwrap();
        let link = Link { stream: Box::new(stream), unsent: Vec::new(), awaited: BTreeSet::new() };
        let (cores, open) =
            ([(REPLICA.node, 1)].into(), [((REPLICA.node, CoreId(0)), link)].into());
        (Links { cores, open, ..Links::default() }, node)
    }

    fn read(links: &mut Links, count: usize) -> Vec<Option<u64>> {
        let responses = links.exchange(&vec![(REPLICA, Question::Read); count]);
        responses.into_iter().map(|it| Some(it.ok()?.index.0)).collect()
    }

    #[test]
    fn notices_answer_no_question() {
        let (notice, reply) = ((0, Outcome::Overloaded), |request| (request, Outcome::Ok));
        let (mut links, _node) =
            links_hearing(&[notice, reply(2), notice, notice, reply(1), notice, reply(3)]);
        assert_eq!(read(&mut links, 2), [Some(1), Some(2)]);
        assert_eq!(read(&mut links, 1), [Some(3)]);
    }

    #[test]
    fn a_reply_to_an_earlier_question_ends_the_link() {
        let (mut links, _node) = links_hearing(&[(1, Outcome::Ok), (1, Outcome::Ok)]);
        assert_eq!([read(&mut links, 1), read(&mut links, 1)], [[Some(1)], [None]]);
        assert!(links.open.is_empty());
    }
}
