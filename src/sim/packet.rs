//! What travels between processes.
//!
//! Connections carry the bytes that the real programs exchange, in pieces of any length.

use sunstar_base::NodeId;

/// What travels on a connection, in order.
#[derive(Clone, Debug)]
pub(super) enum Packet {
    /// The first to the one who is called.
    Call(Port),
    /// The system at the other end has accepted the call.
    Accepted,
    /// Any part of the stream.
    Bytes(Vec<u8>),
    /// What a reactor sends to a peer in one turn: whole frames, so a harsh link can lose them.
    Batch(Vec<u8>),
    /// Nothing follows: the connection is closed or broken.
    End,
}

/// Where a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Client = 7000,
    Peer = 7001,
    Redis = 6379,
}

impl Port {
    /// The address of this port of `node`.
    pub(super) fn of(self, node: NodeId) -> String {
        format!("{node}:{}", self as u16)
    }

    /// The inverse of [`of`](Self::of).
    pub(super) fn resolve(address: &str) -> Option<(NodeId, Self)> {
        let (host, number) = address.split_once(':')?;
        let mut ports = [Self::Client, Self::Peer, Self::Redis].into_iter();
        Some((host.parse().ok()?, ports.find(|&port| number.parse() == Ok(port as u16))?))
    }
}

impl Packet {
    /// A few words, for traces.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Call(_) => "call",
            Self::Accepted => "accepted",
            Self::Bytes(_) => "bytes",
            Self::Batch(_) => "batch",
            Self::End => "end",
        }
    }

    /// The bytes that it carries.
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) | Self::Batch(bytes) => bytes,
            _ => &[],
        }
    }
}
