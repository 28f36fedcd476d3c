//! One core's broker: fans requests out, and adds their answers up.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Micros, NodeId, PeerCore, Time};
use sunstar_wire::pubsub::{
    Answer, Batch, BatchId, Interest, Kind, Notifications, Packet, Request,
};

use super::stream::{Parcel, RESEND_AFTER, Stream};

/// Bytes in flight to another node, about. Raft's messages may have to wait behind them.
pub(super) const REMOTE_FLIGHT: usize = 256 << 10;
/// Bytes in flight to another core of this node or to the gateway, about.
const LOCAL_FLIGHT: usize = 1 << 20;

/// How long a core's replies wait for a script's message to arrive. Other clients wait too, so it
/// is shorter than a publisher's timeout.
const ORDER_TIMEOUT: Micros = Micros::from_millis(100);

/// Whom a broker exchanges packets with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Party {
    Gateway,
    Core(CoreId),
    /// Another node's core. The number is taken modulo that node's cores.
    Peer(PeerCore),
}

/// Who gets the answers of a job.
#[derive(Clone, Copy)]
enum Asker {
    Ticket(u64),
    Broker(Party, BatchId),
}

/// Requests whose answers are being collected.
struct Job {
    asker: Asker,
    answers: Vec<Answer>,
    /// How many streams still hold a parcel of this job.
    awaited: usize,
}

/// Whether batches can be sent to a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    Up,
    Down,
    Removed,
}

#[derive(Default)]
pub(crate) struct Broker {
    core: CoreId,
    smp: u16,
    run: u64,
    /// Numbers jobs and batches.
    numbered: u64,
    jobs: BTreeMap<u64, Job>,
    /// The streams by destination; only those that have something to deliver.
    streams: VecMap<Party, Stream>,
    /// The newest batch of each other node's core and, once it is served, its answers.
    received: VecMap<PeerCore, (BatchId, Option<Vec<Answer>>)>,
    pub(super) setting: Notifications,
    /// The messages that each core of this node has last asked for. A core that has not asked gets all.
    interests: VecMap<CoreId, Interest>,
    /// The numbers of batches with scripts' messages that may not have arrived everywhere, each
    /// with the end of the wait for it.
    scripted: VecDeque<(u64, Time)>,
    /// When `flush` is due.
    due: Option<Time>,
    /// The packets to send at the end of the turn.
    pub(super) packets: Vec<(Party, Packet)>,
    /// The outcomes of the gateway's tickets; `None` for one that was refused.
    pub(super) outcomes: Vec<(u64, Option<Vec<Answer>>)>,
}

