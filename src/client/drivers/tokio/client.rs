//! The handle that sends commands to a tokio client's background task.

use std::pin::Pin;
use std::task::{Context, Poll};

use sunstar_base::call::call_of;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::driver::{Driver, DriverStatus, OutcomeSender, Request};
use crate::api::{
    Access, Answer, At, ClientError, Command, Doubt, Multi, MultiAnswer, Options, Rejection, Reply,
    ensure_seed,
};
use crate::core::{Counters, OwnedWireFields, check_batch};
use crate::drivers::lifecycle::{ConnectError, seed_addresses};
use crate::drivers::operations::operations;

/// A client of a cluster: cheap to clone, and usable from any task or thread.
#[derive(Clone, Debug)]
pub struct Client {
    /// The queue to the driver. Unbounded, so that `execute` never waits; the driver drains it even during outages.
    requests: mpsc::UnboundedSender<Request>,
    status: watch::Receiver<DriverStatus>,
    operation_timeout: sunstar_base::Micros,
    /// The instant that corresponds to `Time(0)` in this client's transactions.
    pub(super) clock_origin: Instant,
}

/// The future outcome of a submitted command.
#[derive(Debug)]
#[must_use = "the command is submitted, but its outcome is lost unless awaited"]
pub struct Execution {
    outcome: oneshot::Receiver<Result<Answer, ClientError>>,
    /// The outcome if the runtime shuts down before the driver has answered.
    shutdown_error: ClientError,
    /// Keeps the driver running when every `Client` is dropped first.
    _driver_keep_alive: mpsc::UnboundedSender<Request>,
}

impl Client {
    /// Connects to the cluster of the nodes at `addresses` (`host:port`); one that answers is enough.
    ///
    /// # Errors
    /// If `addresses` is empty, or no node answers within `options.operation_timeout`.
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub async fn connect<A: AsRef<str>>(
        addresses: &[A],
        options: Options,
    ) -> Result<Self, ConnectError> {
        Self::connect_with(addresses, options, &Access::default()).await
    }

    /// Connects to a cluster with the credentials and TLS settings in `access`.
    ///
    /// # Errors
    /// As [`connect`](Self::connect), and at once if the nodes refuse the client.
    pub async fn connect_with<A: AsRef<str>>(
        addresses: &[A],
        options: Options,
        access: &Access,
    ) -> Result<Self, ConnectError> {
        let addresses = seed_addresses(addresses)?;
        let (requests, mut status) = Driver::spawn(&addresses, ensure_seed(options), access);
        let ready = status.wait_for(|status| status.is_ready || status.refusal.is_some());
        let timeout = options.operation_timeout.into();
        if !matches!(tokio::time::timeout(timeout, ready).await, Ok(Ok(_))) {
            let seconds = timeout.as_secs();
            return Err(ConnectError::Unreachable { addresses: addresses.join(", "), seconds });
        }
        if let DriverStatus { is_ready: false, refusal: Some(reason), .. } = &*status.borrow() {
            return Err(ConnectError::Refused(reason.clone()));
        }
        let operation_timeout = options.operation_timeout;
        Ok(Self { requests, status, operation_timeout, clock_origin: Instant::now() })
    }

    /// Submits a command now and returns its future outcome. Submit several before awaiting them to
    /// pipeline; commands outstanding together may execute in any order.
    ///
    /// # Errors
    /// The future fails if the command was rejected or its outcome is unknown.
    pub fn execute(&self, command: Command<'_>) -> Execution {
        let mut number = [0; 8];
        let fields = command.to_wire(&mut number);
        let (waiter, execution) = self.new_execution(fields.is_read());
        match fields.check_limits() {
            Ok(()) => self.send(Request::Single(OwnedWireFields::from_fields(&fields), waiter)),
            Err(error) => _ = waiter.send(Err(error.into())),
        }
        execution
    }

    operations!();

    pub(super) const fn operation_timeout(&self) -> sunstar_base::Micros {
        self.operation_timeout
    }

    /// Executes commands on keys of one slot atomically.
    ///
    /// # Errors
    /// If the batch was rejected or its outcome is unknown. A failed comparison is not an error.
    pub async fn multi(&self, batch: &Multi<'_>) -> Result<MultiAnswer, ClientError> {
        let owned =
            |command: &Command<'_>| OwnedWireFields::from_fields(&command.to_wire(&mut [0; 8]));
        let commands: Vec<_> = batch.commands().iter().map(owned).collect();
        check_batch(&commands.iter().map(OwnedWireFields::wire_fields).collect::<Vec<_>>())?;
        let (waiters, executions): (_, Vec<_>) =
            commands.iter().map(|_| self.new_execution(false)).unzip();
        self.send(Request::Atomic(commands, waiters));
        let mut outcomes = Vec::with_capacity(executions.len());
        for execution in executions {
            outcomes.push(execution.await);
        }
        MultiAnswer::of(outcomes)
    }

    /// Returns the frames, retries and connections of this client and its clones so far.
    pub fn counters(&self) -> Counters {
        self.status.borrow().counters
    }

    fn refusal(&self) -> Option<String> {
        self.status.borrow().refusal.clone()
    }

    /// Closes this client and all its clones, waiting up to 200 ms for the cluster to end its sessions.
    /// Outstanding commands fail with [`Rejection::Closed`] or [`Doubt::Closed`].
    ///
    /// Dropping the last clone does the same in the background, but only while the runtime runs. Call
    /// this before `main` returns, or the servers keep the sessions until they expire.
    pub async fn close(&self) {
        self.send(Request::Close);
        self.requests.closed().await;
    }

    fn new_execution(&self, is_read: bool) -> (OutcomeSender, Execution) {
        let (waiter, outcome) = oneshot::channel();
        let shutdown_error = if is_read {
            ClientError::Rejected(Rejection::Closed)
        } else {
            ClientError::Unknown(Doubt::Closed)
        };
        (waiter, Execution { outcome, shutdown_error, _driver_keep_alive: self.requests.clone() })
    }

    fn send(&self, request: Request) {
        if let Err(unsent) = self.requests.send(request) {
            unsent.0.reject();
        }
    }
}

impl Future for Execution {
    type Output = Result<Answer, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let received = Pin::new(&mut self.outcome).poll(context);
        received.map(|outcome| outcome.unwrap_or(Err(self.shutdown_error)))
    }
}
