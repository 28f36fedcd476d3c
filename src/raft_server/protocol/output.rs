//! Carries a command's output from the state machine to its caller.

use std::any::Any;
use std::rc::Rc;

use crate::api::error::{Error, Reason};

/// Receives a command's output, as an `Option` of the state machine's `Output`. It runs inside the event loop, so it
/// may only store the output and wake a task.
pub(crate) trait CommandOutputSink {
    fn fill(&self, output: Result<&mut dyn Any, Error>);
}

/// Delivers one command's output exactly once. Writes into the caller's result slot, to avoid boxing a callback.
pub(crate) struct OutputSender(Option<Rc<dyn CommandOutputSink>>);

impl OutputSender {
    #[inline]
    pub(crate) fn new(slot: Rc<dyn CommandOutputSink>) -> Self {
        Self(Some(slot))
    }

    #[inline]
    pub(crate) fn send(mut self, output: Result<&mut dyn Any, Error>) {
        self.0.take().expect("only this and the drop take it").fill(output);
    }
}

/// Fails an unanswered command when the host's future is dropped or panics.
impl Drop for OutputSender {
    #[inline]
    fn drop(&mut self) {
        if let Some(slot) = self.0.take() {
            slot.fill(Err(Error::Unknown(Reason::Stopped)));
        }
    }
}
