//! Requests on their way to the host's future, and answers on their way back, within one thread.

use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::api::config::COMMAND_BYTES_MAX;
use crate::api::error::{Error, Reason};
use crate::protocol::calls::{Done, Request, Requests};
use crate::protocol::output::{OutputDone, OutputSlot};

#[derive(Default)]
pub(super) struct Mailbox {
    requests: RefCell<Requests>,
    /// The host's future, unless it is about to take the requests anyway.
    waker: Cell<Option<Waker>>,
    /// Why the host has ended.
    closed: OnceCell<Reason>,
}

impl Mailbox {
    pub(super) fn push(&self, request: Request) {
        if let Some(reason) = self.closed.get() {
            return request.fail(Error::Rejected(reason.clone()));
        }
        self.requests.borrow_mut().list.push(request);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Keeps the command of the request that is pushed next. Returns where it is.
    #[inline]
    pub(super) fn keep(&self, command: &[u8]) -> Range<usize> {
        let commands = &mut self.requests.borrow_mut().commands;
        let start = commands.len();
        // Any other command is refused without being read.
        if command.len() <= COMMAND_BYTES_MAX && self.closed.get().is_none() {
            commands.extend_from_slice(command);
        }
        start..start + command.len()
    }

    /// Lets requests come in without waking the host, until the next [`Self::take`].
    pub(super) fn mute(&self) {
        self.waker.take();
    }

    /// Swaps the requests with empty ones.
    pub(super) fn take(&self, waker: &Waker, requests: &mut Requests) {
        self.waker.set(Some(waker.clone()));
        std::mem::swap(&mut *self.requests.borrow_mut(), requests);
    }

    pub(super) fn close(&self, reason: &Reason) {
        let reason = self.closed.get_or_init(|| reason.clone());
        for request in self.requests.take().list {
            request.fail(Error::Rejected(reason.clone()));
        }
    }
}

/// Where an answer waits for its caller.
struct Slot<T> {
    /// The error is boxed, because small slots are much quicker to allocate.
    answer: Cell<Option<Result<T, Box<Error>>>>,
    waker: Cell<Option<Waker>>,
}

/// The end of a [`Slot`] that the protocol holds.
struct Answerer<T>(Option<Rc<Slot<T>>>);

/// The caller's end of a [`Slot`].
pub(super) struct Answer<T>(Rc<Slot<T>>);

impl<T> Slot<T> {
    fn new() -> Rc<Self> {
        Rc::new(Self { answer: Cell::new(None), waker: Cell::new(None) })
    }

    fn set(&self, answer: Result<T, Error>) {
        self.answer.set(Some(answer.map_err(Box::new)));
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl<T: 'static> OutputSlot for Slot<T> {
    fn fill(&self, output: Result<&mut dyn Any, Error>) {
        self.set(output.map(take_output));
    }
}

impl<F: FnOnce(Result<&mut dyn Any, Error>)> OutputSlot for Cell<Option<F>> {
    fn fill(&self, output: Result<&mut dyn Any, Error>) {
        self.take().expect("a slot is filled once")(output);
    }
}

/// Returns the two ends for a command's output.
pub(super) fn output<T: 'static>() -> (OutputDone, Answer<T>) {
    let slot = Slot::new();
    (OutputDone::new(slot.clone()), Answer(slot))
}

/// Passes a command's output to `done`.
pub(super) fn output_to<T: 'static>(done: impl FnOnce(Result<T, Error>) + 'static) -> OutputDone {
    let done = |output: Result<&mut dyn Any, Error>| done(output.map(take_output));
    OutputDone::new(Rc::new(Cell::new(Some(done))))
}

fn take_output<T: 'static>(output: &mut dyn Any) -> T {
    output.downcast_mut().and_then(Option::<T>::take).expect("the output of this server's machine")
}

impl<T> Future for Answer<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(answer) = self.0.answer.take() else {
            self.0.waker.set(Some(context.waker().clone()));
            return Poll::Pending;
        };
        Poll::Ready(answer.map_err(|error| *error))
    }
}

/// Makes a call at once. Returns the future of its answer.
pub(super) fn ask<T: 'static>(call: impl FnOnce(Done<T>)) -> Answer<T> {
    let slot = Slot::new();
    let mut answerer = Answerer(Some(slot.clone()));
    call(Box::new(move |result| answerer.fill(|| result)));
    Answer(slot)
}

impl<T> Answerer<T> {
    fn fill(&mut self, answer: impl FnOnce() -> Result<T, Error>) {
        if let Some(slot) = self.0.take() {
            slot.set(answer());
        }
    }
}

/// The host's future was dropped, or has panicked.
impl<T> Drop for Answerer<T> {
    fn drop(&mut self) {
        self.fill(|| Err(Error::Unknown(Reason::Stopped)));
    }
}
