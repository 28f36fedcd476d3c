//! A sans-I/O Redis client, for benchmarking Redis and Sunstar's gateway.
//!
//! Each server has one pipelined connection, which keeps its requests until they are answered. A command that was
//! redirected, found no ready server, or lost its connection before being sent goes to a retry queue.
//!
//! Either one server has all slots, or the client follows `CLUSTER SLOTS` and `MOVED`. Like other Redis clients, it
//! retries reads, and writes that definitely were not executed. A write whose reply was lost is not retried.
//!
//! A cluster client that loses a master, or hears nothing from it, asks the other nodes of the last map who has its slots now.
//!
//! ```text
//! submit ─▶ link of the slot's server: requests, kept until they are answered ─▶ replies, in order
//!             ▲                                                │
//!             └── retry queue ◀── redirected, not ready, or lost before it was sent
//! ```

mod link;
pub(super) mod slots;

use std::collections::VecDeque;

use sunstar_base::{ConnectionId, Micros, SLOT_COUNT, Slot, Time};
use sunstar_client::blocking::Machine;
use sunstar_client::core::{Action, Counters};
use sunstar_client::{Completion, Credentials, Doubt, Evidence, Outcome, Rejection};
use sunstar_wire::handshake::is_permanent_refusal;
use sunstar_wire::resp::{Reader, Token};

use super::client::{Client, CommandResult};
use super::generator::Request;
use super::options::{LoadOptions, Protocol};
pub(super) use link::words;
use link::{Link, PendingRequest, QueuedRetry, Reply, RequestKind};
use slots::{SlotRange, parse_slots, read_moved};

/// The delay before reconnecting, retrying a server that is not ready, or refreshing the slot map.
const RETRY_DELAY: Micros = Micros::from_millis(10);

/// A server that has owed a reply for this long may have been replaced. It is also the time between looks for that.
const SILENCE_MAX: Micros = Micros::from_millis(100);

/// After this many `MOVED` replies, a command waits before retrying, because the servers still disagree.
const REDIRECTS_MAX: u8 = 5;

/// Marks a slot whose server is unknown.
const NO_OWNER: u16 = u16::MAX;

/// A sans-I/O Redis-protocol client for a single server or a Redis Cluster.
#[derive(Debug)]
pub(super) struct RespClient {
    now: Time,
    timeout: Micros,
    is_cluster: bool,
    /// One link per known server address. A link's index never changes.
    links: Vec<Link>,
    /// The replicas in the last slot map. They get links only when a master fails.
    replica_addresses: Vec<String>,
    /// The earliest time at which a silent server makes the client ask for the slot map again.
    next_silence_check: Time,
    /// The index in `links` of each slot's server, or `NO_OWNER`.
    slot_owners: Vec<u16>,
    /// The index (modulo the length of `links`) of the server that gets the next `PING` or `CLUSTER SLOTS`.
    next_probe_link: usize,
    is_ready: bool,
    probe_state: ProbeState,
    /// The end of the backoff, before which neither a retry nor a `PING` or `CLUSTER SLOTS` check is sent.
    backoff_until: Time,
    retry_queue: Vec<QueuedRetry>,
    /// Results produced locally instead of by a reply, such as timeouts.
    results_without_reply: VecDeque<Completion<'static>>,
    /// The indexes of the links that have unprocessed replies.
    readable_links: Vec<usize>,
    io_actions: VecDeque<Action>,
    /// The ID of the next connection. IDs are never reused.
    next_connection_id: u64,
    /// The error from the last failed `PING` or `CLUSTER SLOTS`.
    probe_error: Option<String>,
    credentials: Option<Credentials>,
    /// The reason why a server permanently rejected this client.
    rejection_reason: Option<String>,
    counters: Counters,
}

/// The state of the probe (`PING` or `CLUSTER SLOTS`) that precedes the benchmark's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeState {
    NeedsSend,
    InFlight,
    /// The `PING` or `CLUSTER SLOTS` was answered, and the reply is not known to be stale.
    Answered,
}

impl Client for RespClient {
    const WRAPS_REPLIES: bool = false;

