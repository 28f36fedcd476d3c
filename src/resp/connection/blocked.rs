//! A connection's command that waits for an element.

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::scope::unscoped;
use sunstar_base::signal::Signal;
use sunstar_base::{Micros, Slot};
use sunstar_client::{Applied, Outcome, Rejection};
use sunstar_commands::{Command, Id};
use sunstar_txn::envelope::strip_at_most_once_envelope;
use sunstar_txn::guests::JOIN_TXN_SUBCOMMAND;
use sunstar_txn::locks::WaitNotice;

use crate::protocol::{SHUTDOWN_ERROR, SharedBytes, encode_request};

/// How long past its own timeout a command waits for a majority.
pub(crate) const OUTAGE_WAIT_MAX: Micros = Micros::from_secs(30);

/// The most consecutive out-of-memory rejections after which a blocking command is still retried. Other clients' writes
/// in the same frame may cause them.
const OOM_REJECTIONS_MAX: u32 = 16;

/// A blocking command that waits in a group, with the slot and wait ID that identify it there.
#[derive(Debug)]
pub(crate) struct SingleGroupWait {
    pub(crate) slot: Slot,
    pub(crate) id: String,
    /// The blocking command, encoded as a call.
    pub(crate) command: Vec<u8>,
}

/// A connection's blocking command that waits in one group.
#[derive(Debug)]
pub(crate) struct BlockedCommand {
    pub(crate) wait: SingleGroupWait,
    pub(crate) request_ticket: usize,
    /// Whether the group has reported that the command is blocked, waiting for an element.
    pub(crate) has_blocked: bool,
    /// How many of the blocking command's requests in a row the group has rejected for lack of memory.
    pub(crate) oom_rejections: u32,
    pub(crate) cancel_reason: Option<CancelReason>,
    /// Whether the command may go on blocking at the gateway if its keys turn out to be in several groups.
    pub(crate) allows_cross_group_wait: bool,
    /// If the client is blocked on keys of several groups: its encoded request to share another client's pop transaction.
    pub(crate) shared_pop_request: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CancelReason {
    Timeout,
    Error,
    PermissionDenied,
    Stopping,
}

impl CancelReason {
    /// The error that the client gets; `None`: the null reply of a timeout.
    pub(crate) const fn error(self) -> Option<&'static str> {
        match self {
            Self::Timeout => None,
            Self::Error => Some("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
            Self::PermissionDenied => {
                Some("NOPERM No permissions to access a key, or to run the command, any longer")
            }
            Self::Stopping => Some(SHUTDOWN_ERROR),
        }
    }
}

/// The result of one request for a blocking command that waits in a group.
pub(crate) enum WaitOutcome {
    Waiting(Option<WaitNotice>),
    Cancelled,
    Replied {
        reply: SharedBytes,
        is_stored_in_group: bool,
    },
    /// The group no longer has a record of the blocking command.
    WaiterUnknownToGroup,
    Rejected(Rejection),
    UnknownOutcome,
}

impl WaitOutcome {
    pub(crate) fn from_outcome(outcome: &Outcome<'_>) -> Self {
        match *outcome {
            Outcome::Applied(it) if it.value.starts_with(b"+WAITING") => {
                Self::Waiting(WaitNotice::read(it.value))
            }
            Outcome::Applied(it) if it.value.starts_with(b"+CANCELLED") => Self::Cancelled,
            Outcome::Applied(it) if Signal::in_reply(it.value) == Some(Signal::WaitForgotten) => {
                Self::WaiterUnknownToGroup
            }
            Outcome::Applied(it) => Self::Replied {
                reply: it.value.to_vec().into(),
                is_stored_in_group: it.number == Applied::SERVED,
            },
            Outcome::Rejected(rejection) => Self::Rejected(rejection),
            Outcome::Unknown(_) => Self::UnknownOutcome,
        }
    }
}

impl SingleGroupWait {
    pub(crate) fn encode_block_subcommand(&self, step: &str) -> Vec<u8> {
        [&call_of(["BLOCK", step, &self.id])[..], &self.command].concat()
    }

