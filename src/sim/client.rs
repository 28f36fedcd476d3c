//! A client of a simulated cluster: the client that ships, driven by the world instead of sockets.
//!
//! ```text
//!   Chooser ──command──▶ client::core::Core ──actions──▶ World (connect, send, close, timer)
//!      ▲                       │     ▲                      │
//!      └──answer── Record ◀────┘     └──bytes, time─────────┘
//! ```
//!
//! Each client is a process of its own in the history: it has its number, its sessions, and values that
//! nobody else writes. It may end in the middle of everything, as processes do; then nobody ever hears
//! of what it had outstanding, and another client takes its place.

mod outcomes;

use sunstar_base::call::call_of;
use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::core::{Action, Core};
use sunstar_client::{Command, Options};
use sunstar_history::{Begun, Operation, Record};

use super::calls::{self, Aside, Guise, Repeat, Watching};
use super::trials::Told;
use super::verdict::Failure;
use super::witness::Witness;
use super::workload::{Chooser, Habits};
use super::world::{Happened, World};

/// One client.
#[derive(Debug)]
pub(super) struct Client {
    /// Unique in the run.
    number: u64,
    core: Core,
    chooser: Chooser,
    /// Commands without an outcome, by ticket.
    begun: VecMap<u64, Begun>,
    /// Those of them that were sent in the guise of calls.
    guises: VecMap<u64, Guise>,
    /// Calls without an outcome that stand in no history, by ticket.
    asides: VecMap<u64, Aside>,
    /// What is to be sent again.
    repeats: Vec<Repeat>,
    /// Transactions between two of their calls.
    watchings: Vec<Watching>,
    /// What makes its calls, if it is a witness.
    pub(super) witness: Option<Witness>,
    /// What became of trials, which the run takes.
    told: Vec<(usize, Told)>,
    /// Names this client to `ONCE`.
    token: Option<Vec<u8>>,
    /// The number of its next `ONCE`.
    next_once: u64,
    /// Chooses guises, and what is done beside.
    random: fastrand::Rng,
    /// The ticket of the next command.
    next_ticket: u64,
    /// Whether it begins commands by itself.
    busy: bool,
    /// None before this.
    rests_until: Time,
    /// When its process ends.
    ends_at: Time,
    /// It says goodbye first: nothing is begun any more.
    leaving: bool,
    /// Connections that the world knows, by the core's number.
    connections: VecSet<ConnectionId>,
}

/// Where records go.
pub(super) type Records = Vec<Record>;

/// A connection's number in the world has its client's above this, and the core's own below.
pub(super) const OWN_BITS: u32 = 32;

/// The number of the client whose connection this is.
pub(super) const fn owner(connection: ConnectionId) -> u64 {
    connection.0 >> OWN_BITS
}

impl Client {
    /// One that lives until `ends_at`.
    pub(super) fn new(
        number: u64,
        addresses: &[String],
        options: Options,
        mut random: fastrand::Rng,
        ends_at: Time,
    ) -> Self {
        let options = Options { seed: random.u64(..), ..options };
        Self {
            number,
            core: Core::new(addresses, options),
            guises: VecMap::new(),
            asides: VecMap::new(),
            repeats: Vec::new(),
            watchings: Vec::new(),
            witness: None,
            told: Vec::new(),
            token: None,
            next_once: 1,
            random: random.fork(),
            chooser: Chooser::new(number, random),
            begun: VecMap::new(),
            next_ticket: 1,
            busy: false,
            rests_until: Time(0),
            ends_at,
            leaving: false,
            connections: VecSet::new(),
        }
    }

    /// From now on it stages all but its shortest commands, and fetches long replies in several pieces.
    pub(super) fn shrink_pieces(&mut self) {
        self.core.shrink_pieces(8 << self.random.u32(..5), 4 << self.random.u32(..5));
    }

    /// The reverse.
    pub(super) fn restore_pieces(&mut self) {
        self.core.shrink_pieces(usize::MAX, usize::MAX);
    }

    /// Commands without an outcome, the oldest first.
    pub(super) fn outstanding(&self) -> impl ExactSizeIterator<Item = &Begun> {
        self.begun.values()
    }

    /// Whether its process is to end: it is time to, or it has said goodbye.
    pub(super) fn has_ended(&self, now: Time) -> bool {
        now >= self.ends_at || self.leaving && self.core.is_closed()
    }

    /// It takes its leave of the cluster, and waits for answers no longer than `until`.
    pub(super) fn leave(&mut self, now: Time, until: Time) {
        self.leaving = true;
        self.ends_at = self.ends_at.min(until);
        self.core.shut_down(now);
    }

