//! Commands on their way into the log.
//!
//! ```text
//! client frame ──copied once──▶ draft (entry in the making) ──propose──▶ proposed ──apply──▶ reply
//! ```
//!
//! Frames of one turn for one group share an entry; the entry's payload is the frames as they came.

use std::collections::VecDeque;

use sunstar_base::limits::ENTRY_BYTES_MAX;
use sunstar_base::{AlignedBuf, ConnectionId, CoreId};

/// Bytes of drafts one group may hold, at most; past it clients are told to come back later.
const QUEUE_BYTES_MAX: usize = 32 << 20;

/// Room for the allowance that ends an entry, so that a draft of one frame is not moved for it.
const ALLOWANCE_BYTES: usize = 48;

/// Who awaits the fate of one frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub origin: Origin,
    /// The client's own number for the frame.
    pub request: u64,
}

/// An entry in the making: `waiting[i]` awaits the fate of the i-th frame of `payload`.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    pub payload: AlignedBuf,
    pub waiting: Vec<Waiting>,
}

/// One group's drafts, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    drafts: VecDeque<Draft>,
    bytes: usize,
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.drafts.is_empty()
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = &Waiting> {
        self.drafts.iter().flat_map(|draft| &draft.waiting)
    }

    /// Bytes of all drafts.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether another frame of `length` bytes would exceed the bound.
    pub(crate) fn is_full(&self, length: usize) -> bool {
        self.bytes + length > QUEUE_BYTES_MAX
    }

    /// Adds a frame to the newest draft, or to a new one if that would grow past the bound.
    pub(super) fn push(&mut self, waiting: Waiting, frame: &[u8]) {
        self.push_unawaited(frame);
        let draft = self.drafts.back_mut().expect("pushed to just now");
        draft.waiting.push(waiting);
    }

    /// Adds a frame whose fate nobody awaits. Either all of a queue's are awaited or none.
    pub(crate) fn push_unawaited(&mut self, frame: &[u8]) {
        let fits = |draft: &Draft| draft.payload.len() + frame.len() <= ENTRY_BYTES_MAX;
        if !self.drafts.back().is_some_and(fits) {
            let payload = AlignedBuf::with_capacity(frame.len() + ALLOWANCE_BYTES);
            self.drafts.push_back(Draft { payload, waiting: Vec::new() });
        }
        let draft = self.drafts.back_mut().expect("pushed above if there was none");
        draft.payload.extend_from_slice(frame);
        self.bytes += frame.len();
    }

    /// Adds another queue's draft.
    pub(super) fn push_draft(&mut self, draft: Draft) {
        self.bytes += draft.payload.len();
        let fits = |last: &Draft| last.payload.len() + draft.payload.len() <= ENTRY_BYTES_MAX;
        match self.drafts.back_mut().filter(|last| fits(last)) {
            Some(last) => {
                last.payload.extend_from_slice(&draft.payload);
                last.waiting.extend(draft.waiting);
            }
            None => self.drafts.push_back(draft),
        }
    }

    /// Takes the oldest draft.
    pub(crate) fn pop(&mut self) -> Option<Draft> {
        let draft = self.drafts.pop_front()?;
        self.bytes -= draft.payload.len();
        Some(draft)
    }
}

/// Who awaits an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    /// The core that holds the connection, if it is another one than ours.
    pub core: Option<CoreId>,
    /// The connection there.
    pub connection: ConnectionId,
}
