//! A client that speaks as Redis' do, as a pure machine: for loads of Redis, and of our door for its
//! clients.
//!
//! ```text
//! submit ─▶ link of the slot's server: requests, kept until they are answered ─▶ replies, in order
//!             ▲                                                │
//!             └── strays ◀── named another server, not ready, or lost before it was sent
//! ```
//!
//! Either one server has all slots; or a cluster says who has which (`CLUSTER SLOTS`), and its servers name
//! each other (`MOVED`). As Redis' clients do, it sends again what certainly did not happen, and reads in
//! any case. A write whose reply was lost may have happened: it is not sent again.
//!
//! Absent on purpose: `ASK`, which our servers never say, and passwords.

mod link;
pub(super) mod slots;

use std::collections::VecDeque;

use sunstar_base::call::arguments_of;
use sunstar_base::{ConnectionId, Micros, SLOT_COUNT, Slot, Time};
use sunstar_client::blocking::Machine;
use sunstar_client::core::{Action, Counters};
use sunstar_client::{Command, Completion, Credentials, Doubt, Evidence, Outcome, Rejection};
use sunstar_wire::handshake::is_lasting_refusal;
use sunstar_wire::resp::{Reader, Token};

use super::client::{Client, Ended};
use super::options::{LoadOptions, Protocol};
use link::{Asks, Awaited, Link, Reply, Stray};
use slots::{Run, read_moved, read_runs};

/// Between attempts at a server that was lost, at one that is not ready, and at the slots' servers.
const PAUSE: Micros = Micros::from_millis(50);

/// A command that was named another server so often pauses first: the servers have yet to agree.
const MOVES_MAX: u8 = 5;

/// No server is known to have the slot.
const NOBODY: u16 = u16::MAX;

/// A client of one server, or of a cluster.
#[derive(Debug)]
pub(super) struct RespClient {
    now: Time,
    patience: Micros,
    is_cluster: bool,
    /// To each server of which we heard; a link keeps its place, and no address has two.
    links: Vec<Link>,
    /// The place of the link for each slot, or `NOBODY`.
    owners: Vec<u16>,
    /// The link that is asked next who has the slots, or whether it serves.
    next: usize,
    is_ready: bool,
    question: Question,
    /// Nothing is asked, and no stray sent, before this.
    resume_at: Time,
    strays: Vec<Stray>,
    /// Ends that no server told.
    ended: VecDeque<Completion<'static>>,
    /// Links with replies that were not taken.
    received: Vec<usize>,
    actions: VecDeque<Action>,
    /// Names the next connection; each is used once.
    next_connection: u64,
    /// What a server said instead of being ready.
    complaint: Option<String>,
    credentials: Option<Credentials>,
    /// Why a server did not let it in.
    refusal: Option<String>,
    counters: Counters,
}

/// What is asked of servers before they are given commands: whether they serve, or who has which slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Question {
    /// It is to be asked, again perhaps.
    Due,
    /// It is under way.
    Asked,
    /// It was answered, and nothing said since that the answer is old.
    Answered,
}

impl Client for RespClient {
    fn new(options: &LoadOptions, number: usize) -> Self {
        let links = options.targets.iter().map(|target| Link::new(target.clone())).collect();
        Self {
            now: Time(0),
            patience: options.client.operation_timeout,
            is_cluster: options.protocol == Protocol::RespCluster,
            links,
            owners: vec![NOBODY; usize::from(SLOT_COUNT)],
            next: number,
            is_ready: false,
            question: Question::Due,
            resume_at: Time(0),
            strays: Vec::new(),
            ended: VecDeque::new(),
            received: Vec::new(),
            actions: VecDeque::new(),
            next_connection: 1,
            complaint: None,
            credentials: options.access.credentials.clone(),
            refusal: None,
            counters: Counters::default(),
        }
    }

    fn is_ready(&self) -> bool {
        self.is_ready
    }

