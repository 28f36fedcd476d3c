//! The states of a scope, and the steps between them.
//!
//! The network is a set that only grows: a message that was sent may be delivered at any time, any number of times, or
//! never. That is every delay, duplicate and loss at once.
//!
//! A delivery that changes nothing but sends messages, an *echo*, is made at once. No fault is hidden by that, because a state
//! with more messages can do all that one with fewer can.
//!
//! Far fewer nodes occur than states. So each node is stored once, a state holds only numbers, and the real code runs once
//! for each node, history and event.

use std::cell::Cell;
use std::fmt::{Debug, Write};
use std::hash::BuildHasher;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use foldhash::quality::FixedState;
use sunstar_base::collections::Map;

use crate::scope::{ANY, Protocol, Scope, Turn};

const NODES_MAX: usize = 6;
const BOUNDS_MAX: usize = 12;

pub(crate) type EventId = u16;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) local: Local,
    /// Sorted.
    pub(crate) network: Vec<EventId>,
}

/// A state without its network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Local {
    nodes: [u32; NODES_MAX],
    history: u32,
    /// How often the steps of each bound were taken.
    spent: [u8; BOUNDS_MAX],
    /// The step that has broken a law, as its position in `World::outcomes`.
    failed_by: Option<u32>,
}

pub(crate) struct World<P: Protocol> {
    pub(crate) scope: Scope<P>,
    nodes: Table<P::Node>,
    histories: Table<P::History>,
    /// The inputs, and then the messages.
    pub(crate) events: Vec<Known<P::Event>>,
    event_ids: Map<String, EventId>,
    pub(crate) input_count: EventId,
    node_count: usize,
    outcomes: Vec<Outcome>,
    /// By node, history and event; `None` if the event is impossible or has no effect.
    outcome_ids: Map<(u32, u32, EventId), Option<u32>>,
    /// The steps of the setup that could not be taken.
    pub(crate) skipped: Vec<String>,
    /// One bit for each goal that a step has reached, and then for each phrase of the bounds that an event has fitted.
    pub(crate) reached: u32,
}

pub(crate) struct Known<E> {
    event: E,
    pub(crate) text: String,
    /// Orders events alike in every thread, which their IDs do not.
    rank: u64,
    pub(crate) place: usize,
    bound: Option<usize>,
}

struct Outcome {
    node: u32,
    history: u32,
    sent: Vec<EventId>,
    goals: u32,
    fault: Option<String>,
}

/// Numbers values by 128 bits of their `Debug` texts.
struct Table<T> {
    values: Vec<T>,
    ids: Map<[u64; 2], u32>,
    text: String,
}

impl<T: Debug> Table<T> {
    fn new() -> Self {
        Self { values: Vec::new(), ids: Map::default(), text: String::new() }
    }

    fn id_of(&mut self, value: T) -> u32 {
        self.text.clear();
        write!(self.text, "{value:?}").expect("a string takes any text");
        let fingerprint = [1, 2].map(|seed| FixedState::with_seed(seed).hash_one(&self.text));
        *self.ids.entry(fingerprint).or_insert_with(|| {
            self.values.push(value);
            u32::try_from(self.values.len() - 1).expect("memory ends first")
        })
    }

    fn get(&self, id: u32) -> &T {
        &self.values[id as usize]
    }
}

impl<P: Protocol> World<P> {
    /// Returns the world, and its state before the scope's setup.
    pub(crate) fn new(scope: Scope<P>) -> (Self, State) {
        let (nodes, inputs) = (scope.protocol.nodes(), scope.protocol.inputs());
        assert!(nodes.len() <= NODES_MAX && scope.bounds.len() <= BOUNDS_MAX, "{}", scope.name);
        let mut world = Self {
            scope,
            nodes: Table::new(),
            histories: Table::new(),
            events: Vec::new(),
            event_ids: Map::default(),
            input_count: 0,
            node_count: nodes.len(),
            outcomes: Vec::new(),
            outcome_ids: Map::default(),
            skipped: Vec::new(),
            reached: 0,
        };
        let mut state = State::default();
        state.local.history = world.histories.id_of(P::History::default());
        for (id, node) in state.local.nodes.iter_mut().zip(nodes) {
            *id = world.nodes.id_of(node);
        }
        for input in inputs {
            world.input_count = world.event_id(input) + 1;
        }
        (world, state)
    }

    /// Lists the steps that the scope's bounds still allow.
    pub(crate) fn steps(&self, state: &State, steps: &mut Vec<EventId>) {
        let is_allowed = |&id: &EventId| match self.events[usize::from(id)].bound {
            Some(bound) => state.local.spent[bound] < self.scope.bounds[bound].1,
            None => id >= self.input_count,
        };
        steps.extend((0..self.input_count).chain(state.network.iter().copied()).filter(is_allowed));
        steps.sort_unstable_by_key(|&id| self.events[usize::from(id)].rank);
    }

    /// Returns the state after a step of the search and its echoes, unless it is the same. Passes each echo to `on_echo`.
    pub(crate) fn next(
        &mut self,
        state: &State,
        step: EventId,
        on_echo: impl FnMut(EventId, &[EventId]),
    ) -> Option<State> {
        let id = self.outcome(state, step)?;
        let (outcome, known) = (&self.outcomes[id as usize], &self.events[usize::from(step)]);
        let (place, bound) = (known.place, known.bound);
        self.reached |= outcome.goals;
        let is_sent = |it: &EventId| state.network.binary_search(it).is_ok();
        if outcome.keeps(state, place) && outcome.sent.iter().all(is_sent) {
            return None;
        }
        let mut next = state.clone();
        outcome.apply(id, &mut next, place);
        if let Some(bound) = bound.filter(|&it| self.scope.bounds[it].1 != ANY) {
            next.local.spent[bound] += 1;
        }
        let is_affected = |it: &EventId| {
            next.local.history != state.local.history
                || self.events[usize::from(*it)].place == place
                || !is_sent(it)
        };
        let affected = next.network.iter().copied().filter(is_affected).collect();
        self.echo(&mut next, affected, on_echo);
        Some(next)
    }