    fn new(options: &LoadOptions, number: usize) -> Self {
        let links = options.targets.iter().map(|target| Link::new(target.clone())).collect();
        Self {
            now: Time(0),
            timeout: options.client_options.operation_timeout,
            is_cluster: options.protocol == Protocol::RespCluster,
            links,
            replica_addresses: Vec::new(),
            next_silence_check: Time(0),
            slot_owners: vec![NO_OWNER; usize::from(SLOT_COUNT)],
            next_probe_link: number,
            is_ready: false,
            probe_state: ProbeState::NeedsSend,
            backoff_until: Time(0),
            retry_queue: Vec::new(),
            results_without_reply: VecDeque::new(),
            readable_links: Vec::new(),
            io_actions: VecDeque::new(),
            next_connection_id: 1,
            probe_error: None,
            credentials: options.auth_and_tls.credentials.clone(),
            rejection_reason: None,
            counters: Counters::default(),
        }
    }

    fn is_ready(&self) -> bool {
        self.is_ready
    }

    fn complaint(&self) -> Option<&str> {
        self.probe_error.as_deref()
    }

    fn refusal(&self) -> Option<&str> {
        self.rejection_reason.as_deref()
    }

    fn submit(
        &mut self,
        now: Time,
        ticket: u64,
        request: Request<'_>,
        _: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.now = self.now.max(now);
        let slot = match request.key() {
            _ if !self.is_cluster => Slot::default(),
            Some(key) => Slot::of_key(key),
            // Commands without a key go to all masters alike.
            None => Slot::of_key(&ticket.to_le_bytes()),
        };
        let kind = RequestKind::Command { ticket, slot, is_read: request.template.is_read };
        let pending = PendingRequest { kind, deadline: now + self.timeout, redirects: 0 };
        self.send(pending, |out| request.encode(out));
        Ok(())
    }

    fn take_ended(&mut self) -> Option<CommandResult<'_>> {
        if let Some(completion) = self.results_without_reply.pop_front() {
            return Some(CommandResult::Completed(completion));
        }
        let (at, ticket, reply) = self.next_reply()?;
        Some(CommandResult::from_reply(ticket, self.links[at].reply_bytes(&reply)))
    }

    fn has_ended(&self) -> bool {
        !self.results_without_reply.is_empty()
    }

    fn deadline(&self) -> Option<Time> {
        let has_queued = !self.retry_queue.is_empty() || self.probe_state == ProbeState::NeedsSend;
        let links = self.links.iter().filter_map(Link::deadline);
        let check = self.is_cluster.then_some(self.next_silence_check);
        links.chain(has_queued.then_some(self.backoff_until)).chain(check).min()
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = self.now.max(now);
        for at in 0..self.links.len() {
            if self.links[at].deadline().is_some_and(|deadline| deadline <= self.now) {
                self.close_link(at);
            }
        }
        if self.is_cluster && self.next_silence_check <= self.now {
            self.next_silence_check = self.now + SILENCE_MAX;
            self.route_around_silent_servers();
        }
    }

    fn server_count(&self) -> usize {
        (0..self.links.len()).filter(|&at| !self.is_cluster || self.owns_slots(at)).count()
    }

    fn counters(&self) -> Counters {
        self.counters
    }

    fn shut_down(&mut self, _: Time) {}

    fn is_closed(&self) -> bool {
        true
    }
}

impl Machine for RespClient {
    fn poll_action(&mut self) -> Option<Action> {
        if self.io_actions.is_empty() && self.now >= self.backoff_until {
            self.send_queued();
        }
        let action = self.io_actions.pop_front();
        if let Some(Action::Send { connection }) = action
            && let Some(at) = self.link_index(connection)
        {
            self.links[at].is_send_queued = false;
        }
        action
    }

    fn unsent(&self, connection: ConnectionId) -> &[u8] {
        self.link_index(connection).map_or(&[], |at| self.links[at].unsent_bytes())
    }

    fn handle_sent(&mut self, connection: ConnectionId, count: usize) {
        if let Some(at) = self.link_index(connection) {
            self.links[at].mark_sent(count);
        }
    }

