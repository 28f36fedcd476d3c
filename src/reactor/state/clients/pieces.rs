//! Requests for a piece of a long reply, which need no read-index round.
//!
//! The call that made the reply was linearizable, and the reply's token names bytes that never change. So any replica that
//! has them may return them, however stale it is. Only their absence needs a round: the reply to a write is replicated,
//! and this replica may not have applied that write yet.

use sunstar_base::call::{arguments_of, split_argument};
use sunstar_base::stage::{RAW, STAGE, Stage, Token};
use sunstar_base::{Slot, WallTime};
use sunstar_kv::{Machine, Status};
use sunstar_wire::client::{Request, parse_request, peek_first_read_call};
use sunstar_wire::frame::Frame;

/// The long reply that a frame asks for a piece of.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WantedReply {
    slot: Slot,
    token: Token,
}

impl WantedReply {
    /// Returns `None` unless the frame asks for one piece and nothing else.
    #[inline]
    pub(crate) fn of_frame(frame: &Frame<'_>) -> Option<Self> {
        if split_argument(peek_first_read_call(frame)?)?.0 != STAGE {
            return None;
        }
        let Ok(Request::Read(batch)) = parse_request(frame) else { return None };
        let call = batch.operations().next().filter(|_| batch.len() == 1)?;
        let Stage::Get(&token, ..) = Stage::read(&arguments_of(call.value)?)? else { return None };
        Some(Self { slot: call.slot()?, token })
    }

    /// Whether `machine` has the reply at log time `now`.
    #[cold]
    pub(crate) fn is_held_by(&self, machine: &Machine, now: WallTime) -> bool {
        let empty_piece = Stage::Get(&self.token, 0, 0).to_call();
        let answer =
            machine.read_at_time(now, || machine.execute_read(None, self.slot, &empty_piece));
        matches!(answer, Ok((Status::Ok, piece)) if piece == [RAW])
    }
}
