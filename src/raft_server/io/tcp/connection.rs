//! One connection's state, and its sending side.

use std::cell::{Cell, OnceCell, RefCell};
use std::io;
use std::task::{Context, Poll, Waker, ready};

use super::channel::Channel;
use super::queues::SendQueue;
use super::wire::{Greeting, Packet};
use crate::api::members::Address;
use crate::io::runtime::{SpawnedTask, spawn};

/// A connection, from the dial or the accept until it is closed.
#[derive(Default)]
pub(super) struct Connection {
    /// The address that this host dialled, or `None` if the other end did.
    pub dialled_address: Option<Address>,
    /// The byte stream. Empty while the dial or the TLS handshake is in flight.
    pub channel: OnceCell<Channel>,
    /// The peer's greeting, once received.
    pub peer_greeting: OnceCell<Greeting>,
    /// The number of one-second sweeps since the socket connected.
    pub age_secs: Cell<u32>,
    /// The number of one-second sweeps since data was last sent or received.
    pub idle_secs: Cell<u32>,
    /// The number of one-second sweeps since this connection's certificates were replaced.
    #[cfg(feature = "tls")]
    pub secs_since_cert_renewal: Cell<Option<u32>>,
    /// Whether the closing packet is queued or sent, after which no frames are routed to this connection.
    pub goodbye_sent: Cell<bool>,
    pub goodbye_received: Cell<bool>,
    pub send_queue: RefCell<SendQueue>,
    /// Wakes the writing task, which sleeps while the send queue is empty.
    writer_waker: Cell<Option<Waker>>,
    /// The reading and the writing task. Dropping them cancels them.
    tasks: RefCell<Vec<SpawnedTask>>,
    is_closed: Cell<bool>,
}

impl Connection {
    pub(super) fn new(dialled_address: Option<Address>) -> Self {
        Self { dialled_address, ..Self::default() }
    }

    pub(super) fn peer_address(&self) -> Option<&Address> {
        self.peer_greeting.get().map(|peer| &peer.address)
    }

    /// Spawns `work` as a task that is cancelled when the connection closes.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + 'static) {
        // glommio polls a new task at once, so the task may have closed the connection already.
        let task = spawn(work);
        if !self.is_closed.get() {
            self.tasks.borrow_mut().push(task);
        }
    }

    /// Attaches the connected stream, and queues this host's greeting ahead of the pending frames.
    pub(super) fn attach_channel(&self, channel: Channel, own: &Greeting) -> &Channel {
        let mut backlog = self.send_queue.borrow_mut();
        let frames = backlog.take();
        own.encode().into_iter().chain(frames).for_each(|packet| backlog.push(packet));
        self.channel.get_or_init(|| channel)
    }

    /// Writes a packet at once if the send queue is empty. The writing task handles unwritten bytes and errors.
    pub(super) fn send(&self, packet: Packet) {
        self.idle_secs.set(0);
        let mut backlog = self.send_queue.borrow_mut();
        let is_first = backlog.is_empty();
        backlog.push(packet);
        if let (true, Some(channel)) = (is_first, self.channel.get()) {
            let count = backlog.with_slices(|slices| channel.write(slices));
            backlog.consume_written_bytes(count);
            if !backlog.is_empty() {
                self.wake_writer();
            }
        }
    }

    /// Writes queued packets to the socket. Completes once both sides have sent their closing packet.
    pub(super) fn poll_write(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let channel = self.channel.get().expect("the writing task begins after the dial");
        let mut backlog = self.send_queue.borrow_mut();
        while !backlog.is_empty() {
            let count = ready!(backlog.with_slices(|slices| channel.poll_write(context, slices)))?;
            // Count partial writes as activity, because on a slow link one frame can outlast the idle timeout.
            self.idle_secs.set(0);
            backlog.consume_written_bytes(count);
        }
        if self.goodbye_sent.get() && self.goodbye_received.get() {
            return Poll::Ready(Ok(()));
        }
        self.writer_waker.set(Some(context.waker().clone()));
        Poll::Pending
    }

    pub(super) fn wake_writer(&self) {
        if let Some(writer) = self.writer_waker.take() {
            writer.wake();
        }
    }

    /// Ends the socket and the tasks. Returns whether the connection was open.
    pub(super) fn close(&self) -> bool {
        if let Some(channel) = self.channel.get() {
            channel.socket.shut_down();
        }
        self.writer_waker.take();
        self.tasks.take();
        !self.is_closed.replace(true)
    }
}
