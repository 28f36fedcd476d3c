//! The runtime-neutral client, and the driver that shares its state.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use futures_io::{AsyncRead, AsyncWrite};
use sunstar_base::call::call_of;
use sunstar_base::collections::{Map, VecMap};
use sunstar_base::{ClusterId, ConnectionId, Micros, Time};

use crate::api::{
    Answer, At, ClientError, Command, CommandError, Credentials, Multi, MultiAnswer, Options,
    Reply, ensure_seed,
};
use crate::core::{Action, Core, Counters};
use crate::drivers::operations::operations;

/// A boxed future that need not be `Send`.
pub type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// The clock, timer and connections that an async runtime provides to the client.
pub trait Runtime {
    /// The byte stream of a connection.
    type Stream: AsyncRead + AsyncWrite + Unpin + 'static;

    /// Returns the current time of a monotonic clock.
    fn now(&self) -> Time;

    /// Connects to `address`, `host:port`.
    fn connect(&self, address: String) -> LocalFuture<io::Result<Self::Stream>>;

    /// Returns a future that completes after `span`.
    fn sleep(&self, span: Micros) -> LocalFuture<()>;
}

/// A client whose calls are futures.
///
/// Dropping a future discards the outcome, but the command may still execute.
pub struct Client<R: Runtime> {
    shared: Rc<SharedState<R>>,
}

/// The future that performs the clients' I/O. Spawn it on their thread; it ends after the last client is dropped.
#[must_use = "nothing happens unless the driver is polled"]
pub struct Driver<R: Runtime> {
    shared: Rc<SharedState<R>>,
    connections: VecMap<ConnectionId, Connection<R::Stream>>,
    /// The pending sleep and its expiry time, which is never later than the core's deadline.
    timer: Option<(Time, LocalFuture<()>)>,
    buffer: Box<[u8]>,
}

enum Connection<S> {
    Connecting(LocalFuture<io::Result<S>>),
    Open(S),
}

struct SharedState<R> {
    runtime: R,
    state: RefCell<ClientState>,
}

struct ClientState {
    core: Core,
    /// The waker and outcome of each command's future, by ticket.
    waiters: Map<u64, PendingOutcome>,
    next_ticket: u64,
    /// The number of live client handles. When it reaches zero, the driver closes the sessions.
    client_count: usize,
    closing: bool,
    /// Whether the driver was dropped, in which case every command fails immediately.
    driver_dropped: bool,
    /// Wakes the driver when there is something to send.
    driver_waker: Option<Waker>,
}

#[derive(Default)]
struct PendingOutcome {
    outcome: Option<Result<Answer, ClientError>>,
    waker: Option<Waker>,
}

const READ_BUFFER_BYTES: usize = 64 << 10;

/// A client of the cluster that the nodes at `addresses` (`host:port`) belong to, and its driver.
/// Commands wait until one of the nodes has answered.
///
/// # Panics
/// If there is no address.
pub fn connect<R: Runtime>(
    addresses: &[String],
    options: Options,
    runtime: R,
) -> (Client<R>, Driver<R>) {
    let state = ClientState {
        core: Core::new(addresses, ensure_seed(options)),
        waiters: Map::default(),
        next_ticket: 1,
        client_count: 1,
        closing: false,
        driver_dropped: false,
        driver_waker: None,
    };
    let shared_state = Rc::new(SharedState { runtime, state: RefCell::new(state) });
    let buffer = vec![0; READ_BUFFER_BYTES].into_boxed_slice();
    let client = Client { shared: Rc::clone(&shared_state) };
    (client, Driver { shared: shared_state, connections: VecMap::new(), timer: None, buffer })
}

impl<R: Runtime> Client<R> {
    /// Presents these credentials on new connections; call it before the driver runs. For TLS, have
    /// [`Runtime::connect`] return an encrypted stream.
    pub fn set_credentials(&self, credentials: Credentials) {
        self.shared.state.borrow_mut().core.set_credentials(Some(credentials));
    }

    /// Restricts the client to `cluster`; call it before the driver runs.
    ///
    /// # Panics
    /// If the client already has a shard map.
    pub fn set_cluster(&self, cluster: ClusterId) {
        self.shared.state.borrow_mut().core.set_cluster(cluster);
    }

