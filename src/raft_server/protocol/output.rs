//! Carries a command's output from the state machine to its caller.

use std::any::Any;
use std::rc::Rc;

use crate::api::error::{Error, Reason};

/// Takes a command's output, out of an `Option` of the state machine's `Output`. It runs within a turn, so it may
/// only store the output and wake somebody.
pub(crate) trait OutputSlot {
    fn fill(&self, output: Result<&mut dyn Any, Error>);
}

/// The duty to fill a slot once. The caller shares the slot, which saves each command the allocation of a callback.
pub(crate) struct OutputDone(Option<Rc<dyn OutputSlot>>);

impl OutputDone {
    #[inline]
    pub(crate) fn new(slot: Rc<dyn OutputSlot>) -> Self {
        Self(Some(slot))
    }

    #[inline]
    pub(crate) fn give(mut self, output: Result<&mut dyn Any, Error>) {
        self.0.take().expect("only this and the drop take it").fill(output);
    }
}

/// The host's future was dropped, or has panicked.
impl Drop for OutputDone {
    #[inline]
    fn drop(&mut self) {
        if let Some(slot) = self.0.take() {
            slot.fill(Err(Error::Unknown(Reason::Stopped)));
        }
    }
}