    fn complaint(&self) -> Option<&str> {
        self.complaint.as_deref()
    }

    fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    fn submit(&mut self, now: Time, ticket: u64, command: Command<'_>) {
        self.now = self.now.max(now);
        let (key, reads) = (
            command.key(),
            matches!(command, Command::Get { .. } | Command::Call { reads: true, .. }),
        );
        let slot = if self.is_cluster { Slot::of_key(key) } else { Slot::default() };
        let asks = Asks::Command { ticket, slot, reads };
        let awaited = Awaited { asks, deadline: now + self.patience, moves: 0 };
        match command {
            Command::Get { key } => self.ask(awaited, &[b"GET", key]),
            Command::Put { key, value } => self.ask(awaited, &[b"SET", key, value]),
            Command::Append { key, value } => self.ask(awaited, &[b"APPEND", key, value]),
            Command::Call { call, .. } => {
                self.ask(awaited, &arguments_of(call).expect("the load has made it"));
            }
            other => unreachable!("no load has {other:?}"),
        }
    }

    fn take_ended(&mut self) -> Option<Ended<'_>> {
        if let Some(completion) = self.ended.pop_front() {
            return Some(Ended::Told(completion));
        }
        let (at, ticket, reply) = self.next_answer()?;
        Some(Ended::of_reply(ticket, self.links[at].bytes(&reply)))
    }

    fn has_ended(&self) -> bool {
        !self.ended.is_empty()
    }

    fn deadline(&self) -> Option<Time> {
        let resumes = !self.strays.is_empty() || self.question == Question::Due;
        let links = self.links.iter().filter_map(Link::deadline);
        links.chain(resumes.then_some(self.resume_at)).min()
    }

    fn handle_timeout(&mut self, now: Time) {
        self.now = self.now.max(now);
        for at in 0..self.links.len() {
            if self.links[at].deadline().is_some_and(|deadline| deadline <= self.now) {
                self.give_up(at);
            }
        }
    }

    fn server_count(&self) -> usize {
        let is_used = |at: &usize| !self.is_cluster || self.owners.contains(&place(*at));
        (0..self.links.len()).filter(is_used).count()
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
        if self.actions.is_empty() && self.now >= self.resume_at {
            self.resume();
        }
        let action = self.actions.pop_front();
        if let Some(Action::Send { connection }) = action
            && let Some(at) = self.position(connection)
        {
            self.links[at].announced = false;
        }
        action
    }

    fn unsent(&self, connection: ConnectionId) -> &[u8] {
        self.position(connection).map_or(&[], |at| self.links[at].unsent())
    }

    fn handle_sent(&mut self, connection: ConnectionId, count: usize) {
        if let Some(at) = self.position(connection) {
            self.links[at].consume(count);
        }
    }

    fn handle_connected(&mut self, _: ConnectionId, now: Time) {
        self.now = self.now.max(now);
    }

    fn handle_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.now = self.now.max(now);
        if let Some(at) = self.position(connection) {
            self.links[at].receive(bytes);
            self.received.push(at);
        }
    }

    fn handle_refusal(&mut self, reason: &str) {
        self.refusal = Some(reason.to_owned());
    }

    fn handle_closed(&mut self, connection: ConnectionId, now: Time) {
        self.now = self.now.max(now);
        if let Some(at) = self.position(connection) {
            self.lose(at);
        }
    }
}

impl RespClient {
    fn position(&self, connection: ConnectionId) -> Option<usize> {
        self.links.iter().position(|link| link.connection == Some(connection))
    }

    /// Sends a command, or lets it wait for a server to be known.
    fn ask(&mut self, awaited: Awaited, arguments: &[&[u8]]) {
        match self.owner(awaited.asks) {
            Some(at) => {
                self.announce(at);
                self.links[at].ask(awaited, arguments);
            }
            None => self.strays.push(Stray::new(awaited, arguments)),
        }
    }

