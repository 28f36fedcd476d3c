//! Redis clients that pop jobs, send pipelines and flush a database, in the slots that the transactions hold. Others use feeds.
//!
//! | promise | check |
//! |---|---|
//! | blocking pops on several keys and `BLMOVE` lose and double no element | `jobs` |
//! | pipelines keep their order between slots | `laps` |
//! | a feed has every change once and in order | `feeds` |
//! | a flush removes every key of its database | here. The other checks would miss the keys of database 0 |
//!
//! All workers begin at the same moments, because commands that take milliseconds would hardly ever meet by chance.

mod feeds;
mod jobs;
mod laps;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use fastrand::Rng;
use sunstar_client::blocking::Clock;
use sunstar_testbed::resp::{Connection, Reply};

use self::feeds::{FeedWorker, ROLES};
use self::jobs::Jobs;
use self::laps::Laps;
use crate::transactions::{FINAL_MAX, connect, generation_at};
use crate::trouble::{Result, Trouble, at};
use crate::verdict::Checked;

const WORKERS: u64 = 4;

/// The interval at which all workers start together (a beat), in µs.
const BEAT_US: u64 = 100_000;

/// The number of job commands or pipelines that a worker sends per beat.
const BEAT_STEPS: usize = 6;

/// The mean number of beats per flush. A flush stops all groups, for seconds if one of them is down.
const FLUSH_IN: u8 = 25;

/// Keys that are set before each flush: enough for some in every group.
const FLUSHED_KEYS: u64 = 40;

/// The worker threads. Each receives node addresses over a channel, and exits when that closes.
#[derive(Debug)]
pub(crate) struct Workers {
    clock: Clock,
    senders: Vec<Sender<Vec<SocketAddr>>>,
    threads: Vec<JoinHandle<Worker>>,
    feed_threads: Vec<JoinHandle<FeedWorker>>,
}

#[derive(Debug)]
struct Worker {
    link: Link,
    jobs: Jobs,
    laps: Laps,
    /// How many keys each acknowledged flush has left; `None` if it does not flush.
    survivors: Option<Vec<i64>>,
}

/// A worker's connection to the cluster.
#[derive(Debug)]
struct Link {
    worker: u64,
    random: Rng,
    gateways: Vec<SocketAddr>,
    connection: Option<Connection>,
    serials: u64,
}

impl Workers {
    /// Starts the workers in the calling thread's network namespace. `clock` is the transactions' clock.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub(crate) fn start(
        seed: u64,
        gateways: &[SocketAddr],
        clock: Clock,
        flushes: bool,
    ) -> Result<Self> {
        let mut random = Rng::with_seed(!seed);
        let mut link = |worker| {
            let (random, gateways) = (random.fork(), gateways.to_vec());
            Link { worker, random, gateways, connection: None, serials: 0 }
        };
        let (senders, threads, feed_threads) = Default::default();
        let mut workers = Self { clock, senders, threads, feed_threads };
        for number in 0..WORKERS {
            let (jobs, laps) = Default::default();
            let worker =
                Worker { link: link(number), jobs, laps, survivors: flushes.then(Vec::new) };
            let thread = workers.spawn(worker, |it| &mut it.link, Worker::work)?;
            workers.threads.push(thread);
        }
        for (number, role) in (0..).zip(ROLES) {
            let worker = FeedWorker::new(link(number), role);
            let thread = workers.spawn(worker, |it| &mut it.link, FeedWorker::work)?;
            workers.feed_threads.push(thread);
        }
        Ok(workers)
    }

    /// Starts a thread that calls `work` at every beat, and keeps the addresses of the worker's link up to date.
    fn spawn<W: Send + 'static>(
        &mut self,
        mut worker: W,
        link_of: fn(&mut W) -> &mut Link,
        work: fn(&mut W, Clock),
    ) -> Result<JoinHandle<W>> {
        let ((sender, receiver), clock) = (mpsc::channel(), self.clock);
        self.senders.push(sender);
        let run = move || loop {
            match receiver.recv_timeout(Duration::from_micros(BEAT_US - clock.now().0 % BEAT_US)) {
                Ok(gateways) => link_of(&mut worker).gateways = gateways,
                Err(RecvTimeoutError::Disconnected) => return worker,
                Err(RecvTimeoutError::Timeout) => work(&mut worker, clock),
            }
        };
        std::thread::Builder::new()
            .spawn(run)
            .map_err(at("start a thread of", Path::new("workers")))
    }

    /// Sends the nodes' current Redis addresses to all workers.
    pub(crate) fn tell(&self, gateways: &[SocketAddr]) {
        for sender in &self.senders {
            sender.send(gateways.to_vec()).expect("a worker runs until it is told to end");
        }
    }

    /// Stops the workers, reads the remaining jobs, and checks all results.
    ///
    /// # Errors
    /// If a queue cannot be read.
    pub(crate) fn finish(self) -> Result<Vec<Checked>> {
        drop(self.senders);
        let feed_workers =
            self.feed_threads.into_iter().map(|it| it.join().expect("it ends by itself"));
        let feeds = FeedWorker::audit(feed_workers.collect(), self.clock);
        let mut workers = self.threads.into_iter().map(|it| it.join().expect("it ends by itself"));
        let mut all = workers.next().expect("there are some");
        for worker in workers {
            all.jobs.absorb(worker.jobs);
            all.laps.absorb(worker.laps);
            all.survivors = all.survivors.zip(worker.survivors).map(|(a, b)| [a, b].concat());
        }
        let until = self.clock.now() + FINAL_MAX;
        while !all.jobs.maybe_read_rest(&mut all.link) {
            if self.clock.now() > until {
                return Err(Trouble::Broken("the queues cannot be read in the end".to_owned()));
            }
        }
        let mut checks = vec![
            Checked::counted("jobs", all.jobs.check(), "popped or moved, none lost or doubled"),
            Checked::counted("pipelines", all.laps.check(), "in order"),
            Checked::counted("feeds", feeds, "writes, each once and in order"),
        ];
        checks.extend(all.survivors.map(|survivors| {
            let found = match survivors.iter().sum() {
                0_i64 => Ok(survivors.len() as u64),
                keys => Err(format!("{keys} keys were still there after a flush")),
            };
            Checked::counted("flushes", found, "left no key")
        }));
        Ok(checks)
    }
}

