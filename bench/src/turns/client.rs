//! Clients that write as fast as they are answered.
//!
//! Each has a session in every group, and one frame under way to each. They begin one turn after the
//! other, so that a turn finds some of them answered, as a server does that is asked from many sides.

use std::collections::BTreeMap;

use sunstar::base::{AlignedBuf, ConnectionId, GroupId, NodeId, Sequence, SessionId};
use sunstar::wire::client::{
    Operation, OperationKind, Outcome, ReplyView, RequestBuilder, Status, encode_open_session,
    parse_reply,
};

use super::cluster::{Cluster, for_each_frame};
use super::options::Options;
use crate::error::BenchError;

/// Keys that are written, of all groups together.
const KEYS: usize = 12_000;

/// Turns in which all sessions must have been opened.
const OPENING_TURNS: usize = 100;

/// All clients.
pub(super) struct Clients {
    /// A lane's place is the number of all its requests.
    lanes: Vec<Lane>,
    value: Vec<u8>,
    /// Writes in each frame.
    batch: usize,
    answered: u64,
    builder: RequestBuilder,
}

/// One client's session in one group.
struct Lane {
    group: GroupId,
    leader: NodeId,
    connection: ConnectionId,
    /// 0 until it is open.
    session: SessionId,
    /// Of the group.
    keys: Vec<[u8; 16]>,
    /// Writes sent so far.
    sent: u64,
}

/// Frames of one turn, by node and connection.
type Outbox = BTreeMap<(NodeId, ConnectionId), Vec<u8>>;

impl Clients {
    /// Clients with all their sessions open and so many writes under way, about, as the options say.
    ///
    /// # Errors
    /// If a session cannot be opened.
    pub(super) fn new(cluster: &mut Cluster, options: &Options) -> Result<Self, BenchError> {
        let groups = cluster.groups();
        let keys = keys(cluster, groups.len());
        let lane = |client: usize, &(group, leader): &(GroupId, NodeId)| Lane {
            group,
            leader,
            connection: ConnectionId(client as u64),
            session: SessionId(0),
            keys: keys[&group].clone(),
            sent: 0,
        };
        let of_client = |client| groups.iter().map(move |group| lane(client, group));
        let lanes: Vec<Lane> = (0..options.clients).flat_map(of_client).collect();
        let mut clients = Self {
            batch: (options.outstanding / lanes.len()).max(1),
            lanes,
            value: vec![b'v'; options.value_size],
            answered: 0,
            builder: RequestBuilder::new(),
        };
        clients.open(cluster)?;
        for client in 0..options.clients {
            let mut outbox = Outbox::new();
            let first = client * groups.len();
            (first..first + groups.len()).for_each(|at| clients.write(at, &mut outbox));
            send(cluster, &outbox);
            cluster.turn(|| {});
            clients.turn(cluster)?;
        }
        Ok(clients)
    }

    /// Takes the answers that came in a turn; each lets the next writes leave.
    ///
    /// # Errors
    /// If a write was refused.
    pub(super) fn turn(&mut self, cluster: &mut Cluster) -> Result<(), BenchError> {
        let mut outbox = Outbox::new();
        for_each_reply(cluster, |reply| {
            let refused = reply.answers().find(|(answer, _)| answer.status != Status::Ok);
            if reply.head.outcome != Outcome::Ok || refused.is_some() {
                return Err(BenchError::Failed(format!("a write was refused: {reply:?}")));
            }
            self.answered += reply.len() as u64;
            self.write(number_of(reply), &mut outbox);
            Ok(())
        })?;
        send(cluster, &outbox);
        Ok(())
    }

    /// Writes answered so far.
    pub(super) const fn answered(&self) -> u64 {
        self.answered
    }

    fn open(&mut self, cluster: &mut Cluster) -> Result<(), BenchError> {
        let mut outbox = Outbox::new();
        for (number, lane) in (0..).zip(&self.lanes) {
            let frames = outbox.entry((lane.leader, lane.connection)).or_default();
            encode_open_session(number, lane.group, frames);
        }
        send(cluster, &outbox);
        for _ in 0..OPENING_TURNS {
            cluster.turn(|| {});
            for_each_reply(cluster, |reply| {
                self.lanes[number_of(reply)].session = reply.head.session;
                Ok(())
            })?;
            if self.lanes.iter().all(|lane| lane.session != SessionId(0)) {
                return Ok(());
            }
        }
        Err(BenchError::Failed("not all sessions could be opened".to_owned()))
    }

    /// Adds a lane's next frame to what is sent.
    fn write(&mut self, at: usize, outbox: &mut Outbox) {
        let lane = &mut self.lanes[at];
        let first = lane.sent + 1;
        for _ in 0..self.batch {
            let key = &lane.keys[usize::try_from(lane.sent).expect("64 bits") % lane.keys.len()];
            lane.sent += 1;
            self.builder.push(&Operation {
                sequence: Sequence(lane.sent),
                kind: OperationKind::Put,
                flags: 0,
                key,
                value: &self.value,
                expected: &[],
            });
        }
        let frames = outbox.entry((lane.leader, lane.connection)).or_default();
        let (request, lowest_awaited) = (at as u64, Sequence(first));
        self.builder.encode_write(request, lane.group, lane.session, lowest_awaited, frames);
        self.builder.clear();
    }
}

/// `KEYS`, by group, as many of each.
fn keys(cluster: &Cluster, groups: usize) -> BTreeMap<GroupId, Vec<[u8; 16]>> {
    let mut keys: BTreeMap<GroupId, Vec<[u8; 16]>> = BTreeMap::new();
    let (wanted, mut full) = (KEYS / groups, 0);
    for number in 0_u64.. {
        let key: [u8; 16] = format!("{number:016}").into_bytes().try_into().expect("16 digits");
        let of_group = keys.entry(cluster.group_of(&key)).or_default();
        if of_group.len() < wanted {
            of_group.push(key);
            full += usize::from(of_group.len() == wanted);
        }
        if full == groups {
            break;
        }
    }
    keys
}

fn send(cluster: &mut Cluster, outbox: &Outbox) {
    for (&(node, connection), frames) in outbox {
        cluster.send(node, connection, frames);
    }
}

/// Which lane's request it answers.
fn number_of(reply: &ReplyView<'_>) -> usize {
    usize::try_from(reply.head.request).expect("a lane's place")
}

fn for_each_reply(
    cluster: &mut Cluster,
    mut take: impl FnMut(&ReplyView<'_>) -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    for reply in cluster.take_replies() {
        let mut outcome = Ok(());
        for_each_frame(&AlignedBuf::copy_of(&reply.bytes), |frame| {
            let reply = parse_reply(frame).expect("of a reactor's encoding");
            if outcome.is_ok() {
                outcome = take(&reply);
            }
        });
        outcome?;
    }
    Ok(())
}