    fn ask_again(&mut self, at: usize, stray: &Stray) {
        self.counters.frames_repeated += 1;
        self.announce(at);
        self.links[at].ask_again(stray);
    }

    /// The link that a command goes to.
    fn owner(&self, asks: Asks) -> Option<usize> {
        match asks {
            Asks::Command { slot, .. } if self.is_cluster => {
                let owner = self.owners[slot.position()];
                (owner != NOBODY).then_some(usize::from(owner))
            }
            _ => Some(self.next % self.links.len()),
        }
    }

    /// Something is about to be sent on a link, and there is a connection for it, begun if need be.
    fn announce(&mut self, at: usize) {
        let link = &mut self.links[at];
        let connection = if let Some(connection) = link.connection {
            connection
        } else {
            let connection = ConnectionId(self.next_connection);
            self.next_connection += 1;
            self.counters.connections += 1;
            link.connection = Some(connection);
            if let Some((user, password)) = self.credentials.as_ref().map(Credentials::parts) {
                let awaited =
                    Awaited { asks: Asks::Login, deadline: self.now + self.patience, moves: 0 };
                link.ask(awaited, &[b"AUTH", user, password]);
            }
            let address = link.address.clone();
            self.actions.push_back(Action::Connect { connection, address });
            connection
        };
        if !link.announced {
            link.announced = true;
            self.actions.push_back(Action::Send { connection });
        }
    }

    /// Sends what waited, and asks what is to be known.
    fn resume(&mut self) {
        if self.question == Question::Due {
            self.question = Question::Asked;
            let deadline = self.now + self.patience;
            let awaited = Awaited { asks: Asks::Question, deadline, moves: 0 };
            let question: &[&[u8]] =
                if self.is_cluster { &[b"CLUSTER", b"SLOTS"] } else { &[b"PING"] };
            self.ask(awaited, question);
        }
        for stray in std::mem::take(&mut self.strays) {
            match (stray.awaited.asks, self.owner(stray.awaited.asks)) {
                (Asks::Command { ticket, .. }, _) if stray.awaited.deadline <= self.now => {
                    self.end(ticket, Outcome::Rejected(Rejection::TimedOut));
                }
                (_, Some(at)) => self.ask_again(at, &stray),
                (_, None) => self.strays.push(stray),
            }
        }
        if !self.strays.is_empty() {
            self.pause();
        }
    }

    fn pause(&mut self) {
        self.resume_at = self.now + PAUSE;
    }

    fn end(&mut self, ticket: u64, outcome: Outcome<'static>) {
        self.ended.push_back(Completion { ticket, outcome, evidence: Evidence::default() });
    }

    /// Ends a connection whose server is silent, or says what no server says.
    fn give_up(&mut self, at: usize) {
        if let Some(connection) = self.links[at].connection {
            self.actions.push_back(Action::Close { connection });
        }
        self.lose(at);
    }

    /// The connection is gone. Another server is asked next.
    fn lose(&mut self, at: usize) {
        self.counters.connections_lost += 1;
        for (stray, was_sent) in self.links[at].lose() {
            match stray.awaited.asks {
                Asks::Login => {}
                Asks::Question => self.question = Question::Due,
                Asks::Command { ticket, reads: false, .. } if was_sent => {
                    self.end(ticket, Outcome::Unknown(Doubt::TimedOut));
                }
                Asks::Command { .. } => self.strays.push(stray),
            }
        }
        if self.next % self.links.len() == at {
            self.next += 1;
        }
        self.doubt();
        self.pause();
    }

    /// What was answered may be old.
    fn doubt(&mut self) {
        if self.question == Question::Answered {
            self.question = Question::Due;
        }
    }

