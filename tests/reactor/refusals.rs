//! Tests frames that can be served only in part: some are rejected whole, and others are answered per command.

use sunstar::base::{ConnectionId, GroupId, Sequence, SessionId};
use sunstar::wire::client::{
    Operation, OperationKind, Outcome, RequestBuilder, Status, encode_open_session,
};

use super::client::{Client, key_of, reply_of};
use super::cluster::{Cluster, G1, G2, N1, for_each_frame};

const CONNECTION: ConnectionId = ConnectionId(7);
const PUT: OperationKind = OperationKind::Put;
const DELETE: OperationKind = OperationKind::Delete;

/// One node with two groups, a client's session in the first, and three keys in it.
struct Setting {
    cluster: Cluster,
    session: SessionId,
    sequence: u64,
    requests: u64,
    keys: [String; 3],
    /// Frames to be sent in one go.
    frames: Vec<u8>,
}

impl Setting {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(1, 2, 256 << 10, seed);
        cluster.await_led(2_000, 2);
        let mut client = Client::open(&mut cluster, 1, G1);
        let keys = ["a", "b", "c"].map(|prefix| key_of(&cluster, G1, prefix));
        for key in &keys {
            client.write(&mut cluster, PUT, key, b"before");
        }
        let (session, sequence) = (client.session, client.sequence);
        Self { cluster, session, sequence, requests: 0, keys, frames: Vec::new() }
    }

    fn write(&mut self, group: GroupId, operations: &[(OperationKind, &str)]) {
        let mut builder = RequestBuilder::new();
        let lowest = Sequence(self.sequence + 1);
        for &(kind, key) in operations {
            self.sequence += 1;
            let (sequence, key) = (Sequence(self.sequence), key.as_bytes());
            let value: &[u8] = if kind == DELETE { b"" } else { b"after" };
            builder.push(&Operation { sequence, kind, flags: 0, key, value, expected: &[] });
        }
        self.requests += 1;
        builder.encode_write(self.requests, group, self.session, lowest, &mut self.frames);
    }

    fn read(&mut self, keys: &[&str]) {
        let mut builder = RequestBuilder::new();
        for key in keys {
            builder.push_get(key.as_bytes());
        }
        self.requests += 1;
        builder.encode_read(self.requests, G1, &mut self.frames);
    }

    fn open_session(&mut self) {
        self.requests += 1;
        encode_open_session(self.requests, G1, &mut self.frames);
    }

    /// Sends all queued frames at once. Returns each frame's outcome and command statuses, in the order of sending.
    fn outcomes(&mut self) -> Vec<(Outcome, Vec<Status>)> {
        self.cluster.send(N1, CONNECTION, std::mem::take(&mut self.frames));
        let mut outcomes = std::collections::BTreeMap::new();
        for _ in 0..200 {
            self.cluster.round();
            let bytes = self.cluster.replies.remove(&CONNECTION).unwrap_or_default();
            for_each_frame(&bytes, |frame| {
                let reply = reply_of(frame);
                let statuses = reply.answers.iter().map(|(answer, _)| answer.status).collect();
                outcomes.insert(reply.request, (reply.outcome, statuses));
            });
        }
        assert_eq!(outcomes.len() as u64, self.requests, "each frame is answered once");
        self.requests = 0;
        outcomes.into_values().collect()
    }
}

/// A command that does not grow the state runs, regardless of the other commands in its frame.
#[test]
fn without_memory_each_command_has_its_own_fate() {
    let mut setting = Setting::new(1);
    setting.cluster.restart_with_memory(1);
    setting.cluster.await_led(2_000, 2);
    let [a, b, _] = setting.keys.clone();
    let new = key_of(&setting.cluster, G1, "new");
    // The first write is deferred while the group finds out that no memory is left.
    setting.write(G1, &[(PUT, &new)]);
    assert_eq!(setting.outcomes(), [(Outcome::Ok, vec![Status::WindowExceeded])]);
    setting.write(G1, &[(PUT, &new), (DELETE, &a), (PUT, &b)]);
    let statuses = vec![Status::MemoryFull, Status::Ok, Status::Ok];
    assert_eq!(setting.outcomes(), [(Outcome::Ok, statuses)]);
}

/// Without room in the log nothing can be written, not even that something is deleted.
#[test]
fn without_room_on_the_disk_writes_are_refused_and_reads_are_not() {
    let mut setting = Setting::new(2);
    setting.cluster.full.insert(N1);
    let [a, b, _] = setting.keys.clone();
    for _ in 0..1_000 {
        if setting.cluster.status(N1).disk_full {
            break;
        }
        setting.write(G1, &[(PUT, &a), (PUT, &b)]);
        setting.outcomes();
    }
    assert!(setting.cluster.status(N1).disk_full);
    setting.write(G1, &[(DELETE, &a), (PUT, &b)]);
    setting.sequence -= 2;
    setting.write(G1, &[(DELETE, &a)]);
    setting.sequence -= 1;
    setting.read(&[&a, &b]);
    setting.open_session();
    let outcomes = setting.outcomes();
    for refused in [0, 1, 3] {
        assert_eq!(outcomes[refused], (Outcome::DiskFull, vec![]), "frame {refused}");
    }
    assert_eq!(outcomes[2], (Outcome::Ok, vec![Status::Ok; 2]));
}

/// A key of another group fails only its own command.
#[test]
fn keys_of_another_group_are_answered_one_by_one() {
    let mut setting = Setting::new(3);
    let [a, b, _] = setting.keys.clone();
    let foreign = key_of(&setting.cluster, G2, "f");
    setting.write(G1, &[(PUT, &a), (PUT, &foreign), (DELETE, &b)]);
    setting.read(&[&a, &foreign, &b]);
    let outcomes = setting.outcomes();
    assert_eq!(outcomes[0], (Outcome::Ok, vec![Status::Ok, Status::WrongSlot, Status::Ok]));
    assert_eq!(outcomes[1].0, Outcome::Ok);
    assert_eq!(outcomes[1].1[1], Status::WrongSlot);
}
