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
use crate::core::{Action, Core, Counters, Fields, Owned};
use crate::drivers::lifecycle::FAREWELL;

/// What a client asks of its driver. The client has checked the commands.
#[derive(Debug)]
pub(super) enum Request {
    Single(Owned, Waiter),
    /// One waiter per command.
    Atomic(Vec<Owned>, Vec<Waiter>),
    Close,
}

/// Where the outcome of one command goes. Sending fails, harmlessly, if the caller was cancelled.
pub(super) type Waiter = oneshot::Sender<Result<Answer, ClientError>>;

/// What the driver publishes after each turn.
#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    /// Set once the shard map is known, or the nodes have refused the client.
    pub(super) start: Option<Result<(), String>>,
    pub(super) counters: Counters,
}

pub(super) struct Driver {
    core: Core,
    access: Access,
    requests: mpsc::UnboundedReceiver<Request>,
    status: watch::Sender<Status>,
    /// By ticket: one for each command that the core has not completed.
    waiters: Map<u64, Waiter>,
    next_ticket: u64,
    connections: VecMap<ConnectionId, Connection>,
    /// Chooses which of a host's addresses is tried first.
    random: fastrand::Rng,
    /// Where received bytes land before the core takes them.
    buffer: Box<[u8]>,
    /// The core's `Time(0)`.
    origin: Instant,
    timer: Pin<Box<Sleep>>,
    /// Set when closing begins: the task ends then, even if sessions are still open.
    close_by: Option<Time>,
}

impl Request {
    /// Tells the callers that the client was closed before their commands were sent.
    pub(super) fn reject(self) {
        let reject =
            |waiter: Waiter| _ = waiter.send(Err(ClientError::Rejected(Rejection::Closed)));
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
    ) -> (mpsc::UnboundedSender<Request>, watch::Receiver<Status>) {
        let (sender, requests) = mpsc::unbounded_channel();
        let (status, receiver) = watch::channel(Status::default());
        let origin = Instant::now();
        let mut core = Core::new(addresses, options);
        core.set_credentials(access.credentials.clone());
        core.set_cluster(access.cluster);
        let driver = Self {
            core,
            access: access.clone(),
            requests,
            status,
            waiters: Map::default(),
            next_ticket: 1,
            connections: VecMap::new(),
            random: fastrand::Rng::with_seed(options.seed),
            buffer: vec![0; READ_BYTES_MAX].into_boxed_slice(),
            origin,
            timer: Box::pin(tokio::time::sleep_until(origin)),
            close_by: None,
        };
        // A turn is bounded and then yields. Under tokio's budget a busy channel would use up the
        // turn, and the connections polled after it would starve.
        tokio::spawn(tokio::task::unconstrained(driver));
        (sender, receiver)
    }

    /// Returns whether the turn's limit was reached, so that more requests may be waiting.
    fn take_requests(&mut self, now: Time, context: &mut Context<'_>) -> bool {
        for _ in 0..TURN_REQUESTS_MAX {
            match self.requests.poll_recv(context) {
                Poll::Pending => return false,
                Poll::Ready(Some(Request::Single(command, waiter))) => {
                    self.submit(now, &[command.fields()], [waiter]);
                }
                Poll::Ready(Some(Request::Atomic(commands, waiters))) => {
                    let commands: Vec<_> = commands.iter().map(Owned::fields).collect();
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
        commands: &[Fields<'_>],
        waiters: impl IntoIterator<Item = Waiter>,
    ) {
        self.core.submit_checked(now, self.next_ticket, commands);
        self.waiters.extend((self.next_ticket..).zip(waiters));
        self.next_ticket += commands.len() as u64;
    }

    fn close(&mut self, now: Time) {
        if self.close_by.is_none() {
            self.close_by = Some(now + FAREWELL);
            self.core.shut_down(now);
        }
    }

    fn perform_actions(&mut self) {
        while let Some(action) = self.core.poll_action() {
            match action {
                Action::Connect { connection, address } => {
                    let opening = Connection::open(address, &self.access, self.random.usize(..));
                    self.connections.insert(connection, opening);
                }
                // Every connection is offered its unsent bytes in every turn.
                Action::Send { .. } => {}
                Action::Close { connection } => _ = self.connections.remove(&connection),
            }
        }
    }

    /// Returns whether the core was told of any event.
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
        let deadlines = [self.core.deadline(), self.close_by];
        let Some(deadline) = deadlines.into_iter().flatten().min() else { return false };
        if deadline <= now {
            self.core.handle_timeout(now);
            return true;
        }
        let instant = self.origin + Duration::from_micros(deadline.0);
        if self.timer.deadline() != instant {
            self.timer.as_mut().reset(instant);
        }
        self.timer.as_mut().poll(context).is_ready()
    }

    fn publish(&mut self) {
        // Before the outcomes, so that a caller finds its own command counted.
        let refused = || self.core.refusal().map(|reason| Err(reason.to_owned()));
        self.status.send_if_modified(|status| {
            status.counters = self.core.counters();
            let start = self.core.is_ready().then_some(Ok(())).or_else(refused);
            std::mem::replace(&mut status.start, start) != status.start
        });
        while let Some(completion) = self.core.poll_completion() {
            let waiter = self.waiters.remove(&completion.ticket).expect("one outcome per ticket");
            _ = waiter.send(Answer::of(completion.outcome));
        }
    }
}

impl Future for Driver {
    type Output = ();

    /// One turn.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let now = Time(0) + Micros::from(self.origin.elapsed());
        let mut again = self.take_requests(now, context);
        self.perform_actions();
        again |= self.poll_connections(now, context);
        again |= self.poll_timer(now, context);
        self.publish();
        if self.core.is_closed() || self.close_by.is_some_and(|deadline| deadline <= now) {
            return Poll::Ready(());
        }
        if again {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for Driver {
    /// Commands still in the channel were never sent, so their callers can be told with certainty.
    fn drop(&mut self) {
        self.requests.close();
        while let Ok(request) = self.requests.try_recv() {
            request.reject();
        }
    }
}

/// Requests taken from the channel in one turn, at most.
const TURN_REQUESTS_MAX: usize = 4_096;

/// Bytes read from one connection in one turn, at most.
const READ_BYTES_MAX: usize = 64 << 10;