    /// Submits a command now and returns its future outcome. Commands submitted before the driver next runs are batched.
    ///
    /// # Errors
    /// The future fails if the command was rejected or its outcome is unknown.
    pub fn execute(&self, command: Command<'_>) -> Execution<R> {
        let mut state = self.shared.state.borrow_mut();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        let submitted = state.core.submit(self.shared.runtime.now(), ticket, command);
        let outcome = submitted.err().map(|error| Err(error.into()));
        state.waiters.insert(ticket, PendingOutcome { outcome, waker: None });
        if state.driver_dropped {
            state.deliver_outcomes();
        }
        wake_if_some(state.driver_waker.take());
        Execution { shared: Rc::clone(&self.shared), ticket }
    }

    fn submit_multi(&self, commands: &[Command<'_>]) -> Result<Vec<Execution<R>>, CommandError> {
        let mut state = self.shared.state.borrow_mut();
        let first = state.next_ticket;
        state.core.submit_multi(self.shared.runtime.now(), first, commands)?;
        state.next_ticket += commands.len() as u64;
        let tickets = first..state.next_ticket;
        state.waiters.extend(tickets.clone().map(|ticket| (ticket, PendingOutcome::default())));
        if state.driver_dropped {
            state.deliver_outcomes();
        }
        wake_if_some(state.driver_waker.take());
        let execution = |ticket| Execution { shared: Rc::clone(&self.shared), ticket };
        Ok(tickets.map(execution).collect())
    }

    operations!();

    pub(super) fn now(&self) -> Time {
        self.shared.runtime.now()
    }

    pub(super) fn pause(&self, span: Micros) -> LocalFuture<()> {
        self.shared.runtime.sleep(span)
    }

    pub(super) fn operation_timeout(&self) -> Micros {
        self.shared.state.borrow().core.operation_timeout()
    }

    /// Executes commands on keys of one slot, all of them or none.
    ///
    /// # Errors
    /// If the batch was not, or not certainly, executed, or failed for another reason than a compare.
    pub async fn multi(&self, batch: &Multi<'_>) -> Result<MultiAnswer, ClientError> {
        let mut outcomes = Vec::with_capacity(batch.commands().len());
        for execution in self.submit_multi(batch.commands())? {
            outcomes.push(execution.await);
        }
        MultiAnswer::of(outcomes)
    }

    /// Returns the client's cumulative statistics.
    pub fn counters(&self) -> Counters {
        self.shared.state.borrow().core.counters()
    }

    fn refusal(&self) -> Option<String> {
        self.shared.state.borrow().core.refusal().map(str::to_owned)
    }
}

impl<R: Runtime> Clone for Client<R> {
    fn clone(&self) -> Self {
        self.shared.state.borrow_mut().client_count += 1;
        Self { shared: Rc::clone(&self.shared) }
    }
}

impl<R: Runtime> Drop for Client<R> {
    fn drop(&mut self) {
        let mut state = self.shared.state.borrow_mut();
        state.client_count -= 1;
        wake_if_some(state.driver_waker.take());
    }
}

impl<R: Runtime> fmt::Debug for Client<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

impl<R: Runtime> fmt::Debug for Driver<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Driver({} connections)", self.connections.len())
    }
}

/// The future outcome of a submitted command.
#[must_use = "the command is submitted, but its outcome is lost unless awaited"]
pub struct Execution<R: Runtime> {
    shared: Rc<SharedState<R>>,
    ticket: u64,
}

impl<R: Runtime> Future for Execution<R> {
    type Output = Result<Answer, ClientError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.shared.state.borrow_mut();
        let waiter = state.waiters.entry(self.ticket).or_default();
        if let Some(outcome) = waiter.outcome.take() {
            return Poll::Ready(outcome);
        }
        waiter.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl<R: Runtime> Drop for Execution<R> {
    fn drop(&mut self) {
        self.shared.state.borrow_mut().waiters.remove(&self.ticket);
    }
}

impl<R: Runtime> fmt::Debug for Execution<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Execution({})", self.ticket)
    }
}

impl<R: Runtime> Future for Driver<R> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let shared = Rc::clone(&this.shared);
        loop {
            let mut state = shared.state.borrow_mut();
            state.driver_waker = Some(context.waker().clone());
            if state.client_count == 0 && !state.closing {
                state.closing = true;
                state.core.shut_down(shared.runtime.now());
            }
            this.perform(&mut state.core);
            let moved = this.poll_connection_io(&mut state.core, context)
                | this.move_time(&mut state.core, context);
            let wakers = state.deliver_outcomes();
            if state.closing && state.core.is_closed() {
                return Poll::Ready(());
            }
            drop(state);
            // Wake only after releasing the borrow, because a woken task may run immediately.
            wakers.into_iter().for_each(Waker::wake);
            if !moved {
                return Poll::Pending;
            }
        }
    }
}

