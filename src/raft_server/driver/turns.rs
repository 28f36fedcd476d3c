//! The host's loop: each poll of its future is one turn of the protocol.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use sunstar_base::{GroupId, Time};

use super::host::Host;
use super::inlet::Inlet;
use super::jobs::Worker;
use super::records::Pacer;
use crate::api::config::HostConfig;
use crate::api::error::{Error, Reason};
use crate::parts::{Clock, FailureDetector, Parts, Storage, StorageError, Transport};
use crate::protocol::Protocol;
use crate::protocol::calls::{Requests, ending};
use crate::protocol::deadline::NEVER;
use crate::protocol::jobs::{Job, Report};
use crate::protocol::panics::reason_of;

/// The jobs that load or save at a time. A thousand groups that start together would run out of files.
const DISK_JOBS_MAX: usize = 8;
/// The arrivals of one turn, so that a flood cannot keep the turn from ending.
const ARRIVALS_MAX: usize = 256;

/// A job works on records for the heartbeat interval divided by this, in each turn.
const SLICES_PER_HEARTBEAT: u32 = 40;

type Task<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

impl Host {
    /// Makes a host from your own parts. Spawn the future that comes with it on this thread: it does all the work, and
    /// completes when the host has stopped. Dropping it is like a crash.
    ///
    /// # Errors
    /// If a setting is out of range.
    pub fn new<S: Storage, T: Transport, D: FailureDetector, C: Clock>(
        config: HostConfig,
        parts: Parts<S, T, D, C>,
    ) -> Result<(Self, impl Future<Output = Result<(), Error>> + 'static), Error> {
        config.check()?;
        let (remote, inlet) = Inlet::new();
        let host = Self::with_remote(config.node, remote);
        let attendant = Attendant { host: host.clone(), inlet };
        Ok((host, run(config, parts, attendant)))
    }
}

/// Closes a host's mailboxes however its future ends, so that no caller waits for ever.
struct Attendant {
    host: Host,
    inlet: Inlet<Host>,
}

impl Attendant {
    fn close(&mut self, reason: &Reason) {
        self.host.close(reason);
        self.inlet.close(reason);
    }
}

impl Drop for Attendant {
    fn drop(&mut self) {
        self.close(&Reason::Stopped);
    }
}

async fn run<S: Storage, T: Transport, D: FailureDetector, C: Clock>(
    config: HostConfig,
    parts: Parts<S, T, D, C>,
    mut attendant: Attendant,
) -> Result<(), Error> {
    let Parts { storage, mut transport, detector, clock } = parts;
    let node = config.node;
    let clock = Rc::new(clock);
    let stopwatch = Box::new(stopwatch(clock.clone()));
    let now = || clock.now();
    let pacer = Pacer::new(&now, (config.heartbeat_interval / SLICES_PER_HEARTBEAT).into());
    let mut protocol =
        Protocol::new(config, Box::new(detector), clock.seed(), stopwatch, T::check_address);
    let mut turns = Turns {
        storage: &storage,
        transport: &mut transport,
        clock: &*clock,
        pacer: &pacer,
        write: None,
        jobs: Vec::new(),
        waiting_jobs: VecDeque::new(),
        timer: None,
        requests: Requests::default(),
    };
    let turn = |context: &mut Context<'_>| {
        let polled =
            catch_unwind(AssertUnwindSafe(|| turns.poll(context, &mut protocol, &mut attendant)));
        polled.unwrap_or_else(|panic| {
            // Otherwise a later `stopped()` would report a clean stop.
            attendant.close(&reason_of(&*panic));
            resume_unwind(panic)
        })
    };
    let result = poll_fn(turn).await;
    drop(turns);
    transport.close().await;
    let closed = storage.close().await;
    let reason = result.and(closed).map_or_else(Reason::Storage, |()| Reason::Stopped);
    if !matches!(reason, Reason::Stopped) {
        tracing::error!(%node, "the host has stopped: {reason}");
    }
    attendant.close(&reason);
    for done in protocol.abandon(&reason) {
        done(ending(&reason));
    }
    ending(&reason)
}

/// Reads the time no more often than the coarse clock advances.
fn stopwatch(clock: Rc<impl Clock>) -> impl Fn() -> Time {
    let last = Cell::new((clock.coarse(), clock.now()));
    move || {
        let coarse = clock.coarse();
        if coarse != last.get().0 {
            last.set((coarse, clock.now()));
        }
        last.get().1
    }
}

struct Turns<'a, S, T, C> {
    storage: &'a S,
    transport: &'a mut T,
    clock: &'a C,
    pacer: &'a Pacer<'a>,
    write: Option<Task<'a, Result<(), StorageError>>>,
    jobs: Vec<Running<'a>>,
    waiting_jobs: VecDeque<(GroupId, Job)>,
    /// Set anew only for an earlier deadline: a turn too many is cheaper than a timer for each turn.
    timer: Option<(Time, Task<'a, ()>)>,
    /// Empty between turns, and kept for its capacity.
    requests: Requests,
}

