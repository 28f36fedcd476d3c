//! The packets and ports of the simulated network.
//!
//! Connections carry the bytes that the real programs exchange, in pieces of any length.

use sunstar_base::NodeId;

/// A unit of data or control on a connection. Packets arrive in order.
#[derive(Clone, Debug)]
pub(super) enum Packet {
    /// The connection request, like TCP's SYN.
    Connect(Port),
    /// The remote kernel has accepted the connection.
    ConnectionAccepted,
    /// An arbitrary chunk of the connection's byte stream.
    Bytes(Vec<u8>),
    /// A reactor's messages to a peer from one event-loop turn. They are whole frames, so a lossy link can drop them.
    Batch(Vec<u8>),
    /// The end of the stream: the connection is closed or broken.
    Closed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Client = 7000,
    Peer = 7001,
    Redis = 6379,
}

impl Port {
    pub(super) fn address(self, node: NodeId) -> String {
        format!("{node}:{}", self as u16)
    }

    /// Parses an address made by [`address`](Self::address).
    pub(super) fn parse_address(address: &str) -> Option<(NodeId, Self)> {
        let (host, number) = address.split_once(':')?;
        let mut ports = [Self::Client, Self::Peer, Self::Redis].into_iter();
        Some((host.parse().ok()?, ports.find(|&port| number.parse() == Ok(port as u16))?))
    }
}

impl Packet {
    /// Returns the packet's kind, for traces.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Connect(_) => "call",
            Self::ConnectionAccepted => "accepted",
            Self::Bytes(_) => "bytes",
            Self::Batch(_) => "batch",
            Self::Closed => "end",
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Bytes(bytes) | Self::Batch(bytes) => bytes,
            _ => &[],
        }
    }
}
