//! The caller's end of a server's events.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_channel::mpsc;
use futures_lite::{Stream, StreamExt, future};

use crate::api::events::Event;

/// The events that wait for a slow reader. It then misses those that later ones outdate.
const WAITING_MAX: usize = 64;

/// The [`Event`]s of one server, for any thread. The first ones tell the present state, and they end with the server.
///
/// A state that lasts only a moment may be left out, but the last event of each kind always comes.
#[derive(Debug)]
pub struct Events(mpsc::Receiver<Event>);

impl Events {
    pub(super) fn new() -> (mpsc::Sender<Event>, Self) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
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