    fn handle_connected(&mut self, _: ConnectionId, now: Time) {
        self.now = self.now.max(now);
    }

    fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.now = self.now.max(now);
        if let Some(at) = self.link_index(connection) {
            self.links[at].receive(bytes);
            self.links[at].silent_checks = 0;
            self.readable_links.push(at);
        }
    }

    fn handle_refusal(&mut self, reason: &str) {
        self.rejection_reason = Some(reason.to_owned());
    }

    fn handle_closed(&mut self, connection: ConnectionId, now: Time) {
        self.now = self.now.max(now);
        if let Some(at) = self.link_index(connection) {
            self.on_link_lost(at);
        }
    }
}

impl RespClient {
    fn link_index(&self, connection: ConnectionId) -> Option<usize> {
        self.links.iter().position(|link| link.connection == Some(connection))
    }

    fn owns_slots(&self, at: usize) -> bool {
        self.slot_owners.contains(&link_index_to_u16(at))
    }

    /// Asks another node for the slot map while a server is silent, and gives the server up once it has no slots.
    fn route_around_silent_servers(&mut self) {
        for at in 0..self.links.len() {
            let link = &mut self.links[at];
            link.silent_checks =
                link.deadline().map_or(0, |_| link.silent_checks.saturating_add(1));
            if !link.is_silent() || !self.is_ready {
                continue;
            }
            if !self.owns_slots(at) {
                self.close_link(at);
                continue;
            }
            self.add_links_to_replicas();
            let (first, count) = (self.next_probe_link, self.links.len());
            if let Some(other) =
                (first..first + count).find(|it| !self.links[it % count].is_silent())
            {
                (self.next_probe_link, self.probe_state) = (other, ProbeState::NeedsSend);
            }
        }
    }

    fn add_links_to_replicas(&mut self) {
        for address in std::mem::take(&mut self.replica_addresses) {
            self.link_to(address);
        }
    }

    /// Sends a command, or queues it until its slot's server is known.
    #[inline]
    fn send(&mut self, pending: PendingRequest, encode: impl FnOnce(&mut Vec<u8>)) {
        match self.route(pending.kind) {
            Some(at) => {
                self.schedule_send(at);
                self.links[at].enqueue(pending, encode);
            }
            None => self.retry_queue.push(QueuedRetry::new(pending, encode)),
        }
    }

    fn resend(&mut self, at: usize, retry: &QueuedRetry) {
        self.counters.frames_repeated += 1;
        self.schedule_send(at);
        self.links[at].enqueue_retry(retry);
    }

    /// Returns the index of the link that a request should be sent on, if known.
    fn route(&self, kind: RequestKind) -> Option<usize> {
        match kind {
            RequestKind::Command { slot, .. } if self.is_cluster => {
                let owner = self.slot_owners[slot.position()];
                (owner != NO_OWNER).then_some(usize::from(owner))
            }
            _ => Some(self.next_probe_link % self.links.len()),
        }
    }

    /// Queues a `Send` action for the link at index `at`, connecting first if necessary.
    fn schedule_send(&mut self, at: usize) {
        let link = &mut self.links[at];
        let connection = if let Some(connection) = link.connection {
            connection
        } else {
            let connection = ConnectionId(self.next_connection_id);
            self.next_connection_id += 1;
            self.counters.connections += 1;
            link.connection = Some(connection);
            if let Some((user, password)) = self.credentials.as_ref().map(Credentials::parts) {
                let deadline = self.now + self.timeout;
                let pending =
                    PendingRequest { kind: RequestKind::Preamble, deadline, redirects: 0 };
                link.enqueue(pending, words(&[b"AUTH", user, password]));
            }
            let address = link.address.clone();
            self.io_actions.push_back(Action::Connect { connection, address });
            connection
        };
        if !link.is_send_queued {
            link.is_send_queued = true;
            self.io_actions.push_back(Action::Send { connection });
        }
    }

