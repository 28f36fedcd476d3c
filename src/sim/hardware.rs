//! The speed of a node's link, disk and cores, and what the node asks of them.
//!
//! Without these limits a message is free, so a protocol that floods a real node passes every simulation.

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::META;
use sunstar_reactor::Input;
use sunstar_wire::frame::scan_trusted;
use sunstar_wire::peer::{PeerBody, parse_peer_batch};

/// The speeds of a node. A byte in each microsecond is a megabyte a second.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Hardware {
    /// The speed of the node's link in each direction, which all its connections share.
    pub link_bytes_per_us: u64,
    /// The speed of the node's disk, which all its cores share.
    pub disk_bytes_per_us: u64,
    /// The speed at which a core takes the bytes of messages in.
    pub core_bytes_per_us: u64,
    /// The time that a core spends on each message, beside its bytes.
    pub message: Micros,
}

impl Hardware {
    /// A cloud's machine with 10 Gbit/s.
    pub const CLOUD: Self = Self {
        link_bytes_per_us: 1_250,
        disk_bytes_per_us: 1_000,
        core_bytes_per_us: 500,
        message: Micros(5),
    };
}

/// A link or a disk, which passes bytes in the order of their arrival. The default takes no time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bottleneck {
    bytes_per_us: Option<u64>,
    /// When the bytes so far will have passed.
    free_at: Time,
}

impl Bottleneck {
    pub(super) const fn new(bytes_per_us: u64) -> Self {
        Self { bytes_per_us: Some(bytes_per_us), free_at: Time(0) }
    }

    /// Queues bytes, and returns when they will have passed.
    pub(super) fn pass(&mut self, now: Time, bytes: usize) -> Time {
        let Some(speed) = self.bytes_per_us else { return now };
        self.free_at = self.free_at.max(now) + Micros((bytes as u64).div_ceil(speed));
        self.free_at
    }
}

/// Counts what a core takes in, and the time that this costs it.
#[derive(Debug)]
pub(super) struct Intake {
    hardware: Hardware,
    /// Messages from other nodes. A batch counts as all that it holds.
    pub(super) messages: u64,
    /// The bytes of those messages.
    pub(super) bytes: u64,
    /// The snapshots of keys of which a piece has come, each by its group, its sender and the sender's number for it.
    pub(super) snapshots: VecSet<(GroupId, NodeId, u64)>,
    /// The time that the present turn has cost so far.
    pub(super) spent: Micros,
}

impl Intake {
    pub(super) fn new(hardware: Hardware) -> Self {
        Self { hardware, messages: 0, bytes: 0, snapshots: VecSet::new(), spent: Micros(0) }
    }

    pub(super) fn note(&mut self, input: &Input<'_>) {
        let (messages, bytes) = match *input {
            Input::PeerFrame { from, frame } => (self.note_batch(from.node, frame), frame.len()),
            Input::ClientFrame { frame, .. } => (1, frame.len()),
            Input::CoreMessage { .. } => (1, 0),
            _ => return,
        };
        let Hardware { message, core_bytes_per_us, .. } = self.hardware;
        self.spent.0 += messages * message.0 + bytes as u64 / core_bytes_per_us;
    }

    /// Returns the number of messages in the batch.
    fn note_batch(&mut self, from: NodeId, bytes: &[u8]) -> u64 {
        let frame = scan_trusted(bytes).expect("a socket passes on whole frames");
        let batch = parse_peer_batch(&frame).expect("another node has made it");
        for message in batch.messages() {
            if let PeerBody::SnapshotChunk { transfer, .. } = message.body
                && message.group != META
            {
                self.snapshots.insert((message.group, from, transfer));
            }
        }
        self.messages += batch.len() as u64;
        self.bytes += bytes.len() as u64;
        batch.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_wait_for_earlier_ones_and_idle_time_is_not_saved() {
        let mut link = Bottleneck::new(10);
        assert_eq!(link.pass(Time(100), 1_000), Time(200));
        assert_eq!(link.pass(Time(150), 10), Time(201));
        assert_eq!(link.pass(Time(900), 1_000), Time(1_000));
        assert_eq!(Bottleneck::default().pass(Time(7), 1 << 30), Time(7));
    }
}
