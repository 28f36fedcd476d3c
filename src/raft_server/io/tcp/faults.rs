//! Connection failures, and their rate-limited logging.

use std::io;
use std::mem::{Discriminant, discriminant};

use super::queues::QUEUE_BYTES_MAX;
use super::wire::WireError;
use crate::api::members::Address;

/// The most log lines between two calls of [`FaultLog::reset`].
const LOG_LINES_MAX: usize = 64;

/// A transport fault that may cause frames to be lost.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("cannot accept a connection: {0}")]
    AcceptFailed(io::Error),
    #[error("cannot connect: {0}")]
    ConnectFailed(io::Error),
    #[error("the connection broke: {0}")]
    ConnectionBroken(io::Error),
    #[error("the connection is refused: {0}")]
    Refused(io::Error),
    #[error("the other end has closed the connection")]
    Closed,
    #[error("the other end has restarted")]
    PeerRestarted,
    #[error("the other end does not greet: it hangs, or is no Raft host")]
    GreetingTimeout,
    #[error("frames are dropped, because {} MiB wait to be sent", QUEUE_BYTES_MAX >> 20)]
    SendQueueFull,
    #[error(transparent)]
    Protocol(#[from] WireError),
}

impl Fault {
    /// Converts an I/O error, distinguishing a rejected certificate from other connection failures.
    pub(super) fn from_io(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::PermissionDenied {
            Self::Refused(error)
        } else {
            Self::ConnectionBroken(error)
        }
    }
}

/// Logs each kind of fault once per peer. All unidentified remotes count as one peer.
#[derive(Default)]
pub(super) struct FaultLog {
    logged_faults: Vec<(FaultKind, Option<Address>)>,
}

type FaultKind = (Discriminant<Fault>, Option<Discriminant<WireError>>);

impl FaultLog {
    /// Logs the fault unless it is a repeat, and returns whether it did. `remote` names an unidentified peer.
    pub(super) fn log_once(
        &mut self,
        fault: &Fault,
        own: &Address,
        peer: Option<&Address>,
        remote: &str,
    ) -> bool {
        let wire =
            if let Fault::Protocol(error) = fault { Some(discriminant(error)) } else { None };
        let key = ((discriminant(fault), wire), peer.cloned());
        if self.logged_faults.len() == LOG_LINES_MAX || self.logged_faults.contains(&key) {
            return false;
        }
        self.logged_faults.push(key);
        let peer = peer.map_or_else(|| remote.to_owned(), Address::to_string);
        if matches!(fault, Fault::Closed | Fault::PeerRestarted) {
            tracing::info!(host = %own, %peer, "{fault}");
        } else {
            tracing::warn!(host = %own, %peer, "{fault}");
        }
        true
    }

    /// Lets each fault be logged once more.
    pub(super) fn reset(&mut self) {
        self.logged_faults.clear();
    }
}
