//! One connection to one node: its handshake, the bytes to send and the bytes received.

use sunstar_base::{AlignedBuf, ClusterId, CoreId, GroupId, Micros, NodeId, PeerCore, Time};
use sunstar_wire::handshake::ClientHello;

use super::batch::Batch;
use crate::api::Credentials;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkPurpose {
    #[default]
    MapFetch,
    /// The connection carries commands for all groups that this server core hosts or relays to.
    Commands(PeerCore),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LinkPhase {
    #[default]
    Connecting,
    /// The client has sent its hello message and is waiting for the node's.
    Handshaking,
    /// The handshake is complete, so requests may be sent.
    Ready,
}

/// How long an unused connection stays open, because leadership may return and replies may arrive late.
pub(super) const IDLE_TIMEOUT: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) purpose: LinkPurpose,
    /// The group that the connection was opened for, as named in its handshake. Zero if none.
    pub(super) group: GroupId,
    pub(super) phase: LinkPhase,
    pub(super) opened_at: Time,
    /// When the current handshake phase or shard map request times out. Once the connection is ready for commands, this
    /// is its idle timeout instead, because each request has its own deadline.
    pub(super) deadline: Time,
    pub(super) channel_count: usize,
    pub(super) last_received_at: Time,
    /// The send time of the map request in flight on this command connection, if any.
    pub(super) map_requested_at: Option<Time>,
    /// Received bytes that do not yet form a complete frame. Starts at a frame boundary.
    pub(super) input: AlignedBuf,
    /// The frames to send, of which the driver has already written the first `written_bytes` bytes.
    pub(super) output: Vec<u8>,
    /// The length of the prefix of `output` that has been written.
    pub(super) written_bytes: usize,
    pub(super) is_send_queued: bool,
    /// For a client inside the node: the command frames to pass by reference instead of copying them to `output`.
    pub(super) zero_copy_frames: Option<Vec<FrameRef>>,
}

/// A reference to a command frame that is sent directly from its channel's buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameRef {
    pub(super) channel_index: usize,
    pub(super) request_id: u64,
    /// The number of bytes in the link's `output` that precede this frame.
    pub(super) output_offset: usize,
}

impl Link {
    /// Queues the client hello on a newly established connection.
    pub(super) fn send_hello(&mut self, cluster: ClusterId, credentials: Option<&Credentials>) {
        self.phase = LinkPhase::Handshaking;
        let group = self.group;
        ClientHello::new(cluster, group)
            .encode_with_credentials(credentials.map(Credentials::parts), &mut self.output);
    }

    /// Completes the handshake and records the core that the server reported. Returns false if `node` is not the
    /// intended node.
    pub(super) fn finish_handshake(&mut self, node: NodeId, core: CoreId) -> bool {
        if let LinkPurpose::Commands(peer_core) = &mut self.purpose {
            if peer_core.node != node {
                return false;
            }
            peer_core.core = core;
        }
        self.phase = LinkPhase::Ready;
        true
    }

    /// Queues a command frame for sending. `channel_index` is the index of the group's channel that owns the frame.
    pub(super) fn queue_frame(&mut self, batch: &mut Batch, channel_index: usize) {
        // A write needs checksums even over an in-process connection, because its frame is stored in the log unchanged.
        if self.zero_copy_frames.is_none() || batch.session_sequence.is_some() {
            batch.frame.add_checksums();
        }
        let (request_id, output_offset) = (batch.request_id, self.output.len());
        match &mut self.zero_copy_frames {
            Some(refs) => refs.push(FrameRef { channel_index, request_id, output_offset }),
            None => self.output.extend_from_slice(batch.frame.bytes()),
        }
    }

    /// Returns whether the connection is ready and used by a channel, in which case it has no deadline.
    pub(super) fn is_used_by_channel(&self) -> bool {
        self.phase == LinkPhase::Ready
            && self.purpose != LinkPurpose::MapFetch
            && self.channel_count > 0
    }

    pub(super) fn unsent(&self) -> &[u8] {
        &self.output[self.written_bytes..]
    }

    /// Discards `count` bytes of output that the driver has written.
    pub(super) fn consume_output(&mut self, count: usize) {
        self.written_bytes += count;
        let queued = self.output.len();
        assert!(self.written_bytes <= queued, "{} sent of {queued}", self.written_bytes);
        // The buffer may never run empty during a long upload. Moving no more than was written keeps the cost linear.
        if self.written_bytes >= queued - self.written_bytes {
            // The next frame must start at a multiple of eight bytes.
            let kept = self.written_bytes % 8;
            self.output.drain(..self.written_bytes - kept);
            self.written_bytes = kept;
        }
    }
}
