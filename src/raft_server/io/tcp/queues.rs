//! What waits to be written to a connection, and what waits for the host. Both are bounded by bytes.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::task::{Context, Poll, Waker};

use super::wire::Packet;
use crate::parts::Arrival;

/// The limit of each queue, which is more than a busy host sends in a burst.
pub(super) const QUEUE_BYTES_MAX: usize = 64 << 20;
/// What a frame costs beside its bytes, so that tiny frames are bounded too.
const OVERHEAD_BYTES: usize = 256;
/// The most packets of one system call.
const PACKETS_MAX: usize = 32;

/// The packets that one socket has not taken yet.
#[derive(Default)]
pub(super) struct Backlog {
    packets: VecDeque<Packet>,
    /// The bytes of the first packet that are written.
    written: usize,
    /// The cost of `packets`.
    bytes: usize,
}

/// The arrivals of all connections that the host has not taken yet.
#[derive(Default)]
pub(super) struct Inbox {
    arrivals: VecDeque<Arrival>,
    /// The cost of `arrivals`.
    bytes: usize,
    host: Option<Waker>,
    /// The readers that wait for room. Meanwhile TCP holds their senders back, so nothing is lost.
    readers: Vec<Waker>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    pub(super) fn has_room(&self, frame: &[u8]) -> bool {
        self.bytes + frame.len() <= QUEUE_BYTES_MAX
    }

    pub(super) fn push(&mut self, packet: Packet) {
        self.bytes += packet.body.len() + OVERHEAD_BYTES;
        self.packets.push_back(packet);
    }

    /// Removes all packets, none of which has been begun.
    pub(super) fn take(&mut self) -> VecDeque<Packet> {
        assert_eq!(self.written, 0, "a part of a packet cannot be sent elsewhere");
        std::mem::take(self).packets
    }

    /// Passes the next bytes to `write`.
    pub(super) fn offer<T>(&self, write: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        let mut slices = [IoSlice::new(&[]); 2 * PACKETS_MAX];
        for (pair, packet) in slices.as_chunks_mut().0.iter_mut().zip(&self.packets) {
            *pair = [IoSlice::new(&packet.head), IoSlice::new(&packet.body)];
        }
        let mut slices = &mut slices[..2 * self.packets.len().min(PACKETS_MAX)];
        IoSlice::advance_slices(&mut slices, self.written);
        write(slices)
    }

    /// The socket has taken `count` of the offered bytes.
    pub(super) fn advance(&mut self, count: usize) {
        self.written += count;
        while let Some(packet) = self.packets.pop_front_if(|first| first.size() <= self.written) {
            self.written -= packet.size();
            self.bytes -= packet.body.len() + OVERHEAD_BYTES;
        }
    }
}

impl Inbox {
    pub(super) fn push(&mut self, arrival: Arrival) {
        if matches!(arrival, Arrival::Disconnected(_)) && self.arrivals.back() == Some(&arrival) {
            return;
        }
        self.bytes += cost(&arrival);
        self.arrivals.push_back(arrival);
        if let Some(host) = self.host.take() {
            host.wake();
        }
    }

    pub(super) fn poll_pop(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        let Some(arrival) = self.arrivals.pop_front() else {
            self.host.get_or_insert_with(|| context.waker().clone()).clone_from(context.waker());
            return Poll::Pending;
        };
        self.bytes -= cost(&arrival);
        if self.bytes < QUEUE_BYTES_MAX {
            self.readers.drain(..).for_each(Waker::wake);
        }
        Poll::Ready(arrival)
    }

    pub(super) fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.bytes < QUEUE_BYTES_MAX {
            return Poll::Ready(());
        }
        self.readers.push(context.waker().clone());
        Poll::Pending
    }
}

fn cost(arrival: &Arrival) -> usize {
    OVERHEAD_BYTES + if let Arrival::Frame(frame) = arrival { frame.len() } else { 0 }
}
