//! A single-threaded channel that carries API requests to the host's event loop, and responses back.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::api::config::COMMAND_BYTES_MAX;
use crate::api::error::{Error, Reason};
use crate::protocol::calls::{Callback, Request, RequestBatch};
use crate::protocol::output::{CommandOutputSink, OutputSender};

#[derive(Default)]
pub(super) struct Mailbox {
    requests: RefCell<RequestBatch>,
    /// Wakes the host's future. `None` if the host is about to take the requests anyway.
    waker: Cell<Option<Waker>>,
    stop_reason: OnceCell<Reason>,
}

impl Mailbox {
    pub(super) fn push(&self, request: Request) {
        if let Some(reason) = self.stop_reason.get() {
            return request.fail(Error::Rejected(reason.clone()));
        }
        self.requests.borrow_mut().requests.push(request);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Buffers the command of the next request, and returns its range in the buffer.
    #[inline]
    pub(super) fn buffer_command(&self, command: &[u8]) -> Range<usize> {
        let commands = &mut self.requests.borrow_mut().command_bytes;
        let start = commands.len();
        // Skip the copy if the command is too large or the host has stopped, because the request will be rejected.
        if command.len() <= COMMAND_BYTES_MAX && self.stop_reason.get().is_none() {
            commands.extend_from_slice(command);
        }
        start..start + command.len()
    }

    /// Lets requests come in without waking the host, until the next [`Self::take_requests`].
    pub(super) fn suppress_wakeups(&self) {
        self.waker.take();
    }

    /// Takes the queued requests by swapping them with the empty `requests`, and registers `waker`.
    pub(super) fn take_requests(&self, waker: &Waker, requests: &mut RequestBatch) {
        self.waker.set(Some(waker.clone()));
        std::mem::swap(&mut *self.requests.borrow_mut(), requests);
    }

    pub(super) fn close(&self, reason: &Reason) {
        let reason = self.stop_reason.get_or_init(|| reason.clone());
        for request in self.requests.take().requests {
            request.fail(Error::Rejected(reason.clone()));
        }
    }
}

/// Holds a response until its caller polls it.
struct ReplyCell<T> {
    /// The response. Its error is boxed, because small cells are much quicker to allocate.
    result: Cell<Option<Result<T, Box<Error>>>>,
    waker: Cell<Option<Waker>>,
}

/// The protocol's end of a [`ReplyCell`].
struct ReplySender<T>(Option<Rc<ReplyCell<T>>>);

/// The caller's end of a [`ReplyCell`].
pub(super) struct ReplyFuture<T>(Rc<ReplyCell<T>>);

impl<T> ReplyCell<T> {
    fn new() -> Rc<Self> {
        Rc::new(Self { result: Cell::new(None), waker: Cell::new(None) })
    }

    fn set(&self, answer: Result<T, Error>) {
        self.result.set(Some(answer.map_err(Box::new)));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl<T: 'static> CommandOutputSink for ReplyCell<T> {
    fn fill(&self, output: Result<&mut dyn Any, Error>) {
        self.set(output.map(take_output));
    }
}

impl<F: FnOnce(Result<&mut dyn Any, Error>)> CommandOutputSink for Cell<Option<F>> {
    fn fill(&self, output: Result<&mut dyn Any, Error>) {
        self.take().expect("a slot is filled once")(output);
    }
}

pub(super) fn output_channel<T: 'static>() -> (OutputSender, ReplyFuture<T>) {
    let slot = ReplyCell::new();
    (OutputSender::new(slot.clone()), ReplyFuture(slot))
}

/// Passes a command's output to `done`.
pub(super) fn output_callback<T: 'static>(
    done: impl FnOnce(Result<T, Error>) + 'static,
) -> OutputSender {
    let done = |output: Result<&mut dyn Any, Error>| done(output.map(take_output));
    OutputSender::new(Rc::new(Cell::new(Some(done))))
}

fn take_output<T: 'static>(output: &mut dyn Any) -> T {
    output.downcast_mut().and_then(Option::<T>::take).expect("the output of this server's machine")
}

impl<T> Future for ReplyFuture<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(answer) = self.0.result.take() else {
            self.0.waker.set(Some(context.waker().clone()));
            return Poll::Pending;
        };
        Poll::Ready(answer.map_err(|error| *error))
    }
}

/// Invokes `call` at once with a completion callback, and returns a future for the result.
pub(super) fn callback_to_future<T: 'static>(call: impl FnOnce(Callback<T>)) -> ReplyFuture<T> {
    let slot = ReplyCell::new();
    let mut sender = ReplySender(Some(slot.clone()));
    call(Box::new(move |result| sender.send_with(|| result)));
    ReplyFuture(slot)
}

impl<T> ReplySender<T> {
    fn send_with(&mut self, answer: impl FnOnce() -> Result<T, Error>) {
        if let Some(slot) = self.0.take() {
            slot.set(answer());
        }
    }
}

/// Fails an unanswered request when the host's future is dropped or panics.
impl<T> Drop for ReplySender<T> {
    fn drop(&mut self) {
        self.send_with(|| Err(Error::Unknown(Reason::Stopped)));
    }
}
