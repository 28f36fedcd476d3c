//! One thread's event loop, which keeps its clients' commands in flight and counts their results.

use std::sync::mpsc::{Receiver, Sender, TryRecvError};

use sunstar_base::{Micros, Time};
use sunstar_cli::ports::{WRONG_PROTOCOL_PROBE_DELAY, describe_wrong_ports};
use sunstar_client::blocking::{Clock, Sockets};
use sunstar_client::{Completion, Effect, Outcome};
use sunstar_history::Record;

use super::client::{Client, CommandResult};
use super::generator::{Generator, Plan};
use super::keys::Keys;
use super::options::{LoadError, LoadOptions, Protocol};
use super::recorder::Recorder;
use super::schedule::{Next, Schedule, Task};
use super::tally::{Tally, ThreadUsage};
use super::template::NativeForm;
use super::workload::Mix;

/// What all threads of a load have in common. None changes it.
#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) options: &'a LoadOptions,
    pub(super) mix: &'a Mix,
    pub(super) keys: &'a Keys,
    pub(super) clock: Clock,
}

pub(super) enum Order {
    /// Its seconds count from this time.
    Begin(Task, Time),
    /// Ends the task early, if it still runs.
    Stop,
}

/// What a thread has done in one second of a task.
pub(super) struct Interval {
    pub(super) tally: Tally,
    pub(super) records: Vec<Record>,
    pub(super) in_flight: usize,
    pub(super) is_last: bool,
}

pub(super) struct Engine<'a, C> {
    setup: Setup<'a>,
    thread: usize,
    sockets: Sockets,
    clients: Vec<ClientState<C>>,
    /// The client that gets the next command of an open loop.
    next_client: usize,
    buffer: Vec<u8>,
    commands: Commands<'a>,
}

struct ClientState<C> {
    client: C,
    /// Its number among the clients of all threads.
    number: usize,
    /// How many more commands it may have in flight.
    room: usize,
}

/// The commands from their drawing to their results.
struct Commands<'a> {
    mix: &'a Mix,
    generator: Generator<'a>,
    /// By ticket, the plan and the start, which in an open loop is the scheduled one. Stale for the `free_tickets`.
    pending: Vec<(Plan, Time)>,
    free_tickets: Vec<usize>,
    /// Commands that started earlier are not measured.
    measured_from: Time,
    tally: Tally,
    recorder: Option<Recorder>,
}

const NEVER: Time = Time(u64::MAX);

const SECOND: Micros = Micros::from_secs(1);

/// The longest that a thread sleeps, so that it notices an order to stop.
const SLEEP_MAX: Micros = Micros::from_millis(100);

/// How long a task that is stopped waits for replies. The commands that have none then count as unknown.
const STOP_PATIENCE: Micros = Micros::from_secs(3);

/// How long to wait for sessions to close at the end.
const SHUTDOWN_TIMEOUT: Micros = Micros::from_millis(500);

impl<'a, C: Client> Engine<'a, C> {
    /// Connects the clients of the thread with this number.
    pub(super) fn connect(setup: Setup<'a>, thread: usize) -> Result<Self, LoadError> {
        let Setup { options, mix, keys, clock } = setup;
        let client = |number: usize| {
            let room = (options.in_flight - number).div_ceil(options.connections);
            ClientState { client: C::new(options, number), number, room }
        };
        let clients: Vec<_> =
            (thread..options.connections).step_by(options.threads).map(client).collect();
        let room = clients.iter().map(|it| it.room).sum();
        let commands = Commands {
            mix,
            generator: Generator::new(options, mix, keys, thread),
            pending: vec![Default::default(); room],
            free_tickets: (0..room).rev().collect(),
            measured_from: NEVER,
            tally: Tally::new(mix.templates.len()),
            recorder: options.history_path.is_some().then(|| Recorder::new(room, clock)),
        };
        let sockets = Sockets::with_access(options.auth_and_tls.clone())?;
        let mut engine =
            Self { setup, thread, sockets, clients, next_client: 0, buffer: Vec::new(), commands };
        engine.await_servers()?;
        Ok(engine)
    }

    fn await_servers(&mut self) -> Result<(), LoadError> {
        let LoadOptions { targets, protocol, auth_and_tls, client_options, .. } =
            self.setup.options;
        let unreachable = |waited: Micros, server_error: Option<&str>| LoadError::Unreachable {
            targets: targets.join(", "),
            seconds: waited.0 / 1_000_000,
            protocol: *protocol,
            complaint: server_error.map_or_default(|words| format!(" ({words})")),
        };
        let until = self.setup.clock.now() + client_options.operation_timeout;
        let mut doubt_at = Some(self.setup.clock.now() + WRONG_PROTOCOL_PROBE_DELAY);
        while let Some(waiting) = self.clients.iter().find(|state| !state.client.is_ready()) {
            if let Some(reason) = waiting.client.refusal() {
                return Err(LoadError::Refused(reason.to_owned()));
            }
            let (now, server_error) = (self.setup.clock.now(), waiting.client.complaint());
            if now >= until {
                return Err(unreachable(client_options.operation_timeout, server_error));
            }
            if doubt_at.take_if(|at| now >= *at).is_some() {
                let wrong =
                    describe_wrong_ports(targets, *protocol != Protocol::Native, auth_and_tls);
                let no_cluster = server_error.filter(|it| it.contains("cluster support disabled"));
                if let Some(cause) = wrong.as_deref().or(no_cluster) {
                    return Err(unreachable(WRONG_PROTOCOL_PROBE_DELAY, Some(cause)));
                }
            }
            self.poll_once(until);
        }
        Ok(())
    }