    /// The next answer to one of the load's commands: its link, its ticket, and where it is.
    fn next_answer(&mut self) -> Option<(usize, u64, Reply)> {
        while let Some(&at) = self.received.last() {
            match self.links[at].next_reply() {
                Ok(Some(reply)) => {
                    let Asks::Command { ticket, .. } = reply.awaited.asks else {
                        self.on_answer(at, &reply);
                        continue;
                    };
                    if !self.is_cluster || !self.send_on(at, &reply) {
                        return Some((at, ticket, reply));
                    }
                }
                Ok(None) => _ = self.received.pop(),
                Err(_) => {
                    self.received.pop();
                    self.give_up(at);
                }
            }
        }
        None
    }

    /// Whether a command was not carried out and is sent again: to the server that was named, or later.
    fn send_on(&mut self, at: usize, reply: &Reply) -> bool {
        let link = &self.links[at];
        let Some(error) = link.bytes(reply).strip_prefix(b"-") else { return false };
        let error = error.trim_ascii_end();
        let is_later = error.starts_with(b"CLUSTERDOWN ") || error.starts_with(b"TRYAGAIN ");
        let moved = read_moved(error, &link.address);
        if moved.is_none() && !is_later {
            return false;
        }
        let mut stray = link.stray(reply);
        self.doubt();
        let Some((slot, address)) = moved else {
            self.strays.push(stray);
            self.pause();
            return true;
        };
        self.counters.redirects += 1;
        let named = self.link_to(address);
        self.owners[slot.position()] = place(named);
        stray.awaited.moves += 1;
        if stray.awaited.moves > MOVES_MAX {
            stray.awaited.moves = 0;
            self.strays.push(stray);
            self.pause();
        } else {
            self.ask_again(named, &stray);
        }
        true
    }

    /// What was asked of a server before it was given commands, or since a slot moved.
    fn on_answer(&mut self, at: usize, reply: &Reply) {
        let link = &self.links[at];
        let bytes = link.bytes(reply);
        let text = String::from_utf8_lossy(bytes);
        if let Some(error) = text.strip_prefix('-').filter(|error| is_lasting_refusal(error)) {
            self.refusal.get_or_insert_with(|| error.trim_end().to_owned());
        }
        if reply.awaited.asks == Asks::Login {
            return;
        }
        self.question = Question::Due;
        let runs = match Reader::new(bytes).token() {
            Ok(Token::Error(error)) => {
                Err(format!("{} said: {}", link.address, String::from_utf8_lossy(error)))
            }
            _ if !self.is_cluster => Ok(Vec::new()),
            _ => read_runs(bytes, &link.address).map_err(|error| error.to_string()),
        };
        let knows = |runs: &Vec<Run>| !runs.is_empty() || !self.is_cluster;
        let nothing = || format!("{} knows no slots", link.address);
        let is_first = !self.is_ready;
        match runs.and_then(|runs| if knows(&runs) { Ok(runs) } else { Err(nothing()) }) {
            Ok(runs) => {
                self.install(runs);
                (self.is_ready, self.question, self.complaint) = (true, Question::Answered, None);
            }
            Err(complaint) => self.complaint = Some(complaint),
        }
        if self.is_cluster {
            self.next += 1;
        }
        // Another answer so soon would say the same, unless this one is old: nobody was sent anything yet.
        if !(is_first && self.is_ready) {
            self.pause();
        }
    }

    fn install(&mut self, runs: Vec<Run>) {
        for Run { first, last, address } in runs {
            let owner = place(self.link_to(address));
            self.owners[usize::from(first)..=usize::from(last)].fill(owner);
        }
    }

    /// The place of the link to `address`, which is made if there is none.
    fn link_to(&mut self, address: String) -> usize {
        let known = self.links.iter().position(|link| link.address == address);
        known.unwrap_or_else(|| {
            self.links.push(Link::new(address));
            self.links.len() - 1
        })
    }
}

/// The place of a link, as `owners` has it.
fn place(at: usize) -> u16 {
    u16::try_from(at).expect("a cluster has at most a thousand servers")
}
