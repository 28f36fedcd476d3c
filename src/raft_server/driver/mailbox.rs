//! Requests on their way to the host's future, and answers on their way back, within one thread.

use std::cell::{Cell, OnceCell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use crate::api::error::{Error, Reason};
use crate::protocol::calls::{Done, Request};

#[derive(Default)]
pub(super) struct Mailbox {
    requests: RefCell<Vec<Request>>,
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
        self.requests.borrow_mut().push(request);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Lets requests come in without waking the host, until the next [`Self::take`].
    pub(super) fn mute(&self) {
        self.waker.take();
    }

    /// Swaps the requests with an empty vector.
    pub(super) fn take(&self, waker: &Waker, requests: &mut Vec<Request>) {
        self.waker.set(Some(waker.clone()));
        std::mem::swap(&mut *self.requests.borrow_mut(), requests);
    }

    pub(super) fn close(&self, reason: &Reason) {
        let reason = self.closed.get_or_init(|| reason.clone());
        for request in self.requests.take() {
            request.fail(Error::Rejected(reason.clone()));
        }
    }
}

/// Where an answer waits for its caller.
struct Slot<T> {
    answer: Cell<Option<Result<T, Error>>>,
    waker: Cell<Option<Waker>>,
}

/// The end of a [`Slot`] that the protocol holds.
pub(super) struct Answerer<T>(Option<Rc<Slot<T>>>);

/// The caller's end of a [`Slot`].
pub(super) struct Answer<T>(Rc<Slot<T>>);

/// Returns the two ends for one answer.
pub(super) fn answer<T>() -> (Answerer<T>, Answer<T>) {
    let slot = Rc::new(Slot { answer: Cell::new(None), waker: Cell::new(None) });
    (Answerer(Some(slot.clone())), Answer(slot))
}

impl<T> Future for Answer<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(answer) = self.0.answer.take() else {
            self.0.waker.set(Some(context.waker().clone()));
            return Poll::Pending;
        };
        Poll::Ready(answer)
    }
}

/// Makes a call at once. Returns the future of its answer.
pub(super) fn ask<T: 'static>(call: impl FnOnce(Done<T>)) -> Answer<T> {
    let (answerer, future) = answer();
    call(Box::new(move |result| answerer.give(result)));
    future
}

impl<T> Answerer<T> {
    pub(super) fn give(mut self, answer: Result<T, Error>) {
        self.fill(|| answer);
    }

    fn fill(&mut self, answer: impl FnOnce() -> Result<T, Error>) {
        let Some(slot) = self.0.take() else { return };
        slot.answer.set(Some(answer()));
        if let Some(waker) = slot.waker.take() {
            waker.wake();
        }
    }
}

/// The host's future was dropped, or has panicked.
impl<T> Drop for Answerer<T> {
    fn drop(&mut self) {
        self.fill(|| Err(Error::Unknown(Reason::Stopped)));
    }
}
