//! The host's event loop: each poll of its future runs one iteration (turn) of the protocol.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use sunstar_base::{GroupId, Time};

use super::host::Host;
use super::jobs::JobWorker;
use super::records::JobPacer;
use super::remote_calls::RemoteCallReceiver;
use crate::api::config::HostConfig;
use crate::api::error::{Error, Reason};
use crate::parts::{Clock, FailureDetector, Parts, Storage, StorageError, Transport};
use crate::protocol::Protocol;
use crate::protocol::calls::{RequestBatch, stop_reason_to_result};
use crate::protocol::deadline::NEVER;
use crate::protocol::jobs::{Job, JobResult};
use crate::protocol::panics::panic_reason;

/// The limit on concurrent load and save jobs. Otherwise starting many groups would exhaust file descriptors.
const DISK_JOBS_MAX: usize = 8;
/// The limit on transport events per event-loop turn, so that a flood cannot keep the turn from ending.
const EVENTS_PER_TURN_MAX: usize = 256;

/// The heartbeat interval divided by this number is a snapshot job's time slice per event-loop turn.
const TIME_SLICES_PER_HEARTBEAT: u32 = 40;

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
        let (remote, remote_calls) = RemoteCallReceiver::new();
        let host = Self::with_call_sender(config.node, remote);
        let guard = MailboxCloseGuard { host: host.clone(), remote_calls };
        Ok((host, run_event_loop(config, parts, guard)))
    }
}

/// Closes a host's mailboxes however its future ends, so that no caller waits for ever.
struct MailboxCloseGuard {
    host: Host,
    remote_calls: RemoteCallReceiver<Host>,
}

impl MailboxCloseGuard {
    fn close(&mut self, reason: &Reason) {
        self.host.close(reason);
        self.remote_calls.close(reason);
    }
}

impl Drop for MailboxCloseGuard {
    fn drop(&mut self) {
        self.close(&Reason::Stopped);
    }
}

