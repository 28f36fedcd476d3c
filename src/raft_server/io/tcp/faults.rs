//! Why connections end, and how that gets into the log without flooding it.

use std::io;
use std::mem::{Discriminant, discriminant};

use super::queues::QUEUE_BYTES_MAX;
use super::wire::WireError;
use crate::api::members::Address;

/// The most lines between two calls of [`FaultLog::forget`].
const LINES_MAX: usize = 64;

/// Why frames may be lost.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("cannot accept a connection: {0}")]
    Accept(io::Error),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("the connection broke: {0}")]
    Broken(io::Error),
    #[error("the connection is refused: {0}")]
    Refused(io::Error),
    #[error("the other end has closed the connection")]
    Closed,
    #[error("the other end has restarted")]
    Restarted,
    #[error("the other end does not greet: it hangs, or is no Raft host")]
    Silent,
    #[error("frames are dropped, because {} MiB wait to be sent", QUEUE_BYTES_MAX >> 20)]
    Overflow,
    #[error(transparent)]
    Wire(#[from] WireError),
}

impl Fault {
    /// Tells the refusal of a certificate, by either end, from other errors of a connection.
    pub(super) fn of_io(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::PermissionDenied {
            Self::Refused(error)
        } else {
            Self::Broken(error)
        }
    }
}

/// Logs each kind of fault once for each peer. All strangers count as one peer.
#[derive(Default)]
pub(super) struct FaultLog {
    logged: Vec<(Kind, Option<Address>)>,
}

type Kind = (Discriminant<Fault>, Option<Discriminant<WireError>>);

impl FaultLog {
    /// Returns whether the fault is news, and was logged. `remote` names a stranger.
    pub(super) fn note(
        &mut self,
        fault: &Fault,
        own: &Address,
        peer: Option<&Address>,
        remote: &str,
    ) -> bool {
        let wire = if let Fault::Wire(error) = fault { Some(discriminant(error)) } else { None };
        let key = ((discriminant(fault), wire), peer.cloned());
        if self.logged.len() == LINES_MAX || self.logged.contains(&key) {
            return false;
        }
        self.logged.push(key);
        let peer = peer.map_or_else(|| remote.to_owned(), Address::to_string);
        if matches!(fault, Fault::Closed | Fault::Restarted) {
            tracing::info!(host = %own, %peer, "{fault}");
        } else {
            tracing::warn!(host = %own, %peer, "{fault}");
        }
        true
    }

    /// Lets each fault be logged once more.
    pub(super) fn forget(&mut self) {
        self.logged.clear();
    }
}
