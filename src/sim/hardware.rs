//! The speed of a node's link, disk and cores, and the load on them.
//!
//! Without these limits a message is free, so a protocol that floods a real node passes every simulation.

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::META;
use sunstar_reactor::Input;
use sunstar_wire::frame::scan_trusted;
use sunstar_wire::peer::{PeerBody, parse_peer_batch};

/// The speeds of a node's hardware. One byte per microsecond is one megabyte per second.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Hardware {
    /// The speed of the node's link in each direction, which all its connections share.
    pub link_bytes_per_us: u64,
    /// The speed of the node's disk, which all its cores share.
    pub disk_bytes_per_us: u64,
    /// The speed at which a core processes incoming message bytes.
    pub processed_bytes_per_us: u64,
    /// The fixed CPU time per message, in addition to the time for its bytes.
    pub time_per_message: Micros,
}

impl Hardware {
    /// A typical cloud machine with a 10 Gbit/s link.
    pub const CLOUD: Self = Self {
        link_bytes_per_us: 1_250,
        disk_bytes_per_us: 1_000,
        processed_bytes_per_us: 500,
        time_per_message: Micros(5),
    };
}

/// A FIFO bandwidth limit of a link or disk. The default is unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BandwidthLimit {
    bytes_per_us: Option<u64>,
    /// When all queued bytes will have been transferred.
    free_at: Time,
}

impl BandwidthLimit {
    pub(super) const fn new(bytes_per_us: u64) -> Self {
        Self { bytes_per_us: Some(bytes_per_us), free_at: Time(0) }
    }

    /// Queues bytes, and returns the time at which their transfer completes.
    pub(super) fn enqueue(&mut self, now: Time, bytes: usize) -> Time {
        let Some(speed) = self.bytes_per_us else { return now };
        self.free_at = self.free_at.max(now) + Micros((bytes as u64).div_ceil(speed));
        self.free_at
    }
}

/// Counts the messages that a core receives, and the CPU time that they cost.
#[derive(Debug)]
pub(super) struct TrafficMeter {
    hardware: Hardware,
    /// The number of messages from other nodes, counting each message in a batch.
    pub(super) received_messages: u64,
    /// The bytes received from other nodes.
    pub(super) received_bytes: u64,
    /// The data snapshots of which a chunk has arrived, by group, sender and transfer ID.
    pub(super) snapshot_transfers: VecSet<(GroupId, NodeId, u64)>,
    /// The CPU time of the current event-loop turn so far.
    pub(super) turn_cpu_time: Micros,
}

impl TrafficMeter {
    pub(super) fn new(hardware: Hardware) -> Self {
        Self {
            hardware,
            received_messages: 0,
            received_bytes: 0,
            snapshot_transfers: VecSet::new(),
            turn_cpu_time: Micros(0),
        }
    }

    pub(super) fn record(&mut self, input: &Input<'_>) {
        let (messages, bytes) = match *input {
            Input::PeerFrame { from, frame } => (self.record_batch(from.node, frame), frame.len()),
            Input::ClientFrame { frame, .. } => (1, frame.len()),
            Input::CoreMessage { .. } => (1, 0),
            _ => return,
        };
        let Hardware { time_per_message, processed_bytes_per_us, .. } = self.hardware;
        self.turn_cpu_time.0 +=
            messages * time_per_message.0 + bytes as u64 / processed_bytes_per_us;
    }

    /// Counts a batch of peer messages, and returns their number.
    fn record_batch(&mut self, from: NodeId, bytes: &[u8]) -> u64 {
        let frame = scan_trusted(bytes).expect("a socket passes on whole frames");
        let batch = parse_peer_batch(&frame).expect("another node has made it");
        for message in batch.messages() {
            if let PeerBody::SnapshotChunk(chunk) = message.body
                && message.group != META
            {
                self.snapshot_transfers.insert((message.group, from, chunk.transfer_id));
            }
        }
        self.received_messages += batch.len() as u64;
        self.received_bytes += bytes.len() as u64;
        batch.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_wait_for_earlier_ones_and_idle_time_is_not_saved() {
        let mut link = BandwidthLimit::new(10);
        assert_eq!(link.enqueue(Time(100), 1_000), Time(200));
        assert_eq!(link.enqueue(Time(150), 10), Time(201));
        assert_eq!(link.enqueue(Time(900), 1_000), Time(1_000));
        assert_eq!(BandwidthLimit::default().enqueue(Time(7), 1 << 30), Time(7));
    }
}