    /// Makes the echoes among `messages`, and those that they lead to.
    pub(crate) fn echo(
        &mut self,
        state: &mut State,
        mut messages: Vec<EventId>,
        mut on_echo: impl FnMut(EventId, &[EventId]),
    ) {
        while let Some(message) = messages.pop() {
            let Known { place, bound, .. } = self.events[usize::from(message)];
            let id = if bound.is_none() { self.outcome(state, message) } else { None };
            let outcome = id.map(|id| &self.outcomes[id as usize]);
            let Some(outcome) = outcome.filter(|it| it.keeps(state, place)) else { continue };
            self.reached |= outcome.goals;
            on_echo(message, &outcome.sent);
            for &sent in &outcome.sent {
                if let Err(at) = state.network.binary_search(&sent) {
                    state.network.insert(at, sent);
                    messages.push(sent);
                }
            }
        }
    }

    /// Takes one step of a script, without bounds or echoes. Returns what it has sent, or `None` if it has no effect.
    pub(crate) fn take(&mut self, state: &mut State, step: EventId) -> Option<Vec<EventId>> {
        let id = self.outcome(state, step)?;
        let outcome = &self.outcomes[id as usize];
        outcome.apply(id, state, self.events[usize::from(step)].place);
        Some(outcome.sent.clone())
    }

    /// Returns the law that `state` breaks.
    pub(crate) fn fault(&self, state: &State) -> Option<String> {
        if let Some(id) = state.local.failed_by {
            return self.outcomes[id as usize].fault.clone();
        }
        let nodes = state.local.nodes.map(|id| self.nodes.get(id));
        let history = self.histories.get(state.local.history);
        catch(|| self.scope.protocol.check(&nodes[..self.node_count], history)).err()
    }

    fn outcome(&mut self, state: &State, event: EventId) -> Option<u32> {
        let key =
            (state.local.nodes[self.events[usize::from(event)].place], state.local.history, event);
        if let Some(&known) = self.outcome_ids.get(&key) {
            return known;
        }
        let id = self.run(key).map(|outcome| {
            self.outcomes.push(outcome);
            u32::try_from(self.outcomes.len() - 1).expect("memory ends first")
        });
        self.outcome_ids.insert(key, id);
        id
    }

    /// Runs the real code.
    fn run(&mut self, (node, history, event): (u32, u32, EventId)) -> Option<Outcome> {
        let before = self.histories.get(history).clone();
        let mut turn = Turn { history: before, sent: Vec::new(), notes: Vec::new() };
        let event = &self.events[usize::from(event)].event;
        let after =
            match catch(|| self.scope.protocol.handle(self.nodes.get(node), event, &mut turn)) {
                Ok(after) => after?,
                Err(fault) => {
                    return Some(Outcome {
                        node,
                        history,
                        sent: Vec::new(),
                        goals: 0,
                        fault: Some(fault),
                    });
                }
            };
        let is_noted = |goal: &str| turn.notes.iter().any(|note| note.contains(goal));
        let goals = self.scope.goals.iter().enumerate().filter(|(_, goal)| is_noted(goal));
        let outcome = Outcome {
            goals: goals.map(|(bit, _)| 1 << bit).sum(),
            node: self.nodes.id_of(after),
            history: self.histories.id_of(turn.history),
            sent: turn.sent.into_iter().map(|it| self.event_id(it)).collect(),
            fault: None,
        };
        let is_idle = (outcome.node, outcome.history, outcome.goals) == (node, history, 0);
        (!is_idle || !outcome.sent.is_empty()).then_some(outcome)
    }

    fn event_id(&mut self, event: P::Event) -> EventId {
        *self.event_ids.entry(event.to_string()).or_insert_with_key(|text| {
            let fits = |(phrases, _): &(&str, u8)| phrases.split('|').any(|it| text.contains(it));
            let phrases = (self.scope.goals.len()..).zip(self.scope.phrases());
            self.reached |=
                phrases.filter(|it| text.contains(it.1)).map(|it| 1 << it.0).sum::<u32>();
            self.events.push(Known {
                text: text.clone(),
                rank: FixedState::default().hash_one(text),
                place: P::place(&event),
                bound: self.scope.bounds.iter().position(fits),
                event,
            });
            EventId::try_from(self.events.len() - 1).expect("a scope has few distinct messages")
        })
    }
}

impl Outcome {
    /// Whether the step at most sends messages.
    fn keeps(&self, state: &State, place: usize) -> bool {
        (self.node, self.history) == (state.local.nodes[place], state.local.history)
            && self.fault.is_none()
    }

    fn apply(&self, id: u32, state: &mut State, place: usize) {
        (state.local.nodes[place], state.local.history) = (self.node, self.history);
        state.local.failed_by = state.local.failed_by.or(self.fault.as_ref().map(|_| id));
        for sent in &self.sent {
            if let Err(at) = state.network.binary_search(sent) {
                state.network.insert(at, *sent);
            }
        }
    }
}

/// Returns the message of a panic, instead of printing it.
fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    thread_local!(static IS_CATCHING: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_CATCHING.get() {
                print(info);
            }
        }));
    });
    IS_CATCHING.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(false);
    result.map_err(|payload| match payload.downcast_ref::<&str>() {
        Some(text) => (*text).to_owned(),
        None => payload.downcast_ref::<String>().cloned().unwrap_or_default(),
    })
}