    /// Performs tasks until no more orders can come, and then closes the clients' sessions.
    pub(super) fn serve(mut self, orders: &Receiver<Order>, intervals: &Sender<Interval>) {
        while let Ok(order) = orders.recv() {
            if let Order::Begin(task, start) = order {
                self.perform(task, start, orders, intervals);
            }
        }
        let clock = self.setup.clock;
        let until = clock.now() + SHUTDOWN_TIMEOUT;
        self.clients.iter_mut().for_each(|it| it.client.shut_down(clock.now()));
        while clock.now() < until && !self.clients.iter().all(|it| it.client.is_closed()) {
            self.poll_once(until);
        }
    }

    fn perform(
        &mut self,
        task: Task,
        start: Time,
        orders: &Receiver<Order>,
        intervals: &Sender<Interval>,
    ) {
        let Setup { clock, options, .. } = self.setup;
        let mut schedule = Schedule::new(task, self.thread, options.threads);
        let from =
            if let Task::Measure { measured_from, .. } = task { measured_from } else { NEVER };
        self.commands.measured_from = from;
        let (mut report_at, mut give_up_at, mut usage_before) = (start + SECOND, NEVER, None);
        let counters_before = self.counters();
        loop {
            let now = clock.now();
            if usage_before.is_none() && now >= from {
                schedule.skip_to(from);
                usage_before = Some(ThreadUsage::up_to(now));
            }
            let wake_at = self.start_due_commands(&mut schedule, now);
            if give_up_at == NEVER && !matches!(orders.try_recv(), Err(TryRecvError::Empty)) {
                schedule.stop(now);
                give_up_at = now + STOP_PATIENCE;
            }
            if wake_at.is_none() && self.commands.in_flight() == 0 || now >= give_up_at {
                break;
            }
            if now >= report_at {
                report_at = report_at + SECOND;
                _ = intervals.send(self.commands.end_interval());
            }
            self.poll_once(wake_at.unwrap_or(NEVER).min(report_at));
        }
        let (now, counters) = (clock.now(), self.counters());
        self.commands.give_up();
        let mut last = Interval { is_last: true, ..self.commands.end_interval() };
        if let Some(recorder) = self.commands.recorder.take_if(|_| from != NEVER) {
            last.records.extend(recorder.finish(now));
        }
        last.tally.server_count = self.clients[0].client.server_count();
        last.tally.unsent = schedule.skip_to(NEVER);
        last.tally.frames_repeated = counters[0] - counters_before[0];
        last.tally.connections_lost = counters[1] - counters_before[1];
        last.tally.usage.extend(usage_before.map(|it| ThreadUsage::up_to(now).since(it)));
        _ = intervals.send(last);
    }

    /// Returns the numbers of repeated frames and of lost connections.
    fn counters(&self) -> [u64; 2] {
        let all = self.clients.iter().map(|it| it.client.counters());
        all.fold([0; 2], |sum, it| [sum[0] + it.frames_repeated, sum[1] + it.connections_lost])
    }

    /// Starts the commands that are due and find room. Returns when to look again; `None` if no more will start.
    fn start_due_commands(&mut self, schedule: &mut Schedule, now: Time) -> Option<Time> {
        let is_open_loop = matches!(schedule.task, Task::Measure { rate: Some(_), .. });
        loop {
            let started_at = match schedule.next(now) {
                Next::Due(_) if self.commands.free_tickets.is_empty() => return Some(NEVER),
                Next::Due(at) => at,
                Next::WaitUntil(at) => return Some(at),
                Next::Done => return None,
            };
            let Commands { mix, generator, .. } = &mut self.commands;
            let plan = match schedule.task {
                Task::Fill(_) => generator.walk(&mix.fillers, schedule.next_number),
                Task::Remove(_) => generator.walk(&mix.removers, schedule.next_number),
                Task::Measure { .. } => generator.draw(),
            };
            schedule.advance();
            let mut moves_on = is_open_loop;
            while std::mem::take(&mut moves_on) || self.clients[self.next_client].room == 0 {
                self.next_client = (self.next_client + 1) % self.clients.len();
            }
            if !self.start_command(plan, started_at, now) {
                // A command that fails at once takes no room, so this loop might not end.
                return Some(now);
            }
        }
    }

