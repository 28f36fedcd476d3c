//! A minimal native-protocol client that sends one batch at a time.

use sunstar::base::{ConnectionId, GroupId, NodeId, Sequence, SessionId};
use sunstar::wire::client::{
    Answer, Operation, OperationKind, Outcome, RequestBuilder, Status, encode_open_session,
    parse_reply,
};

use super::cluster::{Cluster, for_each_frame};

/// Rounds within which a healthy group answers.
const ROUNDS: usize = 2_000;

/// A decoded reply that owns its data.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) request: u64,
    pub(crate) outcome: Outcome,
    pub(crate) leader: NodeId,
    pub(crate) session: SessionId,
    pub(crate) answers: Vec<(Answer, Vec<u8>)>,
}

/// One client with one session in one group.
#[derive(Default)]
pub(crate) struct Client {
    pub(crate) group: GroupId,
    pub(crate) session: SessionId,
    pub(crate) sequence: u64,
    requests: u64,
    number: u64,
}

impl Client {
    /// Opens a session in `group`.
    pub(crate) fn open(cluster: &mut Cluster, number: u64, group: GroupId) -> Self {
        let mut client = Self::reader(number, group);
        let open = |request, out: &mut Vec<u8>| encode_open_session(request, group, out);
        client.session = client.until_applied(cluster, open).session;
        client
    }

    /// A client that only reads.
    pub(crate) fn reader(number: u64, group: GroupId) -> Self {
        Self { group, session: SessionId(0), sequence: 0, requests: 0, number }
    }

    /// Performs one write, retrying until a leader has applied it.
    pub(crate) fn write(
        &mut self,
        cluster: &mut Cluster,
        kind: OperationKind,
        key: &str,
        value: &[u8],
    ) -> Answer {
        for _ in 0..10 {
            self.sequence += 1;
            let frame = self.frame(kind, key, value);
            let (answer, _) = self.until_applied(cluster, frame).answers[0];
            // `WindowExceeded` means that the write was deferred until memory is available.
            if answer.status != Status::WindowExceeded {
                return answer;
            }
        }
        panic!("{key} is put off again and again");
    }

    /// Opens a session in `group` as client 1, and picks a key that the group owns.
    pub(crate) fn with_key(cluster: &mut Cluster, group: GroupId) -> (Self, String) {
        (Self::open(cluster, 1, group), key_of(cluster, group, "k"))
    }

    /// Sends a write with the next sequence number to `node`, without waiting for the reply.
    pub(crate) fn send_write(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        kind: OperationKind,
        key: &str,
        value: &[u8],
    ) -> ConnectionId {
        self.sequence += 1;
        self.send(cluster, node, &self.frame(kind, key, value))
    }

    pub(crate) fn send_put(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        key: &str,
        value: &[u8],
    ) -> ConnectionId {
        self.send_write(cluster, node, OperationKind::Put, key, value)
    }

    pub(crate) fn put(&mut self, cluster: &mut Cluster, key: &str, value: &[u8]) -> Answer {
        self.write(cluster, OperationKind::Put, key, value)
    }

    /// Sets `key` to `value` in `n` separate writes.
    pub(crate) fn put_times(&mut self, cluster: &mut Cluster, key: &str, n: usize, value: &[u8]) {
        for _ in 0..n {
            self.put(cluster, key, value);
        }
    }

    /// Appends `value` to `key` in `count` separate writes.
    pub(crate) fn append_times(
        &mut self,
        cluster: &mut Cluster,
        key: &str,
        count: usize,
        value: &[u8],
    ) {
        for _ in 0..count {
            self.write(cluster, OperationKind::Append, key, value);
        }
    }

    /// Puts many keys with one frame, retried until a leader has applied it.
    pub(crate) fn write_all(&mut self, cluster: &mut Cluster, keys: &[String], value: &[u8]) {
        let (group, session, first) = (self.group, self.session, Sequence(self.sequence + 1));
        self.sequence += keys.len() as u64;
        self.until_applied(cluster, |request, out| {
            let (mut builder, kind) = (RequestBuilder::new(), OperationKind::Put);
            for (key, sequence) in keys.iter().zip(first.0..) {
                let (sequence, key, expected) = (Sequence(sequence), key.as_bytes(), &[][..]);
                builder.push(&Operation { sequence, kind, flags: 0, key, value, expected });
            }
            builder.encode_write(request, group, session, first, out);
        });
    }

