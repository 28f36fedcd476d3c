//! Delivers calls from other threads to a host.
//!
//! This is the only place where threads share anything: a queue that carries closures to the host, a slot for each
//! answer, and the reason for the host's end. A caller on another thread has no other way in.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_channel::{mpsc, oneshot};
use futures_lite::{StreamExt, future};

use crate::api::error::{Error, Reason};
use crate::protocol::calls::Callback;

/// The limit on cross-thread calls per event-loop turn, so that a flood cannot keep the turn from ending.
const CALLS_PER_TURN_MAX: usize = 1 << 14;

/// A closure from another thread. It receives the host, or the reason why the host has stopped.
type RemoteCall<H> = Box<dyn FnOnce(Result<&H, Reason>) + Send>;

/// The sending end of a [`RemoteCallReceiver`], for a host of type `H`.
#[derive(Clone)]
pub(super) struct RemoteCallSender<H> {
    calls: mpsc::UnboundedSender<RemoteCall<H>>,
    stop_reason: Arc<OnceLock<Reason>>,
}

/// The answer to a call from another thread. Await it on any runtime, or [`wait`](Self::wait) for it.
///
/// The call has begun, and goes on if this is dropped.
#[must_use = "it says whether the call has succeeded"]
#[derive(Debug)]
pub struct Pending<T>(oneshot::Receiver<Result<T, Error>>);

impl<T> Pending<T> {
    /// Blocks this thread until the answer has come. Never call it on the host's own thread, which would wait for
    /// itself.
    ///
    /// # Errors
    /// Those of the call.
    pub fn wait(self) -> Result<T, Error> {
        future::block_on(self)
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.0).poll(context);
        answer.map(|answer| answer.unwrap_or(Err(Error::Unknown(Reason::Stopped))))
    }
}

impl<H> RemoteCallSender<H> {
    pub(super) fn run_on_host_thread<T: Send + 'static>(
        &self,
        call: impl FnOnce(Result<&H, Reason>, Callback<T>) + Send + 'static,
    ) -> Pending<T> {
        let (sender, receiver) = oneshot::channel();
        // Ignore a send error, because the caller may have dropped the receiver.
        let call: RemoteCall<H> = Box::new(|host| call(host, Box::new(|it| _ = sender.send(it))));
        if let Err(refused) = self.calls.unbounded_send(call) {
            refused.into_inner()(Err(self.stop_reason.get().cloned().unwrap_or(Reason::Stopped)));
        }
        Pending(receiver)
    }
}

/// Receives the calls that handles on other threads send to the host.
pub(super) struct RemoteCallReceiver<H> {
    calls: mpsc::UnboundedReceiver<RemoteCall<H>>,
    stop_reason: Arc<OnceLock<Reason>>,
}

impl<H> RemoteCallReceiver<H> {
    pub(super) fn new() -> (RemoteCallSender<H>, Self) {
        let ((sender, calls), stop_reason) = (mpsc::unbounded(), Arc::default());
        let sender = RemoteCallSender { calls: sender, stop_reason: Arc::clone(&stop_reason) };
        (sender, Self { calls, stop_reason })
    }

    /// Runs the queued cross-thread calls. Returns whether more may be queued.
    pub(super) fn serve(&mut self, context: &mut Context<'_>, host: &H) -> bool {
        for _ in 0..CALLS_PER_TURN_MAX {
            let Poll::Ready(Some(call)) = self.calls.poll_next(context) else { return false };
            call(Ok(host));
        }
        true
    }

    pub(super) fn close(&mut self, reason: &Reason) {
        let reason = self.stop_reason.get_or_init(|| reason.clone());
        self.calls.close();
        while let Ok(call) = self.calls.try_recv() {
            call(Err(reason.clone()));
        }
    }
}