    /// Gives a command to the next client, and returns whether that has taken it.
    #[inline]
    fn start_command(&mut self, plan: Plan, started_at: Time, now: Time) -> bool {
        let (commands, state) = (&mut self.commands, &mut self.clients[self.next_client]);
        let ticket = commands.free_tickets.pop().expect("the caller has looked");
        commands.pending[ticket] = (plan, started_at);
        let request = commands.generator.build(plan);
        if let Some(recorder) = &mut commands.recorder {
            recorder.record_start(ticket, state.number, request, now);
        }
        let submitted = state.client.submit(now, ticket as u64, request, &mut self.buffer);
        match &submitted {
            Ok(()) => state.room -= 1,
            Err(message) => {
                commands
                    .end::<C>(CommandResult::ErrorReply { ticket: ticket as u64, message }, now);
            }
        }
        submitted.is_ok()
    }

    /// Sends, waits for I/O or `until`, and collects replies.
    fn poll_once(&mut self, mut until: Time) {
        let clock = self.setup.clock;
        let now = clock.now();
        for (owner, ClientState { client, .. }) in self.clients.iter_mut().enumerate() {
            self.sockets.perform(owner, client, now);
            until = if client.has_ended() {
                now
            } else {
                until.min(client.deadline().unwrap_or(NEVER))
            };
        }
        self.sockets.wait(Some(until.since(now).min(SLEEP_MAX)));
        let mut now = clock.now();
        while let Some(ready) = self.sockets.take_ready() {
            self.sockets.handle(ready, &mut self.clients[ready.owner].client, now);
        }
        // No reply may count as received earlier than it was.
        now = clock.now();
        for state in &mut self.clients {
            state.client.handle_timeout(now);
            while let Some(ended) = state.client.take_ended() {
                state.room += 1;
                self.commands.end::<C>(ended, now);
            }
        }
    }
}

impl Commands<'_> {
    const fn in_flight(&self) -> usize {
        self.pending.len() - self.free_tickets.len()
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "in every command, and the call costs as much as the work"
    )]
    fn end<C: Client>(&mut self, ended: CommandResult<'_>, now: Time) {
        let ticket = usize::try_from(ended.ticket()).expect("it was one");
        let (plan, started_at) = self.pending[ticket];
        self.free_tickets.push(ticket);
        let template = &self.mix.templates[plan.template];
        let is_call = matches!(template.native_form, Some(NativeForm::Call | NativeForm::Script));
        let ended = match ended {
            CommandResult::Completed(Completion {
                ticket, outcome: Outcome::Applied(it), ..
            }) if C::WRAPS_REPLIES && is_call => CommandResult::from_reply(ticket, it.value),
            ended => ended,
        };
        if let Some(recorder) = &mut self.recorder {
            recorder.record_result(ticket, &ended, now);
        }
        let (tally, is_measured) = (&mut self.tally, started_at >= self.measured_from);
        let kind = &mut tally.kinds[plan.template];
        if is_measured {
            tally.last_reply_at = now;
        }
        let (count, outcome, cause): (_, _, &dyn std::fmt::Display) = match &ended {
            CommandResult::ErrorReply { message, .. } => (&mut kind.errors, "rejected", message),
            CommandResult::Completed(completion) => match &completion.outcome {
                Outcome::Rejected(reason) => (&mut kind.errors, "rejected", reason),
                Outcome::Unknown(doubt) => (&mut kind.unknown, "outcome unknown", doubt),
                Outcome::Applied(applied) => {
                    self.generator.note_length(plan, applied.number);
                    tally.answered += 1;
                    if is_measured {
                        kind.latencies.saturating_record(now.since(started_at).0);
                        let is_miss = applied.effect == Effect::NotFound
                            || template.is_zero_a_miss && applied.number == 0;
                        kind.misses += u64::from(is_miss && template.is_read);
                    }
                    return;
                }
            },
        };
        *count += 1;
        tally.first_failure.get_or_insert_with(|| format!("{outcome}: {cause}"));
    }

    /// Counts the commands in flight as unknown.
    fn give_up(&mut self) {
        let mut is_free = vec![false; self.pending.len()];
        self.free_tickets.iter().for_each(|&ticket| is_free[ticket] = true);
        for ((plan, _), _) in self.pending.iter().zip(is_free).filter(|it| !it.1) {
            self.tally.kinds[plan.template].unknown += 1;
            let failure = || "outcome unknown: no reply came after the load was stopped".to_owned();
            self.tally.first_failure.get_or_insert_with(failure);
        }
    }

    fn end_interval(&mut self) -> Interval {
        Interval {
            tally: self.tally.take(),
            records: self.recorder.as_mut().map_or_default(|it| std::mem::take(&mut it.records)),
            in_flight: self.in_flight(),
            is_last: false,
        }
    }
}
