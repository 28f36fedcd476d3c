//! Feeds beside etcd's watches.
//!
//! A writer sends a burst of writes, and waits until every watcher has all their events. So no backlog builds up, and the
//! rate is one that the watchers sustain. Each watcher has a connection of its own, and all share the writer's thread.

mod clients;
mod etcd;
mod feed;

use std::cell::RefCell;
use std::error::Error;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::timeout;

use self::clients::{Fallible, Watcher, Writer};
use super::Etcd;
use super::contestant::{Contestant, Via};
use super::etcd_client::{histogram, runtime};
use crate::child::directory_in;
use crate::error::BenchError;
use crate::figures::{Spread, to_f64};
use crate::markdown::{figure, range, table};
use crate::nodes::Shape;
use crate::rig::Rig;

/// The watchers, and the writes of a burst.
const LOADS: [(u64, u64); 4] = [(1, 1), (1, 512), (1_000, 1), (1_000, 64)];
const BURST_TIMEOUT: Duration = Duration::from_secs(30);

/// What the watchers tell the writer.
struct Progress {
    burst_sent_at: Instant,
    missing_events: u64,
    delays_us: Histogram<u64>,
    failure: Option<Box<dyn Error>>,
    writer: Waker,
}

#[derive(Clone, Copy)]
struct Run {
    events_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
}

/// Returns the table of the report's section.
///
/// # Errors
/// If a cluster does not start, or a watcher gets too few events or too many.
pub(crate) fn measure(rig: &Rig, etcd: &Path) -> Result<String, BenchError> {
    let (rounds, seconds) = (rig.options.rounds.get(), rig.options.seconds.get());
    let duration = Duration::from_secs(seconds.into());
    let (mut theirs, mut ours) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        eprintln!("round {} | watch", round + 1);
        for is_etcd in [round % 2 == 0, round % 2 == 1] {
            if is_etcd {
                let directory = directory_in(&rig.options.dir)?;
                let cluster = Etcd::start(etcd, directory.path(), &rig.interrupt)?;
                theirs
                    .push(run_loads::<etcd::Puts, etcd::Watch>(cluster.endpoints()?[0], duration)?);
            } else {
                let shape = Shape::forwarding();
                let cluster =
                    Contestant::sunstar(rig, &rig.sunstar, "Sunstar", shape, Via::Leader)?;
                ours.push(run_loads::<feed::Connection, feed::Feed>(cluster.address()?, duration)?);
            }
        }
    }
    let row = |(at, &(watchers, burst)): (usize, &(u64, u64))| {
        let cell = |runs: &[Vec<Run>]| {
            let median =
                |of: fn(Run) -> f64| figure(Spread::of(runs.iter().map(|it| of(it[at]))).median);
            let rate = median(|it| it.events_per_second / 1e3);
            format!("{rate} ({} / {})", median(|it| it.p50_ms), median(|it| it.p99_ms))
        };
        let pairs = ours.iter().zip(&theirs);
        let ratios = pairs.map(|(a, b)| a[at].events_per_second / b[at].events_per_second);
        let ratio = range(Spread::of(ratios));
        format!("{watchers} | {burst} | {} | {} | {ratio}", cell(&theirs), cell(&ours))
    };
    Ok(format!(
        "Thousands of events per second at all watchers together. In parentheses is the delay from sending a burst to an \
         event's\narrival in ms, as p50 / p99. Medians of {rounds} × {seconds} s.\n\n{}",
        table(
            "Watchers | Writes in a burst | etcd | Sunstar | Sunstar ÷ etcd",
            LOADS.iter().enumerate().map(row)
        )
    ))
}

fn run_loads<W: Writer, R: Watcher>(
    address: SocketAddr,
    duration: Duration,
) -> Result<Vec<Run>, BenchError> {
    let run_load = |&load| {
        let result = LocalSet::new().block_on(&runtime()?, run::<W, R>(address, load, duration));
        result.map_err(|error| BenchError::Failed(format!("watching at {address}: {error}")))
    };
    LOADS.iter().map(run_load).collect()
}

async fn run<W: Writer, R: Watcher>(
    address: SocketAddr,
    (watchers, burst): (u64, u64),
    duration: Duration,
) -> Fallible<Run> {
    let progress = Rc::new(RefCell::new(Progress {
        burst_sent_at: Instant::now(),
        missing_events: 0,
        delays_us: histogram(),
        failure: None,
        writer: Waker::noop().clone(),
    }));
    let mut writer = W::connect(address).await?;
    for _ in 0..watchers {
        spawn_local(count_events(R::connect(address).await?, Rc::clone(&progress)));
    }
    let mut began = Instant::now();
    // The first span is the warm-up.
    for span in [duration / 4, duration] {
        progress.borrow_mut().delays_us.reset();
        began = Instant::now();
        while began.elapsed() < span {
            progress.borrow_mut().begin_burst(watchers * burst);
            writer.write(burst).await?;
            let delivery = poll_fn(|context| progress.borrow_mut().poll_delivery(context.waker()));
            timeout(BURST_TIMEOUT, delivery).await.map_err(|_| "events are missing")??;
        }
    }
    let delays = &progress.borrow().delays_us;
    let [p50_ms, p99_ms] = [0.5, 0.99].map(|it| to_f64(delays.value_at_quantile(it)) / 1e3);
    Ok(Run {
        events_per_second: to_f64(delays.len()) / began.elapsed().as_secs_f64(),
        p50_ms,
        p99_ms,
    })
}

async fn count_events(mut watcher: impl Watcher, progress: Rc<RefCell<Progress>>) {
    loop {
        let received = watcher.receive().await;
        let progress = &mut *progress.borrow_mut();
        if let Err(error) = received.and_then(|count| progress.record(count)) {
            progress.failure = Some(error);
            return progress.writer.wake_by_ref();
        }
    }
}

impl Progress {
    fn begin_burst(&mut self, events: u64) {
        (self.burst_sent_at, self.missing_events) = (Instant::now(), events);
    }

    fn record(&mut self, events: u64) -> Fallible<()> {
        self.missing_events =
            self.missing_events.checked_sub(events).ok_or("more events than writes")?;
        self.delays_us
            .saturating_record_n(self.burst_sent_at.elapsed().as_micros().try_into()?, events);
        if self.missing_events == 0 {
            self.writer.wake_by_ref();
        }
        Ok(())
    }

    fn poll_delivery(&mut self, writer: &Waker) -> Poll<Fallible<()>> {
        self.writer.clone_from(writer);
        match self.failure.take() {
            Some(error) => Poll::Ready(Err(error)),
            None if self.missing_events == 0 => Poll::Ready(Ok(())),
            None => Poll::Pending,
        }
    }
}