    /// Sends the readiness check (`PING` or `CLUSTER SLOTS`) if it is due, and retries the queued commands.
    fn send_queued(&mut self) {
        if self.probe_state == ProbeState::NeedsSend {
            self.probe_state = ProbeState::InFlight;
            let deadline = self.now + self.timeout;
            let pending = PendingRequest { kind: RequestKind::Probe, deadline, redirects: 0 };
            let probe: &[&[u8]] =
                if self.is_cluster { &[b"CLUSTER", b"SLOTS"] } else { &[b"PING"] };
            self.send(pending, words(probe));
        }
        for retry in std::mem::take(&mut self.retry_queue) {
            let PendingRequest { kind, deadline, .. } = retry.pending_request;
            match (kind, self.route(kind)) {
                (RequestKind::Command { ticket, .. }, _) if deadline <= self.now => {
                    self.complete_locally(ticket, Outcome::Rejected(Rejection::TimedOut));
                }
                (_, Some(at)) => self.resend(at, &retry),
                (_, None) => self.retry_queue.push(retry),
            }
        }
        if !self.retry_queue.is_empty() {
            self.schedule_probe();
            self.back_off();
        }
    }

    fn back_off(&mut self) {
        // A backoff that each failure prolonged would never end while commands keep failing.
        if self.backoff_until <= self.now {
            self.backoff_until = self.now + RETRY_DELAY;
        }
    }

    fn complete_locally(&mut self, ticket: u64, outcome: Outcome<'static>) {
        let completion = Completion { ticket, outcome, evidence: Evidence::default() };
        self.results_without_reply.push_back(completion);
    }

    /// Closes a connection whose server timed out or violated the protocol.
    fn close_link(&mut self, at: usize) {
        if let Some(connection) = self.links[at].connection {
            self.io_actions.push_back(Action::Close { connection });
        }
        self.on_link_lost(at);
    }

    /// Requeues or fails the commands of a lost connection, and moves on to another server.
    fn on_link_lost(&mut self, at: usize) {
        self.counters.connections_lost += 1;
        for (retry, was_sent) in self.links[at].reset() {
            match retry.pending_request.kind {
                RequestKind::Preamble => {}
                RequestKind::Probe => self.probe_state = ProbeState::NeedsSend,
                RequestKind::Command { ticket, is_read: false, .. } if was_sent => {
                    self.complete_locally(ticket, Outcome::Unknown(Doubt::TimedOut));
                }
                RequestKind::Command { .. } => self.retry_queue.push(retry),
            }
        }
        self.next_probe_link %= self.links.len();
        self.add_links_to_replicas();
        self.next_probe_link += usize::from(self.next_probe_link == at);
        // New commands wait for the next map, instead of each trying to connect.
        let owned = self.slot_owners.iter_mut().filter(|it| usize::from(**it) == at);
        owned.for_each(|owner| *owner = NO_OWNER);
        self.schedule_probe();
        self.back_off();
    }

    /// Schedules a new `PING` or `CLUSTER SLOTS`, because the known servers or slot owners may be stale.
    fn schedule_probe(&mut self) {
        if self.probe_state == ProbeState::Answered {
            self.probe_state = ProbeState::NeedsSend;
        }
    }

    /// Returns the next reply to a benchmark command, with its link's index and its ticket.
    fn next_reply(&mut self) -> Option<(usize, u64, Reply)> {
        while let Some(&at) = self.readable_links.last() {
            match self.links[at].next_reply() {
                Ok(Some(reply)) => {
                    let RequestKind::Command { ticket, .. } = reply.pending_request.kind else {
                        self.on_auth_or_probe_reply(at, &reply);
                        continue;
                    };
                    if !self.is_cluster || !self.retry_if_redirected(at, &reply) {
                        return Some((at, ticket, reply));
                    }
                }
                Ok(None) => _ = self.readable_links.pop(),
                Err(_) => {
                    self.readable_links.pop();
                    self.close_link(at);
                }
            }
        }
        None
    }

