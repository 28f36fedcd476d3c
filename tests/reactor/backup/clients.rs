//! Clients that increment and read counters. Their history bounds each counter's value at any moment.

use std::collections::BTreeMap;

use sunstar::base::{ConnectionId, GroupId, Micros, Time};
use sunstar::wire::client::{OperationKind, Outcome, Status, encode_open_session};

use crate::client::{Client, Reply, read_frame, reply_of};
use crate::cluster::{Cluster, G1};

/// After this long without a reply, a client asks another node.
const PATIENCE: Micros = Micros::from_millis(60);

/// A key with one writer and one reader. Both ask random nodes, so followers and all lanes are used.
#[derive(Default)]
pub(super) struct Counter {
    pub(super) key: String,
    number: u64,
    /// The group that the clients assume owns the key.
    group: GroupId,
    sessions: BTreeMap<GroupId, Client>,
    reader: Client,
    /// The connection and send time of the write and of the read in flight.
    sent: [Option<(ConnectionId, Time)>; 2],
    /// Increments acknowledged.
    done: usize,
    /// When each increment was first sent.
    invoked: Vec<Time>,
    /// The values that the writer or the reader received, with their times.
    seen: Vec<(Time, usize)>,
}

impl Counter {
    pub(super) fn new(number: u64) -> Self {
        let (key, reader) = (format!("counter{number}"), Client::reader(1_000 * number, G1));
        Self { key, number, group: G1, reader, ..Self::default() }
    }

    /// The values that a linearizable store can hold at `time`: none below what was seen, none above what was sent.
    pub(super) fn possible_at(&self, time: Time) -> std::ops::RangeInclusive<usize> {
        let seen = self.seen.iter().filter(|seen| seen.0 <= time).map(|seen| seen.1).max();
        seen.unwrap_or(0)..=self.invoked.partition_point(|&invoked| invoked <= time)
    }

    pub(super) fn step(&mut self, cluster: &mut Cluster, random: &mut fastrand::Rng) {
        let [write, read] = self.sent.each_mut().map(|sent| {
            let (connection, since) = (*sent)?;
            let reply = cluster.replies.remove(&connection).map(|bytes| reply_of(&bytes));
            sent.take_if(|_| reply.is_some() || since + PATIENCE < cluster.now);
            reply.filter(|reply| reply.outcome == Outcome::Ok)
        });
        if let Some(reply) = write {
            self.written(cluster.now, &reply);
        }
        if let Some(value) = read.and_then(|reply| number(&reply.answers[0].1)) {
            self.seen.push((cluster.now, value));
        }
        self.send(cluster, random);
    }

    fn written(&mut self, now: Time, reply: &Reply) {
        let client = self.sessions.get_mut(&self.group).expect("it has sent");
        client.sequence += 1;
        match reply.answers.first() {
            None => client.session = reply.session,
            Some((answer, _)) if answer.status == Status::WrongSlot => {
                self.group = GroupId(u32::try_from(answer.number.max(1)).expect("a group"));
            }
            Some((answer, _)) => {
                self.done += 1;
                assert_eq!(usize::try_from(answer.number), Ok(self.done), "{}", self.key);
                self.seen.push((now, self.done));
            }
        }
    }

    fn send(&mut self, cluster: &mut Cluster, random: &mut fastrand::Rng) {
        let (group, now) = (self.group, cluster.now);
        let node = random.choice(cluster.ids()).expect("some node is up");
        if self.sent[0].is_none() {
            let new = || Client::reader(1_000 * self.number + u64::from(group.0), group);
            let client = self.sessions.entry(group).or_insert_with(new);
            let connection = if client.sequence == 0 {
                client.send(cluster, node, &|request, out| encode_open_session(request, group, out))
            } else {
                self.invoked.resize(self.done + 1, now);
                let frame = client.frame(OperationKind::Increment, &self.key, &1_i64.to_le_bytes());
                client.send(cluster, node, &frame)
            };
            self.sent[0] = Some((connection, now));
        }
        if self.sent[1].is_none() && random.u8(..4) == 0 {
            let frame = read_frame(group, &self.key);
            self.sent[1] = Some((self.reader.send(cluster, node, &frame), now));
        }
    }
}

pub(super) fn number(value: &[u8]) -> Option<usize> {
    str::from_utf8(value).ok()?.parse().ok()
}