impl<R: Runtime> Drop for Driver<R> {
    /// Fails all outstanding commands, because no further I/O will happen.
    fn drop(&mut self) {
        let mut state = self.shared.state.borrow_mut();
        state.driver_dropped = true;
        state.core.shut_down(self.shared.runtime.now());
        let wakers = state.deliver_outcomes();
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl<R: Runtime> Driver<R> {
    /// Opens and closes connections as the core requests. `poll_connection_io` does the sending.
    fn perform(&mut self, core: &mut Core) {
        while let Some(action) = core.poll_action() {
            match action {
                Action::Connect { connection, address } => {
                    let future = self.shared.runtime.connect(address);
                    self.connections.insert(connection, Connection::Connecting(future));
                }
                Action::Send { .. } => {}
                Action::Close { connection } => _ = self.connections.remove(&connection),
            }
        }
    }

    /// Reads and writes on all connections until they would block. Returns whether the core received an event.
    fn poll_connection_io(&mut self, core: &mut Core, context: &mut Context<'_>) -> bool {
        let now = self.shared.runtime.now();
        let mut had_event = false;
        let buffer = &mut self.buffer;
        self.connections.retain(|&id, connection| {
            let moved = poll_connection(id, connection, core, now, buffer, context);
            had_event |= moved.unwrap_or(true);
            if moved.is_err() {
                core.handle_closed(id, now);
            }
            moved.is_ok()
        });
        had_event
    }

    /// Polls the timer for the core's deadline, and returns whether it fired.
    fn move_time(&mut self, core: &mut Core, context: &mut Context<'_>) -> bool {
        let Some(deadline) = core.deadline() else { return false };
        if self.timer.as_ref().is_none_or(|&(at, _)| deadline < at) {
            let span = deadline.since(self.shared.runtime.now());
            self.timer = Some((deadline, self.shared.runtime.sleep(span)));
        }
        let (_, timer) = self.timer.as_mut().expect("set above");
        if timer.as_mut().poll(context).is_pending() {
            return false;
        }
        self.timer = None;
        core.handle_timeout(self.shared.runtime.now());
        true
    }
}

#[derive(Clone, Copy)]
struct ConnectionClosed;

/// Reads and writes on one connection. Returns whether an event was passed to the client state machine, `core`.
fn poll_connection<S: AsyncRead + AsyncWrite + Unpin>(
    id: ConnectionId,
    connection: &mut Connection<S>,
    core: &mut Core,
    now: Time,
    buffer: &mut [u8],
    context: &mut Context<'_>,
) -> Result<bool, ConnectionClosed> {
    let mut had_event = false;
    if let Connection::Connecting(future) = connection {
        let Poll::Ready(connected) = future.as_mut().poll(context) else { return Ok(false) };
        *connection = Connection::Open(connected.map_err(|_| ConnectionClosed)?);
        core.handle_connected(id, now);
        had_event = true;
    }
    let Connection::Open(stream) = connection else { return Ok(had_event) };
    let mut stream = Pin::new(stream);
    write_unsent(id, stream.as_mut(), core, context)?;
    while let Poll::Ready(received) = stream.as_mut().poll_read(context, buffer) {
        match received {
            Ok(count) if count > 0 => core.handle_bytes(id, &buffer[..count], now),
            _ => return Err(ConnectionClosed),
        }
        had_event = true;
    }
    Ok(had_event)
}

fn write_unsent<S: AsyncWrite>(
    id: ConnectionId,
    mut stream: Pin<&mut S>,
    core: &mut Core,
    context: &mut Context<'_>,
) -> Result<(), ConnectionClosed> {
    while !core.unsent(id).is_empty() {
        match stream.as_mut().poll_write(context, core.unsent(id)) {
            Poll::Ready(Ok(count)) if count > 0 => core.handle_sent(id, count),
            Poll::Ready(_) => return Err(ConnectionClosed),
            Poll::Pending => break,
        }
    }
    match stream.poll_flush(context) {
        Poll::Ready(Err(_)) => Err(ConnectionClosed),
        _ => Ok(()),
    }
}

impl ClientState {
    /// Stores completed outcomes for their futures, and returns the wakers to call.
    fn deliver_outcomes(&mut self) -> Vec<Waker> {
        let mut wakers = Vec::new();
        while let Some(completion) = self.core.poll_completion() {
            // The waiter is missing if its future was dropped.
            if let Some(waiter) = self.waiters.get_mut(&completion.ticket) {
                waiter.outcome = Some(Answer::of(completion.outcome));
                wakers.extend(waiter.waker.take());
            }
        }
        wakers
    }
}

fn wake_if_some(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}
