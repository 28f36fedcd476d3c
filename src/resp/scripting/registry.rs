//! Calls to the cluster's registry of scripts and libraries, which is part of slot 0.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_client::Reply;
use sunstar_wire::resp::Writer;

use super::Halt;
use crate::answers::{is_unknown_call, write_encoded};
use crate::connection::{Connection, Way};
use crate::errand::{EncodedErrand, Step, Steps};
use crate::gateway::Gateway;
use crate::table::Verdict;

pub(super) const READ: &[u8] = b"REGISTRY_RO";
pub(super) const WRITE: &[u8] = b"REGISTRY";

/// The outcome of any call while the cluster has no registry.
pub(super) const TOO_OLD: &str =
    "ERR scripts need cluster version 3: finish the upgrade of all nodes";

#[derive(Debug)]
struct Call {
    /// Whether the outcome is the command's reply. Otherwise it is left in the connection's prelude.
    answers: bool,
    outcome: Option<Result<Vec<u8>, String>>,
}

impl Gateway {
    /// Has the registry answer the current command.
    pub(super) fn pass_to_registry(&mut self, state: &mut Connection, words: &[&[u8]]) -> Verdict {
        state.prelude = None;
        self.call_registry(state, words, true)
    }

    /// The string, if any, that the registry replies. The command waits for it, and gets it when it asks again.
    pub(super) fn consult_registry(
        &mut self,
        state: &mut Connection,
        words: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, Halt> {
        if let Some(outcome) = state.prelude.take().and_then(|prelude| prelude.outcome) {
            return Ok(if let Some(Reply::Bulk(bytes)) = Reply::read(&outcome?) {
                Some(bytes)
            } else {
                None
            });
        }
        if state.takes(Way::Node) {
            self.call_registry(state, words, false);
        }
        Err(Halt::Wait)
    }

    fn call_registry(&mut self, state: &mut Connection, words: &[&[u8]], answers: bool) -> Verdict {
        let command = state.last.expect("it is being carried out").command;
        self.send_out(state, (command, Way::Node), Call { answers, outcome: None }, |steps| {
            steps.send(Step { slot: Slot::default(), part: 0 }, call_of(words), words[0] == READ);
        })
    }
}

impl EncodedErrand for Call {
    fn take(&mut self, _: Step, outcome: Result<Vec<u8>, String>, _: &mut Steps<'_>) {
        self.outcome =
            Some(outcome.map_err(|it| if is_unknown_call(&it) { TOO_OLD.to_owned() } else { it }));
    }

    fn leave_with(&mut self, _: &mut Gateway, state: &mut Connection) {
        if !self.answers {
            state.prelude.get_or_insert_default().outcome = self.outcome.take();
        }
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.outcome {
            Some(Ok(reply)) => write_encoded(reply, writer),
            Some(Err(error)) => writer.error(error),
            None => {}
        }
    }
}
