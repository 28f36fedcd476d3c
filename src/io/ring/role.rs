//! Socket roles and close reasons.

use std::io;

use sunstar_acl::LoginError;
use sunstar_base::{ConnectionId, PeerCore};
use sunstar_peering::PeerCloseReason::{
    self, HandshakeTimeout, IdleTimeout, InquiryAnswered, NodeDown, NodeRemoved, Superseded,
};
use sunstar_resp::DropReason;
use sunstar_wire::frame::FrameError;

use crate::security::PortKind;

/// The purpose and protocol state of a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A connection that was just accepted: it has sent nothing yet, or is in its TLS handshake.
    Arriving(PortKind),
    /// A native client's connection that has not yet sent its handshake.
    ClientGreeting,
    /// A native client's connection.
    Client,
    Resp,
    /// A Redis client's connection that has had its last reply and is half closed. Further input is
    /// discarded.
    Parted,
    /// An outbound connection on which the gateway forwards Redis commands to another node.
    Forward(ConnectionId),
    /// An inbound connection on which another node's core sends batches of messages to this core.
    LinkIn(PeerCore),
    /// An outbound connection to another node that awaits the handshake response.
    Calling,
    /// A connection to another node that has no more specific role. The `peering` crate manages it.
    Peer,
}

impl Role {
    pub(super) const fn is_client(self) -> bool {
        matches!(
            self,
            Self::Arriving(PortKind::Client | PortKind::Resp)
                | Self::ClientGreeting
                | Self::Client
                | Self::Resp
                | Self::Parted
        )
    }

    /// Whether this core has opened the connection, so that the other side may be down.
    pub(super) const fn is_outbound(self) -> bool {
        matches!(self, Self::Calling | Self::Forward(_))
    }

    /// Whether the socket may still be handed to another core, depending on its pending handshake.
    pub(super) const fn may_change_core(self) -> bool {
        matches!(self, Self::Arriving(_) | Self::ClientGreeting | Self::Peer)
    }

    /// Returns the kind of port that the connection uses; `None` if just accepted or half-closed.
    pub(super) const fn port(self) -> Option<PortKind> {
        match self {
            Self::Arriving(_) | Self::Parted => None,
            Self::ClientGreeting | Self::Client | Self::Forward(_) => Some(PortKind::Client),
            Self::Resp => Some(PortKind::Resp),
            Self::LinkIn(_) | Self::Calling | Self::Peer => Some(PortKind::Peer),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("closed by the other side")]
    Eof,
    #[error("ended in the middle of a frame, after {0} bytes of it")]
    TruncatedFrame(usize),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Tls(io::Error),
    #[error("it does not use TLS, which this port requires")]
    TlsRequired,
    #[error("it was the oldest of too many handshakes (--handshakes-max)")]
    HandshakeLimit,
    #[error("descriptors run out (ulimit -n)")]
    NoDescriptor,
    #[error("{0}")]
    LoginFailed(LoginError),
    #[error("its user is gone")]
    UserRevoked,
    #[error("malformed bytes: {0}")]
    InvalidFrame(#[from] FrameError),
    #[error(transparent)]
    ProtocolError(#[from] PeerCloseReason),
    #[error("{0} bytes of replies were not taken")]
    TooSlow(usize),
    #[error(
        "its untaken replies hold {0} bytes, and the core's pool is full: take replies sooner, or \
         raise --memory"
    )]
    BufferLimit(usize),
    #[error("it has left a frame unfinished for 10 seconds, and other clients need the memory")]
    UnfinishedFrame,
    #[error("{0}")]
    ExportFailed(&'static str),
    #[error("{}", .0.text())]
    ByGateway(DropReason),
    #[error("{0}")]
    ByReactor(String),
}

/// Whether `error` means that the remote end has closed its socket.
pub(super) fn is_hang_up(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

impl CloseReason {
    /// Whether the remote end stopped sending voluntarily, so that its input is still processed.
    pub(super) fn is_end_of_input(&self) -> bool {
        match self {
            Self::Io(error) => is_hang_up(error),
            other => matches!(other, Self::Eof | Self::TruncatedFrame(_)),
        }
    }

    /// Turns `Eof` into `TruncatedFrame` if the input ended after the first `buffered` bytes of a frame.
    pub(super) fn eof_to_truncated_frame(self, buffered: usize) -> Self {
        match self {
            Self::Eof if buffered > 0 => Self::TruncatedFrame(buffered),
            other => other,
        }
    }

    /// Whether this reason is part of normal operation for a socket with `role`, such as a regular disconnect or a
    /// failure to reach a node that is down.
    pub(super) fn is_expected(&self, role: Role) -> bool {
        match self {
            _ if role == Role::Parted => true,
            Self::Eof
            | Self::UserRevoked
            | Self::NoDescriptor
            | Self::LoginFailed(LoginError::StaleUsers | LoginError::Throttled)
            | Self::ProtocolError(InquiryAnswered | IdleTimeout | NodeRemoved | Superseded) => true,
            // A Redis client may request the close itself, for example with `QUIT`.
            Self::ByReactor(_) => role == Role::Resp,
            Self::Io(error) if role.is_client() && is_hang_up(error) => true,
            Self::Io(_) | Self::ProtocolError(HandshakeTimeout | NodeDown) => role.is_outbound(),
            _ => false,
        }
    }
}
