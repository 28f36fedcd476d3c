//! One connection to one node: its handshake, the bytes to send and the bytes received.

use sunstar_base::{AlignedBuf, ClusterId, CoreId, GroupId, Micros, NodeId, PeerCore, Time};
use sunstar_wire::frame::PROTOCOL_VERSION;
use sunstar_wire::handshake::ClientHello;

use super::batch::Batch;
use crate::api::Credentials;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Asking for the shard map.
    Map,
    /// The commands of all channels whose frames this core takes: it has their groups, or relays to them.
    Commands(PeerCore),
}

/// How far a connection has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The driver is establishing it.
    Connecting,
    /// Our hello is sent, the node's is awaited.
    Greeting,
    /// Requests may be sent.
    Ready,
}

/// A connection that no channel uses is kept for so long: leaders come back, and answers come late.
pub(super) const LINGER: Micros = Micros::from_secs(1);

/// One connection.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) purpose: Purpose,
    /// The group it was begun for, which the hello names; zero: none.
    pub(super) group: GroupId,
    pub(super) phase: Phase,
    /// When it was begun.
    pub(super) begun_at: Time,
    /// When patience with the current phase, or with a map request, ends. For commands, once ready:
    /// when it is closed if no channel uses it; each frame has a deadline of its own.
    pub(super) deadline: Time,
    /// Channels that send on it.
    pub(super) users: usize,
    /// When bytes came last.
    pub(super) heard_at: Time,
    /// When the map was asked for on a connection for commands, until it comes.
    pub(super) map_asked_at: Option<Time>,
    /// Received and not yet a whole frame; begins at a frame.
    pub(super) input: AlignedBuf,
    /// Whole frames to send, of which the driver has taken the first `sent` bytes.
    pub(super) output: Vec<u8>,
    /// Advanced by `consume`; `sent <= output.len()`.
    pub(super) sent: usize,
    /// Whether a `Send` action is queued for it.
    pub(super) announced: bool,
    /// Present on a local connection: the frames of commands to send, which are not copied to `output`.
    pub(super) loans: Option<Vec<Loan>>,
}

/// A frame of commands that is sent from where its channel keeps it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Loan {
    /// The channel's position.
    pub(super) channel: usize,
    pub(super) request: u64,
    /// Bytes of the link's `output` that go before it.
    pub(super) behind: usize,
}

impl Link {
    pub(super) fn new(purpose: Purpose, group: GroupId, begun_at: Time, deadline: Time) -> Self {
        Self {
            purpose,
            group,
            phase: Phase::Connecting,
            begun_at,
            deadline,
            users: 0,
            heard_at: Time(0),
            map_asked_at: None,
            input: AlignedBuf::new(),
            output: Vec::new(),
            sent: 0,
            announced: false,
            loans: None,
        }
    }

    /// The connection stands: says hello.
    pub(super) fn greet(&mut self, cluster: ClusterId, credentials: Option<&Credentials>) {
        self.phase = Phase::Greeting;
        let group = self.group;
        ClientHello { protocol: PROTOCOL_VERSION, cluster, group }
            .encode_with(credentials.map(Credentials::parts), &mut self.output);
    }

    /// The connection has reached this core of this node; returns whether that is the node it was meant for. On which
    /// core it ended, the node knows better than whoever began it.
    pub(super) fn welcome(&mut self, node: NodeId, core: CoreId) -> bool {
        if let Purpose::Commands(home) = &mut self.purpose {
            if home.node != node {
                return false;
            }
            home.core = core;
        }
        self.phase = Phase::Ready;
        true
    }

    /// Queues a frame of the channel at position `channel`.
    pub(super) fn send(&mut self, batch: &mut Batch, channel: usize) {
        // Writes are stored as they are, and the log's format gives every frame its checksums.
        if self.loans.is_none() || batch.identity.is_some() {
            batch.frame.add_checksums();
        }
        match &mut self.loans {
            Some(loans) => {
                loans.push(Loan { channel, request: batch.request, behind: self.output.len() });
            }
            None => self.output.extend_from_slice(batch.frame.bytes()),
        }
    }

    /// Whether it stands and channels send on it: then it has no deadline.
    pub(super) fn is_used(&self) -> bool {
        self.phase == Phase::Ready && self.purpose != Purpose::Map && self.users > 0
    }

    /// What remains to be sent.
    pub(super) fn unsent(&self) -> &[u8] {
        &self.output[self.sent..]
    }

    /// Removes what the driver sent.
    pub(super) fn consume(&mut self, count: usize) {
        self.sent += count;
        assert!(self.sent <= self.output.len(), "{} sent of {}", self.sent, self.output.len());
        if self.sent == self.output.len() {
            self.output.clear();
            self.sent = 0;
        }
    }
}