struct Running<'a> {
    group: GroupId,
    /// Whether it counts towards `DISK_JOBS_MAX`. Jobs that wait for peers or callers must not hold the others up.
    is_counted: bool,
    task: Task<'a, Report>,
}

impl<S: Storage, T: Transport, C: Clock> Turns<'_, S, T, C> {
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        protocol: &mut Protocol,
        attendant: &mut Attendant,
    ) -> Poll<Result<(), StorageError>> {
        let mailbox = attendant.host.mailbox();
        mailbox.mute();
        let mut has_more = attendant.inlet.serve(context, &attendant.host);
        mailbox.take(context.waker(), &mut self.requests);
        // A lease is judged by this time, so it is read after the calls that the lease may answer were made.
        protocol.begin_turn(self.clock.now(), self.clock.wall());
        self.poll_storage(context, protocol)?;
        if self.pacer.has_paused.get() {
            // The time of the jobs is not taken from that for commands.
            protocol.begin_turn(self.clock.now(), self.clock.wall());
        }
        has_more |= self.poll_transport(context, protocol);
        protocol.take_requests(&mut self.requests);
        protocol.finish_turn(self.storage.is_full());
        protocol.send_frames(|address, frame| self.transport.send(address, frame));
        if protocol.has_stopped() {
            return Poll::Ready(Ok(()));
        }
        if self.begin_work(protocol) {
            has_more |= self.poll_storage(context, protocol)?;
        }
        has_more |= self.pacer.has_paused.take();
        self.poll_timer(context, if has_more { Time(0) } else { protocol.deadline() });
        Poll::Pending
    }

    /// Returns whether anything has completed.
    fn poll_storage(
        &mut self,
        context: &mut Context<'_>,
        protocol: &mut Protocol,
    ) -> Result<bool, StorageError> {
        let mut has_completed = false;
        if let Some(Poll::Ready(result)) = self.write.as_mut().map(|it| it.as_mut().poll(context)) {
            self.write = None;
            result?;
            protocol.written();
            has_completed = true;
        }
        self.jobs.retain_mut(|job| {
            self.pacer.begin_slice();
            let Poll::Ready(report) = job.task.as_mut().poll(context) else { return true };
            protocol.report(job.group, report);
            has_completed = true;
            false
        });
        Ok(has_completed)
    }

    /// Returns whether more may have arrived.
    fn poll_transport(&mut self, context: &mut Context<'_>, protocol: &mut Protocol) -> bool {
        for _ in 0..ARRIVALS_MAX {
            let Poll::Ready(arrival) = self.transport.poll_receive(context) else { return false };
            // A follower promises a lease from this time on, so it must not be from before the frame arrived.
            protocol.begin_turn(self.clock.now(), self.clock.wall());
            protocol.arrive(arrival);
        }
        true
    }

    /// Returns whether a write or a job has begun, which must be polled once.
    fn begin_work(&mut self, protocol: &mut Protocol) -> bool {
        let (storage, pacer, running) = (self.storage, self.pacer, self.jobs.len());
        let records = protocol.take_records();
        let has_records = records.is_some();
        if let Some(records) = records {
            self.write = Some(Box::pin(storage.write(records)));
        }
        let begin = |(group, job), is_counted| Running {
            group,
            is_counted,
            task: Box::pin(Worker { storage, pacer, group }.perform(job)),
        };
        for job in protocol.take_jobs() {
            match job.1 {
                Job::Send(..) | Job::Receive(..) | Job::Export(..) | Job::Import(..) => {
                    self.jobs.push(begin(job, false));
                }
                Job::Load(..) | Job::Save(..) | Job::Remove | Job::Spill(..) | Job::Recall(..) => {
                    self.waiting_jobs.push_back(job);
                }
            }
        }
        let free = DISK_JOBS_MAX - self.jobs.iter().filter(|job| job.is_counted).count();
        let next = self.waiting_jobs.drain(..free.min(self.waiting_jobs.len()));
        self.jobs.extend(next.map(|job| begin(job, true)));
        has_records || self.jobs.len() > running
    }

    fn poll_timer(&mut self, context: &mut Context<'_>, deadline: Time) {
        // A timer that has rung caused this turn. One that was set in this turn and has rung must cause the next.
        self.timer.take_if(|(at, timer)| deadline < *at || timer.as_mut().poll(context).is_ready());
        if self.timer.is_none() && deadline != NEVER {
            let mut timer: Task<'_, ()> = Box::pin(self.clock.sleep_until(deadline));
            if timer.as_mut().poll(context).is_ready() {
                context.waker().wake_by_ref();
            } else {
                self.timer = Some((deadline, timer));
            }
        }
    }
}