impl Worker {
    fn work(&mut self, clock: Clock) {
        let (link, generation) = (&mut self.link, generation_at(clock));
        if let Some(survivors) = &mut self.survivors
            && link.random.u8(..FLUSH_IN) == 0
        {
            survivors.extend(flush(link));
        }
        for _ in 0..BEAT_STEPS {
            if link.random.bool() {
                self.jobs.work(link, generation);
            } else {
                self.laps.work(link, generation);
            }
        }
    }
}

/// Sets new keys in the worker's own database and flushes it. Returns how many are left, if all of that was acknowledged.
fn flush(link: &mut Link) -> Option<i64> {
    let keys: Vec<_> = (0..FLUSHED_KEYS).map(|_| link.next_serial().to_string()).collect();
    let mut connection = link.take_connection()?;
    let select = format!("SELECT {}", 1 + link.worker);
    for line in [select, format!("MSET {} 1", keys.join(" 1 ")), "FLUSHDB".to_owned()] {
        (connection.ask_all(&[line]).ok()? == ["+OK"]).then_some(())?;
    }
    let replies = connection.ask_all(&[format!("EXISTS {}", keys.join(" "))]).ok()?;
    replies[0].strip_prefix(':')?.parse().ok()
}

impl Link {
    /// Returns an increasing number that is unique among all workers.
    const fn next_serial(&mut self) -> u64 {
        self.serials += 1;
        self.serials * WORKERS + self.worker
    }

    /// Sends a pipeline, and returns the replies that have come. `None`: nothing was sent.
    fn exchange(&mut self, lines: &[String]) -> Option<Vec<Reply>> {
        let mut connection = self.take_connection()?;
        let sent = connection.send_all(lines.iter().map(|it| it.split(' ').collect::<Vec<_>>()));
        let awaited = if sent.is_ok() { lines.len() } else { 0 };
        let replies: Vec<_> = (0..awaited).map_while(|_| connection.receive().ok()).collect();
        let successes = replies.iter().filter(|it| !matches!(it, Reply::Error(_))).count();
        let stays = successes == lines.len() && self.random.u8(..50) > 0;
        self.connection = stays.then_some(connection);
        Some(replies)
    }

    fn take_connection(&mut self) -> Option<Connection> {
        let gateway = self.gateways[self.random.usize(..self.gateways.len())];
        self.connection.take().or_else(|| connect(gateway))
    }
}
