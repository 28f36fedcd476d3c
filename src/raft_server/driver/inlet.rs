//! How calls of other threads reach a host.
//!
//! This is the only place where threads share anything: a queue that carries closures to the host, a slot for each
//! answer, and the reason for the host's end. A caller on another thread has no other way in.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use futures_channel::{mpsc, oneshot};
use futures_lite::{StreamExt, future};

use crate::api::error::{Error, Reason};
use crate::protocol::calls::Done;

/// The calls from other threads in one turn, so that they cannot keep it from ending.
const ERRANDS_MAX: usize = 1 << 14;

/// Runs on the host's thread, or is told why the host has ended.
type Errand<H> = Box<dyn FnOnce(Result<&H, Reason>) + Send>;

/// The callers' end of an [`Inlet`] to a host of type `H`.
#[derive(Clone)]
pub(super) struct Remote<H> {
    errands: mpsc::UnboundedSender<Errand<H>>,
    ended: Arc<OnceLock<Reason>>,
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

impl<H> Remote<H> {
    pub(super) fn visit<T: Send + 'static>(
        &self,
        errand: impl FnOnce(Result<&H, Reason>, Done<T>) + Send + 'static,
    ) -> Pending<T> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have dropped its end.
        let errand: Errand<H> = Box::new(|host| errand(host, Box::new(|it| _ = sender.send(it))));
        if let Err(refused) = self.errands.unbounded_send(errand) {
            refused.into_inner()(Err(self.ended.get().cloned().unwrap_or(Reason::Stopped)));
        }
        Pending(receiver)
    }
}

/// The host's end of its handles.
pub(super) struct Inlet<H> {
    errands: mpsc::UnboundedReceiver<Errand<H>>,
    ended: Arc<OnceLock<Reason>>,
}

impl<H> Inlet<H> {
    pub(super) fn new() -> (Remote<H>, Self) {
        let ((sender, errands), ended) = (mpsc::unbounded(), Arc::default());
        (Remote { errands: sender, ended: Arc::clone(&ended) }, Self { errands, ended })
    }

    /// Runs the errands that have come. Returns whether there may be more.
    pub(super) fn serve(&mut self, context: &mut Context<'_>, host: &H) -> bool {
        for _ in 0..ERRANDS_MAX {
            let Poll::Ready(Some(errand)) = self.errands.poll_next(context) else { return false };
            errand(Ok(host));
        }
        true
    }

    pub(super) fn close(&mut self, reason: &Reason) {
        let reason = self.ended.get_or_init(|| reason.clone());
        self.errands.close();
        while let Ok(errand) = self.errands.try_recv() {
            errand(Err(reason.clone()));
        }
    }
}