    /// Retries a command that got `MOVED`, `ASK`, `CLUSTERDOWN` or `TRYAGAIN`. Returns false for any other reply.
    fn retry_if_redirected(&mut self, at: usize, reply: &Reply) -> bool {
        let link = &self.links[at];
        let Some(error) = link.reply_bytes(reply).strip_prefix(b"-") else { return false };
        let error = error.trim_ascii_end();
        let is_later = error.starts_with(b"CLUSTERDOWN ") || error.starts_with(b"TRYAGAIN ");
        let (moved, is_once) = (read_moved(error, &link.address), error.starts_with(b"ASK "));
        if moved.is_none() && !is_later {
            return false;
        }
        let mut retry = link.copy_for_retry(reply);
        self.schedule_probe();
        let Some((slot, address)) = moved else {
            self.retry_queue.push(retry);
            self.back_off();
            return true;
        };
        self.counters.redirects += 1;
        let named = self.link_to(address);
        if !is_once {
            self.slot_owners[slot.position()] = link_index_to_u16(named);
        }
        retry.pending_request.redirects += 1;
        if retry.pending_request.redirects > REDIRECTS_MAX {
            retry.pending_request.redirects = 0;
            self.retry_queue.push(retry);
            self.back_off();
        } else {
            if is_once {
                self.schedule_send(named);
                let pending =
                    PendingRequest { kind: RequestKind::Preamble, ..retry.pending_request };
                self.links[named].enqueue(pending, words(&[b"ASKING"]));
            }
            self.resend(named, &retry);
        }
        true
    }

    /// Handles the reply to `AUTH`, `PING` or `CLUSTER SLOTS`.
    fn on_auth_or_probe_reply(&mut self, at: usize, reply: &Reply) {
        let link = &self.links[at];
        let bytes = link.reply_bytes(reply);
        let text = String::from_utf8_lossy(bytes);
        if let Some(error) = text.strip_prefix('-').filter(|error| is_permanent_refusal(error)) {
            self.rejection_reason.get_or_insert_with(|| error.trim_end().to_owned());
        }
        if reply.pending_request.kind == RequestKind::Preamble {
            return;
        }
        self.probe_state = ProbeState::NeedsSend;
        let runs = match Reader::new(bytes).token() {
            // A user who may not ping may still be allowed the load's commands.
            Ok(Token::Error(error)) if self.is_cluster || !error.starts_with(b"NOPERM ") => {
                Err(format!("{} said: {}", link.address, String::from_utf8_lossy(error)))
            }
            _ if !self.is_cluster => Ok(Vec::new()),
            _ => parse_slots(bytes, &link.address).map_err(|error| error.to_string()),
        };
        let is_usable = |runs: &Vec<SlotRange>| !runs.is_empty() || !self.is_cluster;
        let nothing = || format!("{} knows no slots", link.address);
        let is_first = !self.is_ready;
        match runs.and_then(|runs| if is_usable(&runs) { Ok(runs) } else { Err(nothing()) }) {
            Ok(runs) => {
                self.update_slot_owners(runs);
                (self.is_ready, self.probe_state, self.probe_error) =
                    (true, ProbeState::Answered, None);
            }
            Err(cause) => self.probe_error = Some(cause),
        }
        if self.is_cluster {
            self.next_probe_link += 1;
        }
        // Wait before probing the server again, as it would reply the same. Not needed if the client just became ready.
        if !(is_first && self.is_ready) {
            self.back_off();
        }
    }

    fn update_slot_owners(&mut self, runs: Vec<SlotRange>) {
        self.replica_addresses.clear();
        for SlotRange { first, last, address, mut replicas } in runs {
            self.replica_addresses.append(&mut replicas);
            let owner = link_index_to_u16(self.link_to(address));
            self.slot_owners[usize::from(first)..=usize::from(last)].fill(owner);
        }
    }

    /// Returns the index of the link to `address`, creating the link if necessary.
    fn link_to(&mut self, address: String) -> usize {
        let known = self.links.iter().position(|link| link.address == address);
        known.unwrap_or_else(|| {
            self.links.push(Link::new(address));
            self.links.len() - 1
        })
    }
}

/// Converts a link index to the `u16` stored in `slot_owners`.
fn link_index_to_u16(at: usize) -> u16 {
    u16::try_from(at).expect("a cluster has at most a thousand servers")
}
