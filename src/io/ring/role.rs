//! What a socket is for, and why it is closed.

use std::io;

use sunstar_acl::LoginError;
use sunstar_base::{ConnectionId, PeerCore};
use sunstar_peering::Ending;
use sunstar_resp::CutReason;
use sunstar_wire::frame::FrameError;

use crate::security::Port;

/// What a socket is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A connection that was just accepted: it has sent nothing yet, or is in its TLS handshake.
    Arriving(Port),
    /// The connection of a native client that has not sent its greeting yet.
    ClientGreeting,
    /// A native client's connection.
    Client,
    /// A Redis client's connection.
    Resp,
    /// A Redis client's connection that has had its last reply and is half closed. Further input is
    /// discarded.
    Parted,
    /// A connection of the gateway's client core, which carries Redis clients' commands to another
    /// node.
    Forward(ConnectionId),
    /// A link that carries batches from another node's core to this one.
    LinkIn(PeerCore),
    /// A call to another node that is not answered yet.
    Calling,
    /// Any other connection with a node; `peering` knows its purpose.
    Peer,
}

impl Role {
    pub(super) const fn is_client(self) -> bool {
        matches!(
            self,
            Self::Arriving(Port::Client | Port::Resp)
                | Self::ClientGreeting
                | Self::Client
                | Self::Resp
                | Self::Parted
        )
    }

    /// Whether this core has opened the connection, so that the other side may be down.
    pub(super) const fn is_call(self) -> bool {
        matches!(self, Self::Calling | Self::Forward(_))
    }

    /// Whether a greeting may send the socket to another core.
    pub(super) const fn may_move(self) -> bool {
        matches!(self, Self::Arriving(_) | Self::ClientGreeting | Self::Peer)
    }

    /// The kind of port that a connection in use leads to.
    pub(super) const fn port(self) -> Option<Port> {
        match self {
            Self::Arriving(_) | Self::Parted => None,
            Self::ClientGreeting | Self::Client | Self::Forward(_) => Some(Port::Client),
            Self::Resp => Some(Port::Resp),
            Self::LinkIn(_) | Self::Calling | Self::Peer => Some(Port::Peer),
        }
    }
}

/// Why a socket is closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("closed by the other side")]
    Ended,
    #[error("ended in the middle of a frame, after {0} bytes of it")]
    Truncated(usize),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Tls(io::Error),
    #[error("it does not use TLS, which this port requires")]
    Plain,
    #[error("it was the oldest of too many handshakes (--handshakes-max)")]
    Displaced,
    #[error("descriptors run out (ulimit -n)")]
    NoDescriptor,
    #[error("{0}")]
    Login(LoginError),
    #[error("its user is gone")]
    Revoked,
    #[error("malformed bytes: {0}")]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Protocol(#[from] Ending),
    #[error("{0} bytes of replies were not taken")]
    TooSlow(usize),
    #[error(
        "it held {0} bytes, more than any other, when clients' connections held more than they may \
         together: take replies sooner, or raise --memory"
    )]
    Crowded(usize),
    #[error("{0}")]
    Export(&'static str),
    #[error("{}", .0.text())]
    Gateway(CutReason),
    #[error("{0}")]
    Reactor(String),
}

/// Whether the other side has closed its socket, with bytes unread or before they came.
pub(super) fn is_hang_up(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset)
}

impl CloseReason {
    /// Whether the other side has chosen to send no more. What it has sent counts.
    pub(super) fn is_end_of_input(&self) -> bool {
        match self {
            Self::Io(error) => is_hang_up(error),
            other => matches!(other, Self::Ended | Self::Truncated(_)),
        }
    }

    /// Turns `Ended` into `Truncated` if the input ended after the first `kept` bytes of a frame.
    pub(super) fn after(self, kept: usize) -> Self {
        match self {
            Self::Ended if kept > 0 => Self::Truncated(kept),
            other => other,
        }
    }

    /// Whether this reason is part of normal operation for a socket with `role`: connections end,
    /// and nodes that are down do not answer calls.
    pub(super) fn is_ordinary(&self, role: Role) -> bool {
        match self {
            _ if role == Role::Parted => true,
            Self::Ended
            | Self::Revoked
            | Self::NoDescriptor
            | Self::Login(LoginError::Outdated | LoginError::Throttled)
            | Self::Protocol(
                Ending::Answered | Ending::Idle | Ending::Removed | Ending::Superseded,
            ) => true,
            // A Redis client asks to be closed, as by `QUIT`, and is answered first.
            Self::Reactor(_) => role == Role::Resp,
            Self::Io(error) if role.is_client() && is_hang_up(error) => true,
            Self::Io(_) | Self::Protocol(Ending::Silent | Ending::Lost) => role.is_call(),
            _ => false,
        }
    }
}
