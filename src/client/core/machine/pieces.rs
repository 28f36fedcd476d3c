//! Sends the pieces of all transfers in turn, as far as their windows allow, and collects the outcomes.
//!
//! Pieces that are in flight together may overtake each other when one is retried. A reply's pieces are put in place in
//! any order. A group accepts an uploaded piece only at the end of what it has, so the upload goes back to that point.

use std::collections::VecDeque;

use sunstar_base::stage::{RAW, Stage};

use super::Core;
use crate::core::completions::InternalOutcome;
use crate::core::piece_windows::{Flow, Piece};
use crate::core::transfer::TransferPhase;
use crate::core::unrouted::CommandRole;

impl Core {
    #[cold]
    pub(super) fn send_pieces(&mut self) {
        let mut waiting = VecDeque::new();
        while let Some(id) = self.transfers.send_queue.pop_front() {
            if !self.transfers.active.get(&id).is_some_and(|it| it.progress.has_piece_to_send()) {
                continue;
            }
            if self.maybe_send_piece(id) {
                self.transfers.send_queue.push_back(id);
            } else {
                waiting.push_back(id);
            }
        }
        self.transfers.send_queue = waiting;
    }

    fn maybe_send_piece(&mut self, id: u64) -> bool {
        let transfer = &self.transfers.active[&id];
        let (slot, follows_others) = (transfer.call.slot, transfer.progress.in_flight > 0);
        let is_upload = matches!(transfer.phase, TransferPhase::Uploading(_));
        let flow = Flow { group: self.group_of(slot), is_upload };
        // While other writes wait to be sent, an upload takes its turn among them, with one piece at a time.
        let is_behind_writes = is_upload
            && self.channel_for_slot(slot).is_some_and(|at| self.channels[at].has_waiting_writes());
        let full_since = self.transfers.windows.full_since(flow);
        let is_outside_window = is_behind_writes || full_since.is_some();
        let size = self.transfers.piece_size(transfer.progress.length);
        let is_last = transfer.progress.sent + size >= transfer.progress.length;
        if follows_others && (is_outside_window || is_last && transfer.holds_back_last_piece) {
            return false;
        }
        // If the window does not move, each transfer sends one piece as an ordinary command. Otherwise the transfers
        // of a group that is down would time out one after another.
        let stalled_at = full_since.map(|since| since + self.shared.options.request_timeout);
        if let Some(at) = stalled_at.filter(|&at| self.shared.now < at) {
            self.shared.schedule_wakeup(at);
            return false;
        }
        let transfer = self.transfers.active.get_mut(&id).expect("found above");
        let range = transfer.progress.begin_piece(size);
        transfer.progress.is_paused = is_outside_window;
        let offset = range.start as u64;
        let call = match &transfer.phase {
            TransferPhase::Uploading(token) => {
                Stage::Put(token, offset, &transfer.call.body()[range.clone()]).to_call()
            }
            TransferPhase::Fetching(handle, ..) => {
                Stage::Get(&handle.token, offset, range.len() as u64).to_call()
            }
            phase => unreachable!("{phase:?} has no pieces"),
        };
        self.transfers.last_ticket += 1;
        let ticket = self.transfers.last_ticket;
        let piece =
            Piece { transfer_id: id, range, follows_others, round_trip: transfer.round_trip };
        self.transfers.windows.record_sent(self.shared.now, ticket, flow, piece);
        let role = if is_outside_window { CommandRole::Ordinary } else { CommandRole::Piece };
        self.send_internal_call_as(role, ticket, slot, !is_upload, &call);
        true
    }

    /// Collects the outcome of a piece, and returns any other outcome unchanged. Once a transfer's pieces have ended,
    /// returns one outcome for them all, under the transfer's ticket: the first failure, or else the last success.
    pub(super) fn collect_piece(&mut self, step: InternalOutcome) -> Option<InternalOutcome> {
        let (now, options) = (self.shared.now, &self.shared.options);
        let is_delivered = matches!(step.value.first(), Some(&(RAW | b'+')));
        let windows = &mut self.transfers.windows;
        let Some(Piece { transfer_id: ticket, range, follows_others, .. }) =
            windows.record_outcome(now, step.ticket, is_delivered, options.request_timeout)
        else {
            return Some(step);
        };
        self.transfers.may_send_pieces = true;
        let transfer = self.transfers.active.get_mut(&ticket)?;
        let (progress, mut step) = (&mut transfer.progress, InternalOutcome { ticket, ..step });
        progress.in_flight -= 1;
        match (&mut transfer.phase, &step.value[..]) {
            (TransferPhase::Uploading(_), [b'+', ..]) => progress.delivered += range.len(),
            // The piece may have overtaken another. If not, it fails again when it is sent as the first.
            (TransferPhase::Uploading(_), [b'-', ..]) if follows_others => {
                progress.is_paused = true;
            }
            (TransferPhase::Fetching(.., bytes), [RAW, piece @ ..])
                if piece.len() == range.len() =>
            {
                put_in_place(bytes, range.start, piece);
                progress.delivered += piece.len();
                transfer.deadline = now + options.operation_timeout;
            }
            _ => {
                let value = std::mem::take(&mut step.value);
                let failure = InternalOutcome::new(ticket, step.outcome, step.evidence);
                progress.failure.get_or_insert(InternalOutcome { value, ..failure });
                progress.is_paused = true;
            }
        }
        if progress.in_flight > 0 {
            return None;
        }
        if progress.failure.is_some() || progress.is_complete() {
            return progress.failure.take().or(Some(step));
        }
        (progress.sent, progress.is_paused) = (progress.delivered, false);
        self.transfers.schedule_pieces(ticket);
        None
    }
}

/// Writes a piece at `offset`. The buffer grows piece by piece, because zeroing it all at once would block the caller.
fn put_in_place(bytes: &mut Vec<u8>, offset: usize, piece: &[u8]) {
    if offset < bytes.len() {
        bytes[offset..][..piece.len()].copy_from_slice(piece);
    } else {
        bytes.resize(offset, 0);
        bytes.extend_from_slice(piece);
    }
}
