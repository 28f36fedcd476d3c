//! One core's Pub/Sub broker: fans requests out, and sums their responses.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, NodeId, PeerCore, Time};
use sunstar_wire::pubsub::{Batch, BatchId, KeyspaceEventsConfig, Packet, PubSubReply, Request};

use super::stream::{QueuedBatch, RESEND_CHECK_INTERVAL, SendQueue};

/// The approximate limit on Pub/Sub bytes in flight to another core of this node or to the gateway.
const LOCAL_WINDOW_BYTES: usize = 1 << 20;

/// An endpoint with which a broker exchanges packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Endpoint {
    Gateway,
    LocalCore(CoreId),
    /// Another node's core. The number is taken modulo that node's cores.
    Peer(PeerCore),
}

/// The recipient of a fan-out's combined responses.
#[derive(Clone, Copy)]
enum FanOutRequester {
    LocalGateway(u64),
    OtherBroker(Endpoint, BatchId),
}

/// A batch of Pub/Sub requests that was fanned out, and whose responses are being collected.
struct FanOutJob {
    requester: FanOutRequester,
    collected_replies: Vec<PubSubReply>,
    /// The number of destinations that have not acknowledged this job yet.
    pending_acks: usize,
}

/// Whether batches can be sent to a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeStatus {
    Up,
    Down,
    Removed,
}

#[derive(Default)]
pub(crate) struct Broker {
    core: CoreId,
    core_count: u16,
    run_id: u64,
    /// The last ID assigned to a job or batch.
    last_job_or_batch_id: u64,
    fan_out_jobs: BTreeMap<u64, FanOutJob>,
    /// The outgoing Pub/Sub queues by destination; only those that have something to deliver.
    send_queues: VecMap<Endpoint, SendQueue>,
    /// For each remote core: the ID of its newest batch and, once that is served, the responses, for deduplication.
    last_batch_by_remote_core: VecMap<PeerCore, (BatchId, Option<Vec<PubSubReply>>)>,
    pub(super) events_config: KeyspaceEventsConfig,
    /// Whether each core of this node needs published messages. A core that has not said so gets them.
    listening_cores: VecMap<CoreId, bool>,
    flush_at: Option<Time>,
    /// The packets to send at the end of the event-loop turn.
    pub(super) outgoing_packets: Vec<(Endpoint, Packet)>,
    /// The results of the gateway's requests, by ticket.
    pub(super) results_for_gateway: Vec<(u64, Vec<PubSubReply>)>,
}

impl Broker {
    /// Creates a broker. `run_id` must differ from the core's previous run ID, and from those of all other cores.
    pub(crate) fn new(core: CoreId, core_count: u16, run_id: u64) -> Self {
        Self { core, core_count, run_id, ..Self::default() }
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.flush_at
    }

    /// Takes the value of `notify-keyspace-events` that the cluster has stored, if any.
    pub(crate) fn configure_keyspace_events(&mut self, stored: Option<KeyspaceEventsConfig>) {
        self.events_config = self.events_config.max(stored.unwrap_or_default());
    }

