//! A connection's send queue and the host's receive queue, both bounded in bytes.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::task::{Context, Poll, Waker};

use super::wire::Packet;
use crate::parts::Arrival;

/// The byte limit of each queue, which exceeds what a busy host sends at once.
pub(super) const QUEUE_BYTES_MAX: usize = 64 << 20;
/// The bytes charged per frame beyond its size, so that tiny frames are bounded too.
const FRAME_OVERHEAD: usize = 256;
const PACKETS_PER_WRITE: usize = 32;

/// The queue of packets not yet written to one socket.
#[derive(Default)]
pub(super) struct SendQueue {
    packets: VecDeque<Packet>,
    /// The bytes of the first packet that are written.
    written_bytes: usize,
    /// The size of `packets`, including the per-frame overhead.
    bytes: usize,
}

/// The frames and disconnects from all connections that the host has not polled yet.
#[derive(Default)]
pub(super) struct Inbox {
    arrivals: VecDeque<Arrival>,
    /// The size of `arrivals`, including the per-frame overhead.
    bytes: usize,
    waker: Option<Waker>,
    /// The reading tasks that wait for capacity. TCP flow control pauses their senders, so nothing is lost.
    blocked_readers: Vec<Waker>,
}

impl SendQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(super) fn has_capacity(&self, frame: &[u8]) -> bool {
        self.bytes + frame.len() <= QUEUE_BYTES_MAX
    }

    pub(super) fn push(&mut self, packet: Packet) {
        self.bytes += packet.body.len() + FRAME_OVERHEAD;
        self.packets.push_back(packet);
    }

    /// Removes and returns all packets. None may be partly written.
    pub(super) fn take(&mut self) -> VecDeque<Packet> {
        assert_eq!(self.written_bytes, 0, "a part of a packet cannot be sent elsewhere");
        std::mem::take(self).packets
    }

    /// Passes the next queued bytes to `write`, as I/O slices.
    pub(super) fn with_slices<T>(&self, write: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        let mut slices = [IoSlice::new(&[]); 2 * PACKETS_PER_WRITE];
        for (pair, packet) in slices.as_chunks_mut().0.iter_mut().zip(&self.packets) {
            *pair = [IoSlice::new(&packet.header), IoSlice::new(&packet.body)];
        }
        let mut slices = &mut slices[..2 * self.packets.len().min(PACKETS_PER_WRITE)];
        IoSlice::advance_slices(&mut slices, self.written_bytes);
        write(slices)
    }

    /// Consumes `count` bytes that were written to the socket.
    pub(super) fn consume_written_bytes(&mut self, count: usize) {
        self.written_bytes += count;
        while let Some(packet) = self.packets.pop_front_if(|it| it.size() <= self.written_bytes) {
            self.written_bytes -= packet.size();
            self.bytes -= packet.body.len() + FRAME_OVERHEAD;
        }
    }
}

impl Inbox {
    pub(super) fn push(&mut self, arrival: Arrival) {
        if matches!(arrival, Arrival::Disconnected(_)) && self.arrivals.back() == Some(&arrival) {
            return;
        }
        self.bytes += memory_cost(&arrival);
        self.arrivals.push_back(arrival);
        if let Some(host) = self.waker.take() {
            host.wake();
        }
    }

    pub(super) fn poll_pop(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        let Some(arrival) = self.arrivals.pop_front() else {
            self.waker.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            return Poll::Pending;
        };
        self.bytes -= memory_cost(&arrival);
        if self.bytes < QUEUE_BYTES_MAX {
            self.blocked_readers.drain(..).for_each(Waker::wake);
        }
        Poll::Ready(arrival)
    }

    pub(super) fn poll_capacity(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.bytes < QUEUE_BYTES_MAX {
            return Poll::Ready(());
        }
        self.blocked_readers.push(context.waker().clone());
        Poll::Pending
    }
}

fn memory_cost(arrival: &Arrival) -> usize {
    FRAME_OVERHEAD + if let Arrival::Frame(frame) = arrival { frame.len() } else { 0 }
}
