//! The local transport: how a Redis gateway reaches the reactors of its own node.
//!
//! Nothing here crosses a network, so there is no handshake and no byte stream. Requests are frames, because log entries
//! hold them verbatim, but nobody verifies them. Replies are handed over as values.

use sunstar_base::{ConnectionId, GroupId};

use super::{OwnedReply, Voucher};
use crate::map::ClusterView;

/// The bit that marks a reactor's connection ID as local. No socket's ID has it.
pub const LOCAL_CONNECTION_ID_BIT: u64 = 1 << 63;

/// The reserved local connection on which an empty `Read` frame asks the group's replica for a [`Voucher`].
pub const VOUCHER_CONNECTION: ConnectionId =
    ConnectionId(LOCAL_CONNECTION_ID_BIT | (LOCAL_CONNECTION_ID_BIT >> 2));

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
    /// The grant of a request on [`VOUCHER_CONNECTION`]. A refusal comes as `Answers`.
    Voucher {
        /// The ID of the request.
        request: u64,
        /// The group that was asked.
        group: GroupId,
        /// The replica's voucher.
        voucher: Voucher,
    },
}

impl LocalReply {
    /// Returns the bytes of memory that the reply's answers take.
    pub fn size(&self) -> usize {
        match self {
            Self::Answers(reply) => reply.size(),
            Self::Map(_) | Self::Voucher { .. } => 0,
        }
    }
}
