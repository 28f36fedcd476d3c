//! Messaging between a node's cores: a ring buffer per ordered pair, and a waker per core.
//!
//! Messages are pushed during an event-loop turn, and receivers are woken once, at its end. A running core is not
//! woken, since it checks its rings before it sleeps. If a ring is full, messages queue at the sender, which never
//! blocks. Client requests are rejected when too many bytes are in flight.
//!
//! Wake-ups use Dekker's protocol: the receiver sets its sleep flag and then checks the rings, while the sender pushes
//! and then checks the flag. With a full fence on both sides, at least one sees the other's write.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock};

use rtrb::{Consumer, Producer, PushError, RingBuffer};
use sunstar_base::CoreId;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;

use super::mesh_message::MeshMessage;
use crate::system::{EventFdNotifier, Ring};

/// The shared handle with which any core can wake one particular core.
pub(crate) struct CoreWaker {
    pub(super) eventfd: Arc<EventFdNotifier>,
    /// The core's `io_uring`, if it supports ring messages, which wake it without a system call. Set before the core
    /// first sleeps.
    ring_fd: OnceLock<OwnedFd>,
    /// Whether the core is asleep or about to sleep. A sender that clears this flag must wake it.
    asleep: AtomicBool,
}

impl CoreWaker {
    pub(crate) fn new() -> io::Result<Self> {
        let eventfd = EventFdNotifier::new()?;
        Ok(Self { eventfd, ring_fd: OnceLock::new(), asleep: AtomicBool::new(false) })
    }

    /// Wakes `core` if it is asleep. Its messages must already have been pushed.
    fn wake(&self, core: u64, ring: &mut Ring) {
        fence(Ordering::SeqCst);
        if self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::SeqCst) {
            match self.ring_fd.get() {
                Some(address) if ring.features().msg_ring => ring.wake(core, address),
                _ => self.eventfd.notify(),
            }
        }
    }
}

/// One core's endpoints of the message queues to and from all other cores.
pub(crate) struct CoreMesh {
    own_core: CoreId,
    wakers: Arc<[CoreWaker]>,
    /// The message queues from other cores, indexed by source core; `None` for this core.
    receivers: Vec<Option<RingReceiver>>,
    /// The message queues to other cores, indexed by destination core; `None` for this core.
    senders: Vec<Option<RingSender>>,
    /// Whether any message was pushed since the last `flush`, or is still in an overflow queue.
    needs_flush: bool,
    pub(super) messages_sent: u64,
}

struct RingSender {
    ring: Producer<MeshMessage>,
    /// The messages that did not fit in the ring, oldest first. New messages queue behind them.
    overflow_queue: VecDeque<MeshMessage>,
    /// Whether the receiving core may need waking, because a message was queued since the last `flush`.
    needs_wake: bool,
    /// The bytes of client requests and replies in `ring` and `overflow_queue`.
    queued_bytes: Arc<AtomicUsize>,
}

struct RingReceiver {
    ring: Consumer<MeshMessage>,
    /// The counter shared with `RingSender::queued_bytes`, decremented on receipt.
    queued_bytes: Arc<AtomicUsize>,
}

/// Returns the message capacity of the ring between two cores. It shrinks as the number of cores grows, to limit the
/// total of all rings.
fn ring_capacity(cores: usize) -> usize {
    (16_384 / cores).clamp(64, 1_024)
}

/// The most bytes of clients' frames in flight between two cores. A single frame may exceed it.
fn queued_bytes_max(cores: usize) -> usize {
    ((64 << 20) / cores).max(CLIENT_FRAME_BODY_MAX)
}

/// Connects all cores pairwise, and returns each core's endpoints.
pub(crate) fn connect_cores(wakers: &Arc<[CoreWaker]>) -> Vec<CoreMesh> {
    let cores = wakers.len();
    let mut meshes: Vec<CoreMesh> =
        (0..cores).map(|core| CoreMesh::new_without_queues(core, wakers)).collect();
    for from in 0..cores {
        for to in (0..cores).filter(|&to| to != from) {
            let (ring, consumer) = RingBuffer::new(ring_capacity(cores));
            let queued_bytes = Arc::new(AtomicUsize::new(0));
            meshes[to].receivers[from] =
                Some(RingReceiver { ring: consumer, queued_bytes: queued_bytes.clone() });
            let overflow_queue = VecDeque::new();
            let sender = RingSender { ring, overflow_queue, needs_wake: false, queued_bytes };
            meshes[from].senders[to] = Some(sender);
        }
    }
    meshes
}

