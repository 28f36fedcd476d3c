//! Native clients that run during the faults, and record their commands and results in a history.
//!
//! Half of the clients are patient: they wait 30 seconds, so faults only delay them and their outcomes are
//! known. The impatient half gives up after two seconds, so their writes may have unknown outcomes and take
//! effect much later.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use sunstar_base::{Micros, Time};
use sunstar_client::blocking::{Clock, Sockets};
use sunstar_client::core::Core;
use sunstar_client::{Command, Options, Outcome};
use sunstar_history::{Begun, Writer};

use crate::trouble::{Result, at};
use crate::workload::{self, Workload};

/// The parameters of the client load.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// Addresses of nodes.
    pub(crate) targets: Vec<String>,
    /// Commands a second, as long as they are answered.
    pub(crate) rate: u64,
    pub(crate) seed: u64,
    /// Where the history is written.
    pub(crate) history: PathBuf,
}

/// The clients' thread.
#[derive(Debug)]
pub(crate) struct Clients {
    shared: Arc<Shared>,
    thread: JoinHandle<Result<Told>>,
}

/// The state that the clients' thread shares with its owner.
#[derive(Debug, Default)]
struct Shared {
    /// Tells the thread to stop submitting, await the pending replies and read all keys.
    stop: AtomicBool,
    /// Tells the thread to skip the pending replies and the final reads.
    abandon: AtomicBool,
    answered: AtomicU64,
}

/// The counts of the clients' outcomes.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub(crate) struct Told {
    /// The number of keys in the final read.
    pub(crate) keys_read: u64,
    pub(crate) answered: u64,
    pub(crate) rejected: u64,
    pub(crate) unknown: u64,
}

impl Clients {
    /// Starts the clients in the calling thread's network namespace.
    ///
    /// # Errors
    /// If the history cannot be made.
    pub(crate) fn start(plan: Plan) -> Result<Self> {
        let file = File::create(&plan.history).map_err(at("create", &plan.history))?;
        let shared = Arc::<Shared>::default();
        let for_engine = Arc::clone(&shared);
        let run = move || {
            let engine = Engine::new(&plan, BufWriter::new(file), for_engine);
            engine.and_then(Engine::run).map_err(at("write the history", &plan.history))
        };
        let thread = std::thread::Builder::new().name("clients".into()).spawn(run);
        let thread = thread.map_err(at("start a thread of", Path::new("clients")))?;
        Ok(Self { shared, thread })
    }

    /// Commands answered up to now.
    pub(crate) fn answered(&self) -> u64 {
        self.shared.answered.load(Ordering::Relaxed)
    }

    /// Stops submitting commands, awaits the pending replies, and reads every key.
    ///
    /// # Errors
    /// If the history could not be written.
    ///
    /// # Panics
    /// If the clients' thread panicked.
    pub(crate) fn finish(self) -> Result<Told> {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the clients' thread ended by itself")
    }

    /// Stops the clients at once. Pending commands are recorded with unknown outcomes.
    ///
    /// # Errors
    /// If the history could not be written.
    pub(crate) fn abandon(self) -> Result<Told> {
        self.shared.abandon.store(true, Ordering::Relaxed);
        self.finish()
    }
}

/// One client.
#[derive(Debug)]
struct Client {
    core: Core,
    outstanding: usize,
}

/// The private state of the clients' thread.
#[derive(Debug)]
struct Engine {
    rate: u64,
    shared: Arc<Shared>,
    sockets: Sockets,
    desk: Desk,
    workload: Workload,
    writer: Writer<BufWriter<File>>,
    /// The client that submits the next command.
    next_client: usize,
    /// When the next command may begin.
    due: Time,
    told: Told,
}

/// The clients and their pending commands.
#[derive(Debug)]
struct Desk {
    clock: Clock,
    clients: Vec<Client>,
    /// The pending commands, by ticket.
    begun: BTreeMap<u64, Begun>,
    next_ticket: u64,
}

impl Desk {
    fn begin(&mut self, number: usize, command: Command<'_>) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let now = self.clock.now();
        self.begun.insert(ticket, command.begun(number as u64, now));
        let client = &mut self.clients[number];
        client.outstanding += 1;
        client.core.submit(now, ticket, command).expect("keys and values are small");
    }
}

const CLIENTS: usize = 8;
/// The commands in flight per client. With several, a fault in one group does not stall the others.
const OUTSTANDING_MAX: usize = 4;
/// The reads in flight per client during the final read.
const READS_OUTSTANDING_MAX: usize = 64;
const NAP_MAX: Micros = Micros::from_millis(20);