    /// Returns an encoder for the write numbered `self.sequence`, which takes the request number.
    pub(crate) fn frame(
        &self,
        kind: OperationKind,
        key: &str,
        value: &[u8],
    ) -> impl Fn(u64, &mut Vec<u8>) + use<> {
        let (group, session, sequence) = (self.group, self.session, Sequence(self.sequence));
        let (key, value) = (key.as_bytes().to_vec(), value.to_vec());
        move |request, out| {
            let mut builder = RequestBuilder::new();
            let (key, value, expected) = (&key[..], &value[..], &[][..]);
            builder.push(&Operation { sequence, kind, flags: 0, key, value, expected });
            builder.encode_write(request, group, session, sequence, out);
        }
    }

    /// A linearizable read by `node`.
    pub(crate) fn read(&mut self, cluster: &mut Cluster, node: NodeId, key: &str) -> Reply {
        let connection = self.send(cluster, node, &read_frame(self.group, key));
        Self::answer(cluster, connection, ROUNDS).expect("a read is answered")
    }

    /// Reads at the leader until a leader answers.
    pub(crate) fn get(&mut self, cluster: &mut Cluster, key: &str) -> Option<Vec<u8>> {
        loop {
            let leader = cluster.await_leader(ROUNDS, self.group);
            let reply = self.read(cluster, leader, key);
            if reply.outcome == Outcome::Ok {
                let (answer, value) = &reply.answers[0];
                return (answer.status == Status::Ok).then(|| value.clone());
            }
        }
    }

    /// Sends a frame to `node` on a new connection.
    pub(crate) fn send(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        frame: &dyn Fn(u64, &mut Vec<u8>),
    ) -> ConnectionId {
        self.requests += 1;
        let mut bytes = Vec::new();
        frame(self.requests, &mut bytes);
        let connection = ConnectionId(self.number * 1_000_000 + self.requests);
        cluster.send(node, connection, bytes);
        connection
    }

    /// Waits for the reply on `connection`.
    pub(crate) fn answer(
        cluster: &mut Cluster,
        connection: ConnectionId,
        rounds: usize,
    ) -> Option<Reply> {
        for _ in 0..rounds {
            if let Some(bytes) = cluster.replies.remove(&connection) {
                return Some(reply_of(&bytes));
            }
            cluster.round();
        }
        None
    }

    pub(crate) fn until_applied(
        &mut self,
        cluster: &mut Cluster,
        frame: impl Fn(u64, &mut Vec<u8>),
    ) -> Reply {
        for _ in 0..100 {
            let leader = cluster.await_leader(ROUNDS, self.group);
            let connection = self.send(cluster, leader, &frame);
            match Self::answer(cluster, connection, ROUNDS) {
                Some(reply) if reply.outcome == Outcome::Ok => return reply,
                _ => cluster.round(),
            }
        }
        panic!("no leader applied it");
    }

    /// Asserts that every running node returns `value` for `key`.
    pub(crate) fn assert_reads(&mut self, cluster: &mut Cluster, key: &str, value: &[u8]) {
        for node in cluster.ids() {
            let reply = self.read(cluster, node, key);
            assert_eq!(reply.outcome, Outcome::Ok, "{node}");
            assert_eq!(reply.answers[0].1, value, "{node}");
        }
    }
}

/// A key that `group` owns.
pub(crate) fn key_of(cluster: &Cluster, group: GroupId, prefix: &str) -> String {
    let mut keys = (0..1_000_000).map(|i| format!("{prefix}-{i}"));
    keys.find(|key| cluster.group_of(key) == group).expect("every group owns slots")
}

/// The reply that `bytes` hold.
pub(crate) fn reply_of(bytes: &[u8]) -> Reply {
    let mut reply = None;
    for_each_frame(bytes, |frame| {
        let frame = sunstar::wire::frame::scan_trusted(frame).expect("a whole frame");
        let view = parse_reply(&frame).expect("a reply");
        reply = Some(Reply {
            request: view.head.request,
            outcome: view.head.outcome,
            leader: view.head.leader,
            session: view.head.session,
            answers: view.answers().map(|(answer, value)| (answer, value.to_vec())).collect(),
        });
    });
    reply.expect("one frame at least")
}

/// Returns an encoder for a read of `key`, which takes the request number.
pub(crate) fn read_frame(group: GroupId, key: &str) -> impl Fn(u64, &mut Vec<u8>) + use<> {
    let mut builder = RequestBuilder::new();
    builder.push_get(key.as_bytes());
    move |request, out| builder.encode_read(request, group, out)
}