    /// The command's own timeout; `None` if it waits for ever.
    pub(crate) fn timeout(&self) -> Option<Micros> {
        let call = arguments_of(&self.command)?;
        let args = strip_at_most_once_envelope(unscoped(&call));
        let (text, unit) = match Command::by_call_name(args.first()?)?.id {
            Id::BLMPOP | Id::BZMPOP => (args.get(1)?, 1e6),
            Id::XREAD | Id::XREADGROUP => {
                (&args.windows(2).find(|it| it[0].eq_ignore_ascii_case(b"BLOCK"))?[1], 1e3)
            }
            _ => (args.last()?, 1e6),
        };
        let micros = str::from_utf8(text).ok()?.parse::<f64>().ok()? * unit;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
        (micros > 0.0).then_some(Micros(micros as u64))
    }
}

impl BlockedCommand {
    pub(crate) fn next_call(&self) -> Vec<u8> {
        let SingleGroupWait { id, command, .. } = &self.wait;
        match (self.has_blocked, &self.shared_pop_request, self.cancel_reason) {
            (false, Some(request), _) => {
                let head = call_of([b"BLOCK", JOIN_TXN_SUBCOMMAND, id.as_bytes(), request]);
                [&head[..], command].concat()
            }
            (false, None, _) => self.wait.encode_block_subcommand("START"),
            (true, _, Some(_)) => self.wait.encode_block_subcommand("CANCEL"),
            (true, _, None) => self.wait.encode_block_subcommand("RENEW"),
        }
    }

    /// Whether a client blocked on several groups failed to join, or has left, one key's wait queue. It then goes on
    /// waiting at the gateway.
    pub(crate) fn is_out_of_key_queue(&self, progress: &WaitOutcome) -> bool {
        self.shared_pop_request.is_some()
            && match progress {
                WaitOutcome::Cancelled => true,
                WaitOutcome::Rejected(_) => !self.has_blocked,
                WaitOutcome::Replied { reply, is_stored_in_group } => {
                    !self.has_blocked && !is_stored_in_group && reply.starts_with(b"-")
                }
                _ => false,
            }
    }

    /// Rebuilds the blocking command as RESP if `reply` says that a key is now in another group, so that the gateway
    /// can wait across groups. Each `$` stream ID is replaced by the ID that it stood for.
    pub(crate) fn command_for_cross_group_wait(&self, reply: &[u8]) -> Option<Vec<u8>> {
        let signal = Signal::in_reply(reply)
            .filter(|_| self.allows_cross_group_wait && self.cancel_reason.is_none());
        let Signal::SlotElsewhere { stream_ids } = signal? else { return None };
        let ids: Vec<_> =
            stream_ids.split(|&byte| byte == b' ').filter(|id| !id.is_empty()).collect();
        let call = arguments_of(&self.wait.command)?;
        let args = unscoped(&call);
        let kept = &args[..args.len().checked_sub(ids.len())?];
        Some(encode_request(kept.iter().chain(&ids)))
    }

    /// Records the result of a blocking command's request, and returns whether to send another.
    pub(crate) const fn record_outcome(&mut self, progress: &WaitOutcome) -> bool {
        match progress {
            WaitOutcome::Waiting(_) => (self.has_blocked, self.oom_rejections) = (true, 0),
            WaitOutcome::Rejected(Rejection::MemoryFull) => self.oom_rejections += 1,
            WaitOutcome::Rejected(rejection) if rejection.is_outage() => {
                return match self.cancel_reason {
                    None => true,
                    Some(cancel) => self.has_blocked && !matches!(cancel, CancelReason::Stopping),
                };
            }
            _ => return false,
        }
        self.oom_rejections <= OOM_REJECTIONS_MAX
    }
}
