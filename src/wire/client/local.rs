//! The local transport: how a Redis gateway reaches the reactors of its own node.
//!
//! Nothing here crosses a network, so there is no handshake and no byte stream. Requests are frames, because log entries
//! hold them verbatim, but nobody verifies them. Replies are handed over as values.

use sunstar_base::ConnectionId;

use super::OwnedReply;
use crate::map::ClusterView;

/// The bit that marks a reactor's connection ID as local. No socket's ID has it.
pub const LOCAL_CONNECTION_ID_BIT: u64 = 1 << 63;

/// Whether `connection` is an in-process connection from this node's own Redis gateway, rather than a socket.
#[inline]
pub const fn is_local_connection(connection: ConnectionId) -> bool {
    connection.0 & LOCAL_CONNECTION_ID_BIT != 0
}

/// A reactor's reply on a local connection.
#[derive(Debug)]
pub enum LocalReply {
    /// The equivalent of a `Reply` frame.
    Answers(OwnedReply),
    /// The equivalent of a `MapReply` frame.
    Map(ClusterView),
}

impl LocalReply {
    /// Returns the bytes of memory that the reply's answers take.
    pub fn size(&self) -> usize {
        match self {
            Self::Answers(reply) => reply.size(),
            Self::Map(_) => 0,
        }
    }
}
