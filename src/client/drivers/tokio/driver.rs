//! The background task of a tokio client: the only owner of its core, connections and timer.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use sunstar_base::collections::{Map, VecMap};
use sunstar_base::{ConnectionId, Micros, Time};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Sleep};

use super::connection::Connection;
use crate::api::{Access, Answer, ClientError, Options, Rejection};
use crate::core::{Action, Core, Counters, OwnedWireFields, WireFields};
use crate::drivers::lifecycle::CLOSE_TIMEOUT;

/// A request from a client handle to its driver task. The commands are already validated.
#[derive(Debug)]
pub(super) enum Request {
    Single(OwnedWireFields, OutcomeSender),
    /// An atomic batch, with one outcome sender per command.
    Atomic(Vec<OwnedWireFields>, Vec<OutcomeSender>),
    Close,
}

/// The sender for one command's outcome. Sending fails, harmlessly, if the caller was cancelled.
pub(super) type OutcomeSender = oneshot::Sender<Result<Answer, ClientError>>;

/// The client status that the driver publishes after each poll.
#[derive(Clone, Debug, Default)]
pub(super) struct DriverStatus {
    /// Whether the shard map is known.
    pub(super) is_ready: bool,
    /// Why the nodes refuse the client, if they do.
    pub(super) refusal: Option<String>,
    pub(super) counters: Counters,
}

pub(super) struct Driver {
    core: Core,
    security_config: Access,
    requests: mpsc::UnboundedReceiver<Request>,
    status: watch::Sender<DriverStatus>,
    /// The outcome sender of each outstanding command, by ticket.
    waiters: Map<u64, OutcomeSender>,
    next_ticket: u64,
    connections: VecMap<ConnectionId, Connection>,
    /// Chooses which of a host's addresses is tried first.
    random: fastrand::Rng,
    buffer: Box<[u8]>,
    /// The instant that corresponds to the core's `Time(0)`.
    clock_origin: Instant,
    timer: Pin<Box<Sleep>>,
    /// The deadline at which a closing driver exits, even if sessions are still open.
    close_deadline: Option<Time>,
}

impl Request {
    /// Fails the request's unsent commands, because the client is closed.
    pub(super) fn reject(self) {
        let reject =
            |waiter: OutcomeSender| _ = waiter.send(Err(ClientError::Rejected(Rejection::Closed)));
        match self {
            Self::Single(_, waiter) => reject(waiter),
            Self::Atomic(_, waiters) => waiters.into_iter().for_each(reject),
            Self::Close => {}
        }
    }
}

impl Driver {
    /// Starts the task. It closes on `Request::Close`, or when all senders are dropped.
    pub(super) fn spawn(
        addresses: &[String],
        options: Options,
        access: &Access,
    ) -> (mpsc::UnboundedSender<Request>, watch::Receiver<DriverStatus>) {
        let (sender, requests) = mpsc::unbounded_channel();
        let (status, receiver) = watch::channel(DriverStatus::default());
        let clock_origin = Instant::now();
        let mut core = Core::new(addresses, options);
        core.set_credentials(access.credentials.clone());
        core.set_cluster(access.cluster);
        let driver = Self {
            core,
            security_config: access.clone(),
            requests,
            status,
            waiters: Map::default(),
            next_ticket: 1,
            connections: VecMap::new(),
            random: fastrand::Rng::with_seed(options.seed),
            buffer: vec![0; READ_BYTES_MAX].into_boxed_slice(),
            clock_origin,
            timer: Box::pin(tokio::time::sleep_until(clock_origin)),
            close_deadline: None,
        };
        // Each poll is bounded and then yields. Under tokio's cooperative budget, a busy request queue would starve the
        // connections that are polled after it.
        tokio::spawn(tokio::task::unconstrained(driver));
        (sender, receiver)
    }

    /// Submits queued requests. Returns whether the per-poll limit was reached, so that more may be waiting.
    fn take_requests(&mut self, now: Time, context: &mut Context<'_>) -> bool {
        for _ in 0..REQUESTS_PER_POLL_MAX {
            match self.requests.poll_recv(context) {
                Poll::Pending => return false,
                Poll::Ready(Some(Request::Single(command, waiter))) => {
                    self.submit(now, &[command.wire_fields()], [waiter]);
                }
                Poll::Ready(Some(Request::Atomic(commands, waiters))) => {
                    let commands: Vec<_> =
                        commands.iter().map(OwnedWireFields::wire_fields).collect();
                    self.submit(now, &commands, waiters);
                }
                Poll::Ready(Some(Request::Close)) => self.close(now),
                Poll::Ready(None) => {
                    self.close(now);
                    return false;
                }
            }
        }
        true
    }