impl Broker {
    /// `run` must differ from that of the core's last start, and from those of all other cores.
    pub(crate) fn new(core: CoreId, smp: u16, run: u64) -> Self {
        Self { core, smp, run, ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.into_iter().chain(self.scripted.front().map(|&(_, until)| until)).min()
    }

    /// Takes the value of `notify-keyspace-events` that the cluster has stored, if any.
    pub(crate) fn configure(&mut self, stored: Option<Notifications>) {
        self.setting = self.setting.max(stored.unwrap_or_default());
    }

    /// Notes that the batch just submitted has a script's message, which replies must wait for.
    pub(super) fn note_scripted(&mut self, now: Time) {
        self.scripted.push_back((self.numbered, now + ORDER_TIMEOUT));
    }

    /// The numbers of the batches with scripts' messages that a responsive gateway has yet to get.
    #[inline]
    pub(crate) fn undelivered(&mut self, now: Time) -> Option<RangeInclusive<u64>> {
        let &(last, _) = self.scripted.back()?;
        let awaited = self.streams.values().filter_map(Stream::first_awaited).min();
        let is_over = |&mut (number, until): &mut (u64, Time)| {
            until <= now || awaited.is_none_or(|awaited| number < awaited)
        };
        while self.scripted.pop_front_if(is_over).is_some() {}
        Some(self.scripted.front()?.0..=last)
    }

    /// Sends requests to these other `nodes`, and to the gateways of this node that may need them.
    pub(super) fn submit(
        &mut self,
        now: Time,
        ticket: Option<u64>,
        nodes: impl Iterator<Item = NodeId>,
        batch: Batch,
    ) {
        let core = self.core;
        let peers = nodes.map(|node| Party::Peer(PeerCore { node, core }));
        self.fan_out(now, ticket.map(Asker::Ticket), self.own_node(&batch).chain(peers), batch);
    }

    pub(super) fn refuse(&mut self, now: Time, ticket: u64) {
        self.outcomes.push((ticket, None));
        self.due = Some(now);
    }

    pub(super) fn receive(&mut self, now: Time, from: Party, packet: Packet) {
        self.due = Some(now);
        match (packet, from) {
            (Packet::Batch(id, batch), Party::Peer(peer)) => {
                if self.admit(peer, id) {
                    self.fan_out(now, Some(Asker::Broker(from, id)), self.own_node(&batch), batch);
                }
            }
            (Packet::Batch(id, batch), _) => {
                self.fan_out(now, Some(Asker::Broker(from, id)), [Party::Gateway], batch);
            }
            (Packet::Ack(id, _), _) if id.run != self.run => {}
            (Packet::Ack(id, answers), Party::Peer(peer)) => {
                self.acknowledged(self.party_of(peer.node), id.number, answers);
            }
            (Packet::Ack(id, answers), _) => self.acknowledged(from, id.number, answers),
        }
    }

    /// Resumes the stream to a node that has come up, and sends it `notify-keyspace-events`, which
    /// a restart would have lost.
    pub(crate) fn node_up(&mut self, now: Time, node: NodeId) {
        let party = self.party_of(node);
        if let Some(stream) = self.streams.get_mut(&party) {
            stream.resume(now);
            self.due = Some(now);
        }
        if self.core == CoreId(0) && self.setting.stamp > 0 {
            self.fan_out(now, None, [party], Request::Configure(self.setting).into());
        }
    }

    /// Sends what can be sent, and stops waiting for nodes that do not answer.
    pub(super) fn flush(&mut self, now: Time, contact: impl Fn(NodeId) -> Contact) {
        let (mut released, mut needs_timer) = (Vec::new(), false);
        self.numbered += 1;
        self.streams.retain(|&party, stream| {
            let remote =
                if let Party::Peer(peer) = party { Some(contact(peer.node)) } else { None };
            if remote.is_some_and(|contact| contact != Contact::Up || stream.is_overdue(now)) {
                released.append(&mut stream.stall(now));
            }
            let sent = match remote {
                None => stream.launch(now, self.numbered, LOCAL_FLIGHT, self.setting),
                Some(Contact::Up) => stream
                    .launch(now, self.numbered, REMOTE_FLIGHT, self.setting)
                    .or_else(|| stream.resend(now)),
                Some(Contact::Down) => None,
                Some(Contact::Removed) => return false,
            };
            if let Some((number, batch)) = sent {
                self.packets.push((party, Packet::Batch(BatchId { run: self.run, number }, batch)));
            }
            needs_timer |= remote.is_some() && stream.needs_timer();
            !stream.is_done()
        });
        for job in released {
            self.answered(job, std::iter::empty());
        }
        self.due = needs_timer.then(|| now + RESEND_AFTER);
    }

    /// Whether a batch is new. A repeated one is acknowledged again.
    fn admit(&mut self, from: PeerCore, id: BatchId) -> bool {
        match self.received.get(&from) {
            Some((last, Some(answers))) if *last == id => {
                self.packets.push((Party::Peer(from), Packet::Ack(id, answers.clone())));
                false
            }
            Some((last, _)) if last.run == id.run && last.number >= id.number => false,
            _ => {
                self.received.insert(from, (id, None));
                true
            }
        }
    }

    fn fan_out(
        &mut self,
        now: Time,
        asker: Option<Asker>,
        parties: impl IntoIterator<Item = Party>,
        batch: Batch,
    ) {
        for request in batch.requests() {
            match request {
                Request::Configure(setting) => self.setting = self.setting.max(setting),
                Request::Listen(core, interest) => {
                    _ = self.interests.insert(core, Interest(*interest));
                }
                _ => {}
            }
        }
        self.numbered += 1;
        let (batch, job, mut awaited) = (Rc::new(batch), asker.map(|_| self.numbered), 0);
        let id = BatchId { run: self.run, number: self.numbered };
        for party in parties {
            let parcel = Parcel { id, batch: batch.clone(), at: now, job };
            awaited += usize::from(self.streams.entry(party).or_default().push(parcel));
        }
        if let Some(asker) = asker {
            assert!(awaited > 0, "the core's own gateway is always awaited");
            let answers = vec![Answer::default(); batch.count()];
            self.jobs.insert(self.numbered, Job { asker, answers, awaited });
        }
        self.due = Some(now);
    }

    fn acknowledged(&mut self, party: Party, number: u64, answers: Vec<Answer>) {
        let ended =
            self.streams.get_mut(&party).and_then(|stream| stream.acknowledge(number, &answers));
        let Some((parcels, skipped)) = ended else { return };
        let mut answers = answers.into_iter().skip(skipped);
        for parcel in parcels {
            let own = answers.by_ref().take(parcel.batch.count());
            match parcel.job {
                Some(job) => self.answered(job, own),
                None => own.for_each(drop),
            }
        }
    }

    /// Adds one stream's answers to a job, and finishes the job if that was the last stream.
    fn answered(&mut self, number: u64, answers: impl Iterator<Item = Answer>) {
        let job = self.jobs.get_mut(&number).expect("a job outlives its parcels");
        job.answers.iter_mut().zip(answers).for_each(|(sum, answer)| sum.add(answer));
        job.awaited -= 1;
        if job.awaited > 0 {
            return;
        }
        let Job { asker, answers, .. } = self.jobs.remove(&number).expect("found above");
        match asker {
            Asker::Ticket(ticket) => self.outcomes.push((ticket, Some(answers))),
            Asker::Broker(party, id) => {
                if let Party::Peer(peer) = party
                    && let Some((_, kept)) = self.received.get_mut(&peer).filter(|it| it.0 == id)
                {
                    *kept = Some(answers.clone());
                }
                self.packets.push((party, Packet::Ack(id, answers)));
            }
        }
    }

    /// The core's own gateway, and the node's other cores that may need `batch`.
    fn own_node(&self, batch: &Batch) -> impl Iterator<Item = Party> + use<> {
        let bits = if self.interests.is_empty() { None } else { bits_of(batch) };
        let party = |core| match (self.interests.get(&core), &bits) {
            _ if core == self.core => Some(Party::Gateway),
            (Some(interest), Some(bits)) if !bits.iter().any(|&it| interest.contains(it)) => None,
            _ => Some(Party::Core(core)),
        };
        (0..self.smp).map(CoreId).filter_map(party).collect::<Vec<_>>().into_iter()
    }

    const fn party_of(&self, node: NodeId) -> Party {
        Party::Peer(PeerCore { node, core: self.core })
    }
}

/// The bits of the subscriptions that a batch's messages may match; `None` if it has a request for every gateway.
fn bits_of(batch: &Batch) -> Option<Vec<usize>> {
    let mut bits = Vec::new();
    for request in batch.requests() {
        let Request::Publish(kind, channel, _) = request else { return None };
        bits.push(Interest::bit_of(kind, channel));
        bits.extend((kind == Kind::Channel).then(|| Interest::bit_of(Kind::Pattern, b"")));
    }
    Some(bits)
}
