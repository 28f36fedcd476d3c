//! Steps as text: a scope's setup, and a counter-example with its replay.

use crate::scope::{Protocol, Scope};
use crate::world::{EventId, State, World};

/// The verbs of the inputs that `settle` takes too.
const SETTLING_VERBS: [&str; 2] = ["syncs", "flushes"];

impl<P: Protocol> World<P> {
    /// Returns the world of a scope, and the state after its setup.
    pub(crate) fn set_up(scope: Scope<P>) -> (Self, State) {
        let setup = scope.setup.clone();
        let (mut world, mut state) = Self::new(scope);
        // Oldest first.
        let mut unread = Vec::new();
        for line in setup.split(';').map(str::trim).filter(|it| !it.is_empty()) {
            if let Some(nodes) = line.strip_prefix("lose") {
                let is_for_them = |text: &str| text.split(' ').take(1).all(|it| nodes.contains(it));
                unread.retain(|&id| !nodes.is_empty() && !is_for_them(world.text(id)));
            } else if let Some(nodes) = line.strip_prefix("settle") {
                world.settle(&mut state, &mut unread, nodes);
            } else {
                let begins = |&id: &EventId| world.text(id).starts_with(line);
                let step = (0..world.input_count).chain(unread.iter().copied()).find(begins);
                unread.retain(|&id| Some(id) != step);
                let sent = step.and_then(|step| world.take(&mut state, step));
                // This is no panic, so that a bug which changes the setup can still be found.
                if step.is_none_or(|id| id < world.input_count && sent.is_none()) {
                    world.skipped.push(line.to_owned());
                }
                unread.extend(sent.into_iter().flatten());
            }
        }
        unread.sort_unstable();
        unread.dedup();
        state.network = unread;
        (world, state)
    }

    fn settle(&mut self, state: &mut State, unread: &mut Vec<EventId>, nodes: &str) {
        for _ in 0..1_000 {
            let is_within = |text: &str| {
                let is_node =
                    |word: &&str| word.starts_with('n') && word[1..].parse::<u8>().is_ok();
                nodes.is_empty() || text.split(' ').filter(is_node).all(|it| nodes.contains(it))
            };
            let message = unread.iter().position(|&id| is_within(self.text(id)));
            let sent = if let Some(at) = message {
                self.take(state, unread.remove(at)).unwrap_or_default()
            } else {
                let settles = |text: &str| {
                    SETTLING_VERBS.iter().any(|it| text.ends_with(it)) && is_within(text)
                };
                let inputs: Vec<_> =
                    (0..self.input_count).filter(|&id| settles(self.text(id))).collect();
                let Some(sent) = inputs.into_iter().find_map(|id| self.take(state, id)) else {
                    return;
                };
                sent
            };
            unread.extend(sent);
        }
        self.skipped.push(format!("the end of settle{nodes}"));
    }

    /// Writes a path of the search as a script. Of the echoes it has only those whose messages are delivered later.
    pub(crate) fn script(&mut self, mut state: State, path: &[EventId]) -> Vec<String> {
        // Each step, with the messages that only it has sent so far if it is an echo.
        let mut taken: Vec<(EventId, Option<Vec<EventId>>)> = Vec::new();
        let mut known = state.network.clone();
        let mut record = |step, sent: &[EventId], is_echo: bool| {
            let new: Vec<_> = sent.iter().copied().filter(|it| !known.contains(it)).collect();
            known.extend(&new);
            taken.push((step, is_echo.then_some(new)));
        };
        let messages = state.network.clone();
        self.echo(&mut state, messages, |echo, sent| record(echo, sent, true));
        for &step in path {
            record(step, &self.take(&mut state.clone(), step).unwrap_or_default(), false);
            let next = self.next(&state, step, |echo, sent| record(echo, sent, true));
            state = next.expect("the search has taken this step");
        }
        let mut needed: Vec<EventId> = Vec::new();
        for (step, new) in taken.into_iter().rev() {
            if new.is_none_or(|new| new.iter().any(|it| needed.contains(it))) {
                needed.push(step);
            }
        }
        needed.iter().rev().map(|&id| self.text(id).to_owned()).collect()
    }

    /// Takes the steps of a script. Returns the first law that is broken, or an error for a step that cannot be taken.
    pub(crate) fn replay(
        &mut self,
        mut state: State,
        script: &[&str],
    ) -> Result<Option<String>, String> {
        for line in script {
            if let Some(fault) = self.fault(&state) {
                return Ok(Some(fault));
            }
            let mut possible = (0..self.input_count).chain(state.network.iter().copied());
            let step = possible.find(|&id| self.text(id) == *line);
            self.take(&mut state, step.ok_or_else(|| format!("`{line}` cannot happen"))?);
        }
        Ok(self.fault(&state))
    }

    fn text(&self, event: EventId) -> &str {
        &self.events[usize::from(event)].text
    }
}