    fn submit(
        &mut self,
        now: Time,
        commands: &[WireFields<'_>],
        waiters: impl IntoIterator<Item = OutcomeSender>,
    ) {
        self.core.submit_validated(now, self.next_ticket, commands);
        self.waiters.extend((self.next_ticket..).zip(waiters));
        self.next_ticket += commands.len() as u64;
    }

    fn close(&mut self, now: Time) {
        if self.close_deadline.is_none() {
            self.close_deadline = Some(now + CLOSE_TIMEOUT);
            self.core.shut_down(now);
        }
    }

    fn perform_actions(&mut self) {
        while let Some(action) = self.core.poll_action() {
            match action {
                Action::Connect { connection, address } => {
                    let opening =
                        Connection::open(address, &self.security_config, self.random.usize(..));
                    self.connections.insert(connection, opening);
                }
                // Nothing to do: `poll_connections` always writes each connection's unsent bytes.
                Action::Send { .. } => {}
                Action::Close { connection } => _ = self.connections.remove(&connection),
            }
        }
    }

    /// Reads and writes on all connections. Returns whether the core received an event.
    fn poll_connections(&mut self, now: Time, context: &mut Context<'_>) -> bool {
        let mut progressed = false;
        self.connections.retain(|&id, connection| {
            let polled = connection.poll(id, &mut self.core, now, &mut self.buffer, context);
            let is_open = polled.is_ok();
            if !is_open {
                self.core.handle_closed(id, now);
            }
            progressed |= polled.unwrap_or(true);
            is_open
        });
        progressed
    }

    /// Returns whether a deadline has passed; otherwise the task is woken when one does.
    fn poll_timer(&mut self, now: Time, context: &mut Context<'_>) -> bool {
        let deadlines = [self.core.deadline(), self.close_deadline];
        let Some(deadline) = deadlines.into_iter().flatten().min() else { return false };
        if deadline <= now {
            self.core.handle_timeout(now);
            return true;
        }
        let instant = self.clock_origin + Duration::from_micros(deadline.0);
        if self.timer.deadline() != instant {
            self.timer.as_mut().reset(instant);
        }
        self.timer.as_mut().poll(context).is_ready()
    }

    fn publish_results(&mut self) {
        // Publish the counters before the outcomes, so that a caller sees its own command counted.
        let (is_ready, refusal) = (self.core.is_ready(), self.core.refusal().map(str::to_owned));
        self.status.send_if_modified(|status| {
            let has_changed = (status.is_ready, &status.refusal) != (is_ready, &refusal);
            *status = DriverStatus { is_ready, refusal, counters: self.core.counters() };
            has_changed
        });
        while let Some(completion) = self.core.poll_completion() {
            let waiter = self.waiters.remove(&completion.ticket).expect("one outcome per ticket");
            _ = waiter.send(Answer::of(completion.outcome));
        }
    }
}

impl Future for Driver {
    type Output = ();

    /// Runs one bounded event-loop turn.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let now = Time(0) + Micros::from(self.clock_origin.elapsed());
        let mut poll_again = self.take_requests(now, context);
        self.perform_actions();
        poll_again |= self.poll_connections(now, context);
        poll_again |= self.poll_timer(now, context);
        self.publish_results();
        if self.core.is_closed() || self.close_deadline.is_some_and(|deadline| deadline <= now) {
            return Poll::Ready(());
        }
        if poll_again {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for Driver {
    /// Rejects the requests that are still queued, which were definitely never sent.
    fn drop(&mut self) {
        self.requests.close();
        while let Ok(request) = self.requests.try_recv() {
            request.reject();
        }
    }
}

const REQUESTS_PER_POLL_MAX: usize = 4_096;

/// The maximum number of bytes read from one connection per poll of the driver.
const READ_BYTES_MAX: usize = 64 << 10;
