//! One connection's state, and its sending side.

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::task::{Context, Poll, Waker, ready};

use super::channel::Channel;
use super::queues::Backlog;
use super::wire::{Greeting, Packet};
use crate::api::members::Address;
use crate::io::runtime::{Task, spawn};

/// A connection, from the dial or the accept until it is closed.
#[derive(Default)]
pub(super) struct Connection {
    /// The address that this host dialled, or `None` if the other end did.
    pub dialled: Option<Address>,
    /// Empty while the dial or the TLS handshake is in flight.
    pub channel: OnceCell<Channel>,
    /// Empty until the other end has greeted.
    pub peer: OnceCell<Greeting>,
    /// The sweeps since the socket was connected.
    pub age: Cell<u32>,
    /// The sweeps since something was sent or received.
    pub idle: Cell<u32>,
    /// The sweeps since the certificates with which the connection began were replaced.
    #[cfg(feature = "tls")]
    pub outdated: Cell<Option<u32>>,
    /// Whether the goodbye is queued or sent. No route leads here from then on.
    pub has_said_goodbye: Cell<bool>,
    pub has_heard_goodbye: Cell<bool>,
    pub backlog: RefCell<Backlog>,
    /// The writing task, while the backlog is empty.
    writer: Cell<Option<Waker>>,
    /// The reading and the writing task. Dropping them cancels them.
    tasks: RefCell<Vec<Task<()>>>,
    is_closed: Cell<bool>,
}

impl Connection {
    pub(super) fn new(dialled: Option<Address>) -> Self {
        Self { dialled, ..Self::default() }
    }

    pub(super) fn peer_address(&self) -> Option<&Address> {
        self.peer.get().map(|peer| &peer.address)
    }

    /// Runs `work` until the connection is closed.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + 'static) {
        // glommio polls a new task at once, so the task may have closed the connection already.
        let task = spawn(work);
        if !self.is_closed.get() {
            self.tasks.borrow_mut().push(task);
        }
    }

    /// Takes the open channel, and puts this host's greeting before the frames that have waited for it.
    pub(super) fn attach(&self, channel: Channel, own: &Greeting) -> &Channel {
        let mut backlog = self.backlog.borrow_mut();
        let frames = backlog.take();
        own.encode().into_iter().chain(frames).for_each(|packet| backlog.push(packet));
        self.channel.get_or_init(|| channel)
    }

    /// Writes a packet at once if nothing waits before it. Leaves the rest, and any error, to the writing task.
    pub(super) fn send(&self, packet: Packet) {
        self.idle.set(0);
        let mut backlog = self.backlog.borrow_mut();
        let is_first = backlog.is_empty();
        backlog.push(packet);
        if let (true, Some(channel)) = (is_first, self.channel.get()) {
            let count = backlog.offer(|slices| channel.write(slices));
            backlog.advance(count);
            if !backlog.is_empty() {
                self.wake_writer();
            }
        }
    }

    /// Writes the backlog whenever there is one. Completes once both ends have said goodbye.
    pub(super) fn poll_write(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let channel = self.channel.get().expect("the writing task begins after the dial");
        let mut backlog = self.backlog.borrow_mut();
        while !backlog.is_empty() {
            let count = ready!(backlog.offer(|slices| channel.poll_write(context, slices)))?;
            // On a slow link, one frame can take longer than a connection may be idle.
            self.idle.set(0);
            backlog.advance(count);
        }
        if self.has_said_goodbye.get() && self.has_heard_goodbye.get() {
            return Poll::Ready(Ok(()));
        }
        self.writer.set(Some(context.waker().clone()));
        Poll::Pending
    }

    pub(super) fn wake_writer(&self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }

    /// Ends the socket and the tasks. Returns whether the connection was open.
    pub(super) fn close(&self) -> bool {
        if let Some(channel) = self.channel.get() {
            channel.socket.shut_down();
        }
        self.writer.take();
        self.tasks.take();
        !self.is_closed.replace(true)
    }
}