async fn run_event_loop<S: Storage, T: Transport, D: FailureDetector, C: Clock>(
    config: HostConfig,
    parts: Parts<S, T, D, C>,
    mut guard: MailboxCloseGuard,
) -> Result<(), Error> {
    let Parts { storage, mut transport, detector, clock } = parts;
    let node = config.node;
    let clock = Rc::new(clock);
    let stopwatch = Box::new(cached_clock_reader(clock.clone()));
    let now = || clock.now();
    let pacer = JobPacer::new(&now, (config.heartbeat_interval / TIME_SLICES_PER_HEARTBEAT).into());
    let mut protocol =
        Protocol::new(config, Box::new(detector), clock.seed(), stopwatch, T::check_address);
    let mut turns = EventLoop {
        storage: &storage,
        transport: &mut transport,
        clock: &*clock,
        pacer: &pacer,
        pending_write: None,
        jobs: Vec::new(),
        waiting_jobs: VecDeque::new(),
        timer: None,
        requests: RequestBatch::default(),
    };
    let turn = |context: &mut Context<'_>| {
        let polled =
            catch_unwind(AssertUnwindSafe(|| turns.poll(context, &mut protocol, &mut guard)));
        polled.unwrap_or_else(|panic| {
            // Record the panic, or a later `stopped()` would report a clean stop.
            guard.close(&panic_reason(&*panic));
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
    guard.close(&reason);
    for done in protocol.abort(&reason) {
        done(stop_reason_to_result(&reason));
    }
    stop_reason_to_result(&reason)
}

/// Returns a cheap clock function, which rereads the precise time only when the coarse clock has advanced.
fn cached_clock_reader(clock: Rc<impl Clock>) -> impl Fn() -> Time {
    let last = Cell::new((clock.coarse(), clock.now()));
    move || {
        let coarse = clock.coarse();
        if coarse != last.get().0 {
            last.set((coarse, clock.now()));
        }
        last.get().1
    }
}

struct EventLoop<'a, S, T, C> {
    storage: &'a S,
    transport: &'a mut T,
    clock: &'a C,
    pacer: &'a JobPacer<'a>,
    pending_write: Option<Task<'a, Result<(), StorageError>>>,
    jobs: Vec<RunningJob<'a>>,
    waiting_jobs: VecDeque<(GroupId, Job)>,
    /// The armed timer. Replaced only for an earlier deadline, because a spurious wake-up is cheaper than rearming.
    timer: Option<(Time, Task<'a, ()>)>,
    /// A reusable buffer for requests. Empty between event-loop turns.
    requests: RequestBatch,
}

struct RunningJob<'a> {
    group: GroupId,
    /// Whether the job counts towards `DISK_JOBS_MAX`. Jobs that wait for peers or callers must not block others.
    is_disk_job: bool,
    task: Task<'a, JobResult>,
}

impl<S: Storage, T: Transport, C: Clock> EventLoop<'_, S, T, C> {
    fn poll(
        &mut self,
        context: &mut Context<'_>,
        protocol: &mut Protocol,
        guard: &mut MailboxCloseGuard,
    ) -> Poll<Result<(), StorageError>> {
        let mailbox = guard.host.mailbox();
        mailbox.suppress_wakeups();
        let mut has_more = guard.remote_calls.serve(context, &guard.host);
        mailbox.take_requests(context.waker(), &mut self.requests);
        // Read the clock after taking the requests. An earlier time could let a read pass under an expired lease.
        protocol.begin_turn(self.clock.now(), self.clock.wall());
        self.poll_storage(context, protocol)?;
        if self.pacer.has_yielded.get() {
            // Background jobs have used up time. Restart this loop iteration's clock, so that commands get their full time.
            protocol.begin_turn(self.clock.now(), self.clock.wall());
        }
        has_more |= self.poll_transport(context, protocol);
        protocol.handle_requests(&mut self.requests);
        protocol.finish_turn(self.storage.is_full());
        protocol.send_frames(|address, frame| self.transport.send(address, frame));
        if protocol.has_stopped() {
            return Poll::Ready(Ok(()));
        }
        if self.start_write_and_jobs(protocol) {
            has_more |= self.poll_storage(context, protocol)?;
        }
        has_more |= self.pacer.has_yielded.take();
        self.poll_timer(context, if has_more { Time(0) } else { protocol.deadline() });
        Poll::Pending
    }

    /// Polls the log write and the jobs. Returns whether any has completed.
    fn poll_storage(
        &mut self,
        context: &mut Context<'_>,
        protocol: &mut Protocol,
    ) -> Result<bool, StorageError> {
        let mut has_completed = false;
        let polled = self.pending_write.as_mut().map(|it| it.as_mut().poll(context));
        if let Some(Poll::Ready(result)) = polled {
            self.pending_write = None;
            result?;
            protocol.write_completed();
            has_completed = true;
        }
        self.jobs.retain_mut(|job| {
            self.pacer.begin_time_slice(protocol.has_abandoned_snapshots(job.group));
            let Poll::Ready(report) = job.task.as_mut().poll(context) else { return true };
            protocol.job_completed(job.group, report);
            has_completed = true;
            false
        });
        Ok(has_completed)
    }

    /// Passes transport events to the protocol. Returns whether more may be pending.
    fn poll_transport(&mut self, context: &mut Context<'_>, protocol: &mut Protocol) -> bool {
        for _ in 0..EVENTS_PER_TURN_MAX {
            let Poll::Ready(arrival) = self.transport.poll_receive(context) else { return false };
            // Reread the clock for each frame. With a stale time, a follower's promise not to vote, on which the
            // leader's lease relies, would start before the frame arrived and so end too early.
            protocol.begin_turn(self.clock.now(), self.clock.wall());
            protocol.handle_arrival(arrival);
        }
        true
    }

    /// Starts the next log write and queued jobs. Returns whether any started, since they need a first poll.
    fn start_write_and_jobs(&mut self, protocol: &mut Protocol) -> bool {
        let (storage, pacer, running) = (self.storage, self.pacer, self.jobs.len());
        let records = protocol.take_log_records();
        let has_records = records.is_some();
        if let Some(records) = records {
            self.pending_write = Some(Box::pin(storage.write(records)));
        }
        let begin = |(group, job), is_disk_job| {
            let task = Box::pin(JobWorker { storage, pacer, group }.run_job(job));
            RunningJob { group, is_disk_job, task }
        };
        for job in protocol.take_jobs() {
            match job.1 {
                Job::SendSnapshot(..)
                | Job::ReceiveSnapshot(..)
                | Job::Export(..)
                | Job::ImportSnapshot(..) => self.jobs.push(begin(job, false)),
                Job::LoadGroup(..)
                | Job::SaveSnapshot(..)
                | Job::RemoveSnapshot
                | Job::WriteTrail { .. }
                | Job::RemoveTrail(..)
                | Job::ReadTrail(..) => self.waiting_jobs.push_back(job),
            }
        }
        let free = DISK_JOBS_MAX - self.jobs.iter().filter(|job| job.is_disk_job).count();
        let next = self.waiting_jobs.drain(..free.min(self.waiting_jobs.len()));
        self.jobs.extend(next.map(|job| begin(job, true)));
        has_records || self.jobs.len() > running
    }

    fn poll_timer(&mut self, context: &mut Context<'_>, deadline: Time) {
        // Drop the timer if it has fired or the deadline is now earlier. If the new timer is already due, poll again.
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
