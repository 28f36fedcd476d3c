//! The stream through which a caller receives a server's events.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_channel::mpsc;
use futures_lite::{Stream, StreamExt, future};

use crate::api::events::Event;

/// The number of events buffered for a slow reader. Beyond it, superseded events are skipped.
const BUFFERED_EVENTS_MAX: usize = 64;

/// A stream of one server's [`Event`]s, usable on any thread. It starts with the current state, and ends when the
/// server stops.
///
/// Short-lived states may be skipped, but the last event of each kind is always delivered.
#[derive(Debug)]
pub struct Events(mpsc::Receiver<Event>);

impl Events {
    pub(super) fn new() -> (mpsc::Sender<Event>, Self) {
        let (sender, receiver) = mpsc::channel(BUFFERED_EVENTS_MAX);
        (sender, Self(receiver))
    }

    /// Returns the next event, or `None` once the server has stopped.
    pub async fn receive(&mut self) -> Option<Event> {
        self.0.next().await
    }

    /// As [`receive`](Self::receive), but blocks this thread, which must not be the host's.
    pub fn wait(&mut self) -> Option<Event> {
        future::block_on(self.receive())
    }
}

impl Stream for Events {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Event>> {
        self.0.poll_next(context)
    }
}