    /// Returns the bytes of the longest queue. The others share its messages.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.send_queues.values().map(SendQueue::queued_bytes).max().unwrap_or(0)
    }

    /// Returns a number that no batch so far exceeds, and that every later batch does.
    pub(crate) const fn last_batch(&self) -> u64 {
        self.last_job_or_batch_id
    }

    /// Returns the number of the oldest batch that has yet to reach a responsive gateway, apart from the long
    /// messages of clients, which others pass.
    pub(crate) fn oldest_undelivered_batch(&self) -> Option<u64> {
        self.send_queues.values().filter_map(SendQueue::oldest_unacked).min()
    }

    /// Whether each destination that has yet to get `last_batch` or an earlier one has acknowledged something after `since`.
    pub(crate) fn has_progressed_towards(&self, last_batch: u64, since: Time) -> bool {
        self.send_queues.values().all(|queue| {
            queue.acked_at > since || queue.oldest_unacked().is_none_or(|it| it > last_batch)
        })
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
        let peers = nodes.map(|node| Endpoint::Peer(PeerCore { node, core }));
        let endpoints = self.local_destinations(&batch).chain(peers);
        self.fan_out(now, ticket.map(FanOutRequester::LocalGateway), endpoints, batch);
    }

    pub(super) fn receive(&mut self, now: Time, from: Endpoint, packet: Packet) {
        self.flush_at = Some(now);
        match (packet, from) {
            (Packet::Batch(id, batch), Endpoint::Peer(peer)) => {
                if self.accept_batch_if_new(peer, id) {
                    let sinks = self.local_destinations(&batch);
                    self.fan_out(now, Some(FanOutRequester::OtherBroker(from, id)), sinks, batch);
                }
            }
            (Packet::Batch(id, batch), _) => {
                let requester = FanOutRequester::OtherBroker(from, id);
                self.fan_out(now, Some(requester), [Endpoint::Gateway], batch);
            }
            (Packet::Ack(id, _), _) if id.run_id != self.run_id => {}
            (Packet::Ack(id, answers), Endpoint::Peer(peer)) => {
                self.handle_ack(now, self.endpoint_of(peer.node), id.number, answers);
            }
            (Packet::Ack(id, answers), _) => self.handle_ack(now, from, id.number, answers),
        }
    }

    /// Resumes the stream to a node that has come up, and sends it `notify-keyspace-events`, which
    /// a restart would have lost.
    pub(crate) fn handle_node_up(&mut self, now: Time, node: NodeId) {
        let endpoint = self.endpoint_of(node);
        if let Some(stream) = self.send_queues.get_mut(&endpoint) {
            stream.resume(now);
            self.flush_at = Some(now);
        }
        if self.core == CoreId(0) && self.events_config.set_at > 0 {
            self.fan_out(now, None, [endpoint], Request::Configure(self.events_config).into());
        }
    }

    /// Sends the queued Pub/Sub batches that are ready, and stops waiting for unresponsive nodes.
    pub(super) fn flush(&mut self, now: Time, contact: impl Fn(NodeId) -> NodeStatus) {
        let (mut released, mut needs_timer) = (Vec::new(), false);
        self.last_job_or_batch_id += 1;
        self.send_queues.retain(|&endpoint, stream| {
            let remote =
                if let Endpoint::Peer(peer) = endpoint { Some(contact(peer.node)) } else { None };
            if remote.is_some_and(|contact| contact != NodeStatus::Up || stream.is_ack_overdue(now))
            {
                released.append(&mut stream.mark_stalled(now));
            }
            let window_bytes = stream.remote_window_bytes();
            let mut start =
                |size| stream.start_batch(now, self.last_job_or_batch_id, size, self.events_config);
            let sent = match remote {
                None => start(LOCAL_WINDOW_BYTES),
                Some(NodeStatus::Up) => start(window_bytes).or_else(|| stream.resend_if_due(now)),
                Some(NodeStatus::Down) => None,
                Some(NodeStatus::Removed) => return false,
            };
            if let Some((number, batch)) = sent {
                let id = BatchId { run_id: self.run_id, number };
                self.outgoing_packets.push((endpoint, Packet::Batch(id, batch)));
            }
            needs_timer |= remote.is_some() && stream.needs_timer();
            !stream.is_fully_acked()
        });
        for job in released {
            self.add_fan_out_replies(job, std::iter::empty());
        }
        self.flush_at = needs_timer.then(|| now + RESEND_CHECK_INTERVAL);
    }

    /// Returns whether a received Pub/Sub batch is new. A duplicate is acknowledged again.
    fn accept_batch_if_new(&mut self, from: PeerCore, id: BatchId) -> bool {
        match self.last_batch_by_remote_core.get(&from) {
            Some((last, Some(answers))) if *last == id => {
                self.outgoing_packets
                    .push((Endpoint::Peer(from), Packet::Ack(id, answers.clone())));
                false
            }
            Some((last, _)) if last.run_id == id.run_id && last.number >= id.number => false,
            _ => {
                self.last_batch_by_remote_core.insert(from, (id, None));
                true
            }
        }
    }

    fn fan_out(
        &mut self,
        now: Time,
        requester: Option<FanOutRequester>,
        endpoints: impl IntoIterator<Item = Endpoint>,
        batch: Batch,
    ) {
        for request in batch.requests() {
            match request {
                Request::Configure(setting) => self.events_config = self.events_config.max(setting),
                Request::SetListening(core, is_listening) => {
                    _ = self.listening_cores.insert(core, is_listening);
                }
                _ => {}
            }
        }
        self.last_job_or_batch_id += 1;
        let (batch, fan_out_job_id, mut pending_acks) =
            (Rc::new(batch), requester.map(|_| self.last_job_or_batch_id), 0);
        let id = BatchId { run_id: self.run_id, number: self.last_job_or_batch_id };
        for endpoint in endpoints {
            let (batch, acked_bytes) = (batch.clone(), None);
            let queued = QueuedBatch { id, batch, submitted_at: now, fan_out_job_id, acked_bytes };
            pending_acks += usize::from(self.send_queues.entry(endpoint).or_default().push(queued));
        }
        if let Some(requester) = requester {
            assert!(pending_acks > 0, "the core's own gateway is always awaited");
            let collected_replies = vec![PubSubReply::default(); batch.count()];
            let job = FanOutJob { requester, collected_replies, pending_acks };
            self.fan_out_jobs.insert(id.number, job);
        }
        self.flush_at = Some(now);
    }

    fn handle_ack(
        &mut self,
        now: Time,
        endpoint: Endpoint,
        number: u64,
        answers: Vec<PubSubReply>,
    ) {
        let ended = self
            .send_queues
            .get_mut(&endpoint)
            .and_then(|stream| stream.acknowledge(now, number, &answers));
        let Some((batches, skipped)) = ended else { return };
        let mut answers = answers.into_iter().skip(skipped);
        for queued in batches {
            let own = answers.by_ref().take(queued.batch.count());
            match queued.fan_out_job_id {
                Some(job) => self.add_fan_out_replies(job, own),
                None => own.for_each(drop),
            }
        }
    }

    /// Adds one destination's responses to fan-out job `number`, and completes the job once all have responded.
    fn add_fan_out_replies(&mut self, number: u64, replies: impl Iterator<Item = PubSubReply>) {
        let job = self.fan_out_jobs.get_mut(&number).expect("a job outlives its parcels");
        job.collected_replies.iter_mut().zip(replies).for_each(|(sum, answer)| sum.merge(answer));
        job.pending_acks -= 1;
        if job.pending_acks > 0 {
            return;
        }
        let FanOutJob { requester, collected_replies, .. } =
            self.fan_out_jobs.remove(&number).expect("found above");
        match requester {
            FanOutRequester::LocalGateway(ticket) => {
                self.results_for_gateway.push((ticket, collected_replies));
            }
            FanOutRequester::OtherBroker(endpoint, id) => {
                if let Endpoint::Peer(peer) = endpoint
                    && let Some((_, kept)) =
                        self.last_batch_by_remote_core.get_mut(&peer).filter(|it| it.0 == id)
                {
                    *kept = Some(collected_replies.clone());
                }
                self.outgoing_packets.push((endpoint, Packet::Ack(id, collected_replies)));
            }
        }
    }

    /// The core's own gateway, and the node's other cores that may need `batch`.
    fn local_destinations(&self, batch: &Batch) -> impl Iterator<Item = Endpoint> + use<> {
        let only_publishes = batch.requests().all(|it| matches!(it, Request::Publish(..)));
        let endpoint_for = |core| match self.listening_cores.get(&core) {
            _ if core == self.core => Some(Endpoint::Gateway),
            Some(false) if only_publishes => None,
            _ => Some(Endpoint::LocalCore(core)),
        };
        (0..self.core_count).map(CoreId).filter_map(endpoint_for).collect::<Vec<_>>().into_iter()
    }

    const fn endpoint_of(&self, node: NodeId) -> Endpoint {
        Endpoint::Peer(PeerCore { node, core: self.core })
    }
}