    /// Takes in what has happened to one of its connections, or to its timer.
    pub(super) fn handle(&mut self, happened: &Happened, now: Time) {
        match *happened {
            Happened::Timer { .. } => self.core.handle_timeout(now),
            Happened::Connected { connection } => self.core.handle_connected(own(connection), now),
            Happened::Received { connection, ref bytes } => {
                self.core.handle_bytes(own(connection), bytes, now);
            }
            Happened::Closed { connection } => {
                self.connections.remove(&own(connection));
                self.core.handle_closed(own(connection), now);
            }
        }
    }

    /// Begins one command.
    pub(super) fn begin(&mut self, key: Vec<u8>, operation: Operation, now: Time) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let command = command(&key, &operation);
        self.core.submit(now, ticket, command).expect("within the limits of key and value");
        self.note_begun(ticket, key, operation, now);
    }

    /// Begins one command in the guise of a call, if it has one.
    fn begin_in_guise(&mut self, key: Vec<u8>, operation: Operation, now: Time) {
        if let Operation::CompareAndSet { value, .. } = operation {
            return self.watchings.push(Watching::new(key, value, now));
        }
        let in_transaction = self.random.u32(0..3) == 0;
        let once = self.random.bool();
        let token = self.token.as_deref().filter(|_| once).map(|token| (token, self.next_once));
        let guise = Guise::of(&key, &operation, in_transaction, token);
        let Some((guise, call, reads)) = guise else { return self.begin(key, operation, now) };
        self.next_once += 1;
        let ticket = self.submit_call(&key, &call, reads, now);
        self.guises.insert(ticket, guise);
        self.note_begun(ticket, key, operation, now);
    }

    /// Begins a call that stands in no history.
    fn begin_aside(&mut self, key: &[u8], call: &[u8], aside: Aside, now: Time) {
        let ticket = self.submit_call(key, call, false, now);
        self.asides.insert(ticket, aside);
    }

    /// Begins the trial of this number: a key, a call, and whether it reads.
    pub(super) fn begin_trial(
        &mut self,
        number: usize,
        key: &str,
        call: &[u8],
        reads: bool,
        now: Time,
    ) {
        let ticket = self.submit_call(key.as_bytes(), call, reads, now);
        self.asides.insert(ticket, Aside::Trial(number));
    }

    pub(super) fn awaits_trials(&self) -> bool {
        self.asides.values().any(|aside| matches!(aside, Aside::Trial(_)))
    }

    pub(super) fn take_told(&mut self) -> Vec<(usize, Told)> {
        std::mem::take(&mut self.told)
    }

    pub(super) const fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Returns its ticket.
    fn submit_call(&mut self, key: &[u8], call: &[u8], reads: bool, now: Time) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let command = Command::Call { key, call, reads };
        self.core.submit(now, ticket, command).expect("within the limits of key and value");
        ticket
    }

    /// Makes the next call of each transaction that has waited long enough.
    fn go_on_watching(&mut self, now: Time) {
        let is_due = |watching: &mut Watching| watching.at <= now && !self.leaving;
        for watching in self.watchings.extract_if(.., is_due).collect::<Vec<_>>() {
            let (call, guise) = watching.call();
            let ticket = self.submit_call(&watching.key, &call, false, now);
            if let Some(guise) = guise {
                self.note_begun(ticket, watching.key, guise.operation.clone(), now);
                self.guises.insert(ticket, guise);
            } else {
                self.asides.insert(ticket, Aside::Watching(watching));
            }
        }
    }

    /// Sends again what is to be, unless its answer may be forgotten by now.
    fn repeat(&mut self, now: Time) {
        if self.leaving {
            return;
        }
        for repeat in self.repeats.extract_if(.., |repeat| repeat.at <= now).collect::<Vec<_>>() {
            if repeat.is_remembered(self.next_once) {
                let Repeat { key, call, told, .. } = repeat;
                self.begin_aside(&key, &call, Aside::Again(told), now);
            }
        }
    }

    fn note_begun(&mut self, ticket: u64, key: Vec<u8>, operation: Operation, now: Time) {
        let client = self.number;
        self.begun.insert(ticket, Begun { client, key, operation, invoked: now });
    }

    /// Begins commands that are to happen all or not at all.
    fn begin_batch(&mut self, commands: Vec<(Vec<u8>, Operation)>, now: Time) {
        let ticket = self.next_ticket;
        let batch: Vec<_> = commands.iter().map(|(key, it)| command(key, it)).collect();
        self.core.submit_multi(now, ticket, &batch).expect("within all limits, and of one slot");
        let client = self.number;
        for (key, operation) in commands {
            let begun = Begun { client, key, operation, invoked: now };
            self.begun.insert(self.next_ticket, begun);
            self.next_ticket += 1;
        }
    }

    /// From now on it begins commands by itself, whenever it is served with habits.
    pub(super) fn becomes_busy(&mut self) {
        self.busy = true;
    }

    /// Whether it does.
    pub(super) fn is_busy(&self) -> bool {
        self.busy
    }

    /// Lets it do all that it wants to do now, and says when it wants to be woken.
    ///
    /// # Errors
    /// If it hears what no client may hear.
    pub(super) fn serve(
        &mut self,
        habits: Option<&Habits>,
        world: &mut World,
        records: &mut Records,
    ) -> Result<(), Failure> {
        let habits = habits.filter(|_| self.busy);
        self.pump(world, records)?;
        if let Some(habits) = habits {
            self.repeat(world.now());
            self.go_on_watching(world.now());
            self.begin_chosen(habits, world.now());
            self.pump(world, records)?;
        }
        if let Some((key, call, reads)) =
            self.witness.as_mut().and_then(|it| it.poll_call(world.now()))
        {
            let ticket = self.submit_call(&key, &call, reads, world.now());
            self.asides.insert(ticket, Aside::Witness);
            self.pump(world, records)?;
        }
        if let Some(at) = self.deadline(habits) {
            world.set_timer(self.number, at);
        }
        Ok(())
    }

    /// Begins a command if it is time to, and there may be one more.
    fn begin_chosen(&mut self, habits: &Habits, now: Time) {
        if self.leaving || now < self.rests_until || self.begun.len() >= habits.outstanding_max {
            return;
        }
        let mut commands = self.chooser.choose(habits);
        match commands.pop() {
            Some((key, operation)) if commands.is_empty() => {
                self.begin_chosen_one(habits, key, operation, now);
            }
            last => {
                commands.extend(last);
                self.begin_batch(commands, now);
            }
        }
        self.rests_until = now + Micros(self.chooser.pause_us(habits));
    }

    /// Begins one command, perhaps in a guise, and perhaps something beside it.
    fn begin_chosen_one(&mut self, habits: &Habits, key: Vec<u8>, operation: Operation, now: Time) {
        let is_call = self.random.u32(0..100) < habits.call_percent;
        if is_call && self.asides.len() < habits.outstanding_max {
            if self.token.is_none() {
                self.begin_aside(&key, &call_of(["SESSION", "OPEN"]), Aside::Open, now);
            }
            let call = calls::any(&key, &mut self.random);
            self.begin_aside(&key, &call, Aside::Any, now);
        }
        if is_call {
            self.begin_in_guise(key, operation, now);
        } else {
            self.begin(key, operation, now);
        }
    }

    /// Does what the core wants done, and takes the outcomes it has.
    fn pump(&mut self, world: &mut World, records: &mut Records) -> Result<(), Failure> {
        loop {
            while let Some(action) = self.core.poll_action() {
                self.perform(action, world);
            }
            if !self.take_outcomes(world, records)? {
                return Ok(());
            }
        }
    }

    /// When it wants to be woken: for the core's sake, or to begin another command.
    fn deadline(&self, habits: Option<&Habits>) -> Option<Time> {
        let room = |habits: &Habits| self.begun.len() < habits.outstanding_max;
        let may_begin = !self.leaving && habits.is_some_and(room);
        let begins = may_begin.then_some(self.rests_until);
        let calls = self.witness.as_ref().and_then(Witness::deadline);
        [self.core.deadline(), begins, calls, Some(self.ends_at)].into_iter().flatten().min()
    }

    /// The process ends: nobody ever hears of what is outstanding.
    pub(super) fn die(self, world: &mut World, records: &mut Records) {
        for &connection in &self.connections {
            world.close(self.outer(connection));
        }
        let now = world.now();
        records.extend(self.begun.into_values().map(|begun| begun.unanswered(now)));
    }

    fn perform(&mut self, action: Action, world: &mut World) {
        match action {
            Action::Connect { connection, address } => {
                self.connections.insert(connection);
                world.connect(self.outer(connection), &address);
            }
            Action::Send { connection } => {
                let bytes = self.core.unsent(connection);
                world.send(self.outer(connection), bytes);
                let count = bytes.len();
                self.core.handle_sent(connection, count);
            }
            Action::Close { connection } => {
                self.connections.remove(&connection);
                world.close(self.outer(connection));
            }
        }
    }

    fn outer(&self, own: ConnectionId) -> ConnectionId {
        assert!(own.0 >> OWN_BITS == 0, "{own:?}: more connections than can be numbered");
        ConnectionId((self.number << OWN_BITS) | own.0)
    }
}

fn own(connection: ConnectionId) -> ConnectionId {
    ConnectionId(connection.0 & ((1 << OWN_BITS) - 1))
}

fn command<'a>(key: &'a [u8], operation: &'a Operation) -> Command<'a> {
    match operation {
        Operation::Get => Command::Get { key },
        Operation::Put { value } => Command::Put { key, value },
        Operation::Append { value } => Command::Append { key, value },
        Operation::Delete => Command::Delete { key },
        Operation::CompareAndSet { expected, value } => {
            Command::CompareAndSet { key, expected: expected.as_deref(), value }
        }
        Operation::Increment { delta } => Command::Increment { key, delta: *delta },
        Operation::Compare { expected } => Command::Compare { key, expected: expected.as_deref() },
    }
}