impl CoreMesh {
    fn new_without_queues(core: usize, wakers: &Arc<[CoreWaker]>) -> Self {
        let cores = wakers.len();
        Self {
            own_core: CoreId(u16::try_from(core).expect("preflight limits the number of cores")),
            wakers: wakers.clone(),
            receivers: (0..cores).map(|_| None).collect(),
            senders: (0..cores).map(|_| None).collect(),
            needs_flush: false,
            messages_sent: 0,
        }
    }

    /// Queues a message for core `to`, which the next `flush` wakes.
    ///
    /// # Panics
    /// If `to` is this core or does not exist.
    pub(super) fn send(&mut self, to: CoreId, message: MeshMessage) {
        let me = self.own_core;
        let sender = self.senders[usize::from(to.0)]
            .as_mut()
            .unwrap_or_else(|| panic!("core {me} sent a message to itself"));
        self.needs_flush = true;
        self.messages_sent += 1;
        sender.send(message);
    }

    /// Whether queueing `bytes` more for core `to` would exceed the queue's byte limit. `send` does not enforce the
    /// limit, since some messages cannot be rejected.
    pub(super) fn is_full(&self, to: CoreId, bytes: usize) -> bool {
        let sender = self.senders[usize::from(to.0)].as_ref();
        let load = sender.map_or(0, |sender| sender.queued_bytes.load(Ordering::Relaxed));
        load > 0 && load + bytes > queued_bytes_max(self.core_count())
    }

    /// Sends every other core a message built by the given closure.
    pub(super) fn broadcast(&mut self, mut message: impl FnMut() -> MeshMessage) {
        for sender in self.senders.iter_mut().flatten() {
            self.needs_flush = true;
            self.messages_sent += 1;
            sender.send(message());
        }
    }

    /// Retries the messages that did not fit in their queues, and wakes every sleeping core that has new messages.
    pub(super) fn flush(&mut self, ring: &mut Ring) {
        if !std::mem::take(&mut self.needs_flush) {
            return;
        }
        for ((sender, waker), core) in self.senders.iter_mut().zip(self.wakers.iter()).zip(0..) {
            let Some(sender) = sender else { continue };
            sender.drain_overflow_into_ring();
            self.needs_flush |= !sender.overflow_queue.is_empty();
            if std::mem::take(&mut sender.needs_wake) {
                waker.wake(core, ring);
            }
        }
    }

    /// Whether the other cores have received all messages from this core.
    pub(super) fn are_all_messages_delivered(&self) -> bool {
        self.senders.iter().flatten().all(|sender| {
            sender.overflow_queue.is_empty()
                && sender.ring.slots() == sender.ring.buffer().capacity()
        })
    }

    pub(super) fn receive(&mut self, from: usize) -> Option<MeshMessage> {
        let receiver = self.receivers[from].as_mut()?;
        let message = receiver.ring.pop().ok()?;
        receiver.queued_bytes.fetch_sub(message.payload_bytes(), Ordering::Relaxed);
        Some(message)
    }

    pub(super) fn core_count(&self) -> usize {
        self.receivers.len()
    }

    pub(super) fn has_messages(&self) -> bool {
        self.receivers.iter().flatten().any(|receiver| !receiver.ring.is_empty())
    }

    /// Registers `ring` as the target for waking this core, if the kernel supports ring messages.
    pub(super) fn register_ring(&self, ring: &Ring) -> io::Result<()> {
        if let Some(address) = ring.ring_fd_for_wake()? {
            let waker = &self.wakers[usize::from(self.own_core.0)];
            waker.ring_fd.set(address).expect("a core has one ring");
        }
        Ok(())
    }

    /// Marks this core as asleep, so that senders wake it. Returns `false` if a message is pending.
    pub(super) fn prepare_to_sleep(&self) -> bool {
        self.wakers[usize::from(self.own_core.0)].asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        !self.has_messages()
    }

    /// Announces that this core is awake, so that senders need not wake it.
    pub(super) fn mark_awake(&self) {
        self.wakers[usize::from(self.own_core.0)].asleep.store(false, Ordering::Relaxed);
    }
}

impl RingSender {
    fn send(&mut self, message: MeshMessage) {
        self.queued_bytes.fetch_add(message.payload_bytes(), Ordering::Relaxed);
        if self.overflow_queue.is_empty() {
            self.push(message);
        } else {
            self.overflow_queue.push_back(message);
        }
    }

    fn push(&mut self, message: MeshMessage) {
        match self.ring.push(message) {
            Ok(()) => self.needs_wake = true,
            Err(PushError::Full(message)) => self.overflow_queue.push_front(message),
        }
    }

    fn drain_overflow_into_ring(&mut self) {
        while !self.ring.is_full()
            && let Some(message) = self.overflow_queue.pop_front()
        {
            self.push(message);
        }
    }
}

#[cfg(test)]
mod tests;