impl Engine {
    fn new(plan: &Plan, file: BufWriter<File>, shared: Arc<Shared>) -> std::io::Result<Self> {
        let patient = Options { request_timeout: Micros::from_secs(2), ..Options::default() };
        let client = |number: usize| {
            let seed = plan.seed.wrapping_mul(1_000_003).wrapping_add(number as u64);
            let options = if number.is_multiple_of(2) { patient } else { impatient() };
            let core = Core::new(&plan.targets, Options { seed, ..options });
            Client { core, outstanding: 0 }
        };
        let clients = (0..CLIENTS).map(client).collect();
        Ok(Self {
            rate: plan.rate,
            shared,
            sockets: Sockets::new()?,
            desk: Desk { clock: Clock::new(), clients, begun: BTreeMap::new(), next_ticket: 0 },
            next_client: 0,
            workload: Workload::new(plan.seed),
            writer: Writer::new(file, &format!("nemesis-{}", plan.seed))?,
            due: Time(0),
            told: Told::default(),
        })
    }

    fn run(mut self) -> std::io::Result<Told> {
        while !self.shared.stop.load(Ordering::Relaxed) {
            self.ask();
            self.turn()?;
        }
        self.await_answers()?;
        self.read_all()?;
        let now = self.desk.clock.now();
        for begun in std::mem::take(&mut self.desk.begun).into_values() {
            self.writer.write(&begun.unanswered(now))?;
        }
        self.writer.flush()?;
        Ok(self.told)
    }

    /// Submits the commands that are due, up to each client's in-flight limit.
    fn ask(&mut self) {
        let now = self.desk.clock.now();
        let step = Micros(1_000_000 / self.rate);
        // Commands that are too late are skipped instead of caught up.
        self.due = self.due.max(Time(now.0.saturating_sub(NAP_MAX.0)));
        while self.due <= now {
            self.due = self.due + step;
            let number = self.next_client;
            self.next_client = (number + 1) % CLIENTS;
            if self.desk.clients[number].outstanding < OUTSTANDING_MAX {
                self.workload.next(number as u64, |command| self.desk.begin(number, command));
            }
        }
    }

    /// Reads every key that was ever used, so that the history reveals lost writes.
    fn read_all(&mut self) -> std::io::Result<()> {
        if self.is_abandoned() {
            return Ok(());
        }
        self.told.keys_read = self.workload.keys();
        for key in 0..self.told.keys_read {
            // Only the even-numbered, patient clients read.
            let number = usize::try_from(key).expect("few") % CLIENTS / 2 * 2;
            while self.desk.clients[number].outstanding >= READS_OUTSTANDING_MAX {
                self.turn()?;
            }
            self.desk.begin(number, Command::Get { key: &workload::key(key) });
        }
        self.await_answers()
    }

    fn await_answers(&mut self) -> std::io::Result<()> {
        while !self.desk.begun.is_empty() && !self.is_abandoned() {
            self.turn()?;
        }
        Ok(())
    }

    fn is_abandoned(&self) -> bool {
        self.shared.abandon.load(Ordering::Relaxed)
    }

    /// Sends, waits until something happens or for a moment, and takes answers.
    fn turn(&mut self) -> std::io::Result<()> {
        let now = self.desk.clock.now();
        let mut wait = NAP_MAX;
        for (owner, client) in self.desk.clients.iter_mut().enumerate() {
            self.sockets.perform(owner, &mut client.core, now);
            let deadline = client.core.deadline().unwrap_or(now + NAP_MAX);
            let ready = client.core.has_completions();
            wait = wait.min(if ready { Micros(0) } else { deadline.since(now) });
        }
        self.sockets.wait(Some(wait));
        let now = self.desk.clock.now();
        while let Some(ready) = self.sockets.take_ready() {
            self.sockets.handle(ready, &mut self.desk.clients[ready.owner].core, now);
        }
        for client in &mut self.desk.clients {
            client.core.handle_timeout(now);
        }
        self.take_answers()
    }

    fn take_answers(&mut self) -> std::io::Result<()> {
        // Read after the answers came, so that no command seems shorter than it was.
        let now = self.desk.clock.now();
        for client in &mut self.desk.clients {
            while let Some(completion) = client.core.poll_completion() {
                client.outstanding -= 1;
                let begun = self.desk.begun.remove(&completion.ticket).expect("it had begun");
                match completion.outcome {
                    Outcome::Applied(_) => self.told.answered += 1,
                    Outcome::Rejected(_) => self.told.rejected += 1,
                    Outcome::Unknown(_) => self.told.unknown += 1,
                }
                self.writer.write(&completion.record(begun, now))?;
            }
        }
        self.shared.answered.store(self.told.answered, Ordering::Relaxed);
        Ok(())
    }
}

pub(crate) fn impatient() -> Options {
    Options {
        operation_timeout: Micros::from_secs(2),
        request_timeout: Micros::from_millis(700),
        connect_timeout: Micros::from_millis(700),
        ..Options::default()
    }
}
