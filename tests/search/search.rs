//! Runs `stateright` over a scope, and says what it has found.

use std::any::Any;
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::covering::Covering;
use crate::scope::{ANY, Protocol, Scope};
use crate::world::{EventId, State, World};

const LAWS: &str = "the laws hold";

/// A scope of any protocol.
pub(crate) trait Search: Sync {
    fn name(&self) -> &'static str;
    /// Returns the scope's bounds in words.
    fn bounds(&self) -> String;
    /// Searches breadth first, until a law is broken or about `states_max` states are found.
    fn run(&self, states_max: usize) -> Report;
    /// Returns the law that a script breaks, or an error for a step that cannot be taken.
    fn replay(&self, script: &[&str]) -> Result<Option<String>, String>;
}

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) states: usize,
    pub(crate) depth: usize,
    pub(crate) verdict: Verdict,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No state of the scope breaks a law, and every goal was reached.
    Complete,
    /// This proves nothing.
    CutShort,
    /// These goals, bounded steps, or steps of the setup never happen.
    Missed(Vec<String>),
    /// A law is broken, by a script with the fewest steps that change a node.
    Fault { law: String, script: Vec<String> },
}

impl<P: Protocol> Search for Scope<P> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn bounds(&self) -> String {
        let words = self.bounds.iter().map(|&(phrases, count)| {
            let phrases = phrases.replace('|', " or ");
            if count == ANY { phrases } else { format!("{phrases} ({count})") }
        });
        words.collect::<Vec<_>>().join(", ")
    }

    fn run(&self, states_max: usize) -> Report {
        let search = |keeps_paths_shortest| {
            let (reached, has_failed) = (AtomicU32::new(0), AtomicBool::new(false));
            let model = Checked { scope: self.clone(), keeps_paths_shortest, reached, has_failed };
            // A thread has the world of one search.
            let run = || model.search(states_max);
            std::thread::scope(|threads| threads.spawn(run).join()).expect("the search has failed")
        };
        let has_fault = |report: &Report| matches!(report.verdict, Verdict::Fault { .. });
        let report = search(false);
        has_fault(&report).then(|| search(true)).filter(has_fault).unwrap_or(report)
    }

    fn replay(&self, script: &[&str]) -> Result<Option<String>, String> {
        let (mut world, state) = World::set_up(self.clone());
        world.replay(state, script)
    }
}

/// The model for `stateright`, which searches in a thread of its own and retraces a path in the caller's.
struct Checked<P> {
    scope: Scope<P>,
    /// Whether a state is searched although one with a longer path covers it.
    keeps_paths_shortest: bool,
    reached: AtomicU32,
    has_failed: AtomicBool,
}

/// What a thread knows of a search.
struct Explored<P: Protocol> {
    world: World<P>,
    /// The state after the scope's setup, without echoes.
    start: State,
    /// That state with its echoes, where the search begins.
    first: State,
    covering: Covering,
}

impl<P: Protocol> Checked<P> {
    fn search(self, states_max: usize) -> Report {
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures);
        let checker = checker.threads(1).target_state_count(states_max).spawn_bfs().join();
        let model = checker.model();
        let goals = model.scope.goals.iter().copied().chain(model.scope.phrases()).enumerate();
        let missed = goals.filter(|(bit, _)| model.reached.load(Relaxed) & 1 << bit == 0);
        let mut missed: Vec<_> = missed.map(|(_, goal)| goal.to_owned()).collect();
        missed.extend(model.with_explored(|it| it.world.skipped.clone()));
        let verdict = if let Some(path) = checker.discovery(LAWS) {
            model.with_explored(|Explored { world, start, .. }| Verdict::Fault {
                law: world.fault(path.last_state()).expect("the search has found it"),
                script: world.script(start.clone(), &path.into_actions()),
            })
        } else if checker.state_count() >= states_max {
            Verdict::CutShort
        } else if missed.is_empty() {
            Verdict::Complete
        } else {
            Verdict::Missed(missed)
        };
        Report { states: checker.unique_state_count(), depth: checker.max_depth(), verdict }
    }

    /// The nodes cannot move between threads, so each thread sets up its own. All number the first state alike.
    fn with_explored<T>(&self, work: impl FnOnce(&mut Explored<P>) -> T) -> T {
        thread_local!(static EXPLORED: RefCell<Option<Box<dyn Any>>> = const { RefCell::new(None) });
        EXPLORED.with_borrow_mut(|any| {
            let any = any.get_or_insert_with(|| {
                let (mut world, start) = World::set_up(self.scope.clone());
                let mut first = start.clone();
                world.echo(&mut first, start.network.clone(), |_, _| {});
                Box::new(Explored { world, start, first, covering: Covering::default() })
            });
            work(any.downcast_mut().expect("a thread has one search"))
        })
    }
}

impl<P: Protocol> Model for Checked<P> {
    type State = State;
    type Action = EventId;

    fn init_states(&self) -> Vec<State> {
        vec![self.with_explored(|it| it.first.clone())]
    }

    fn actions(&self, state: &State, steps: &mut Vec<EventId>) {
        self.with_explored(|Explored { world, covering, .. }| {
            if self.keeps_paths_shortest || !covering.is_superseded(state) {
                world.steps(state, steps);
            }
        });
    }

    fn within_boundary(&self, state: &State) -> bool {
        self.with_explored(|it| it.covering.admit(state))
    }

    fn next_state(&self, state: &State, step: EventId) -> Option<State> {
        self.with_explored(|Explored { world, .. }| {
            let next = world.next(state, step, |_, _| {});
            if world.reached & !self.reached.load(Relaxed) != 0 {
                self.reached.fetch_or(world.reached, Relaxed);
            }
            next
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        // Only the first fault counts, because `stateright` would replace it by later ones with longer paths.
        vec![Property::always(LAWS, |model: &Self, state| {
            let is_sound =
                model.with_explored(|Explored { world, .. }| world.fault(state).is_none());
            is_sound || model.has_failed.swap(true, Relaxed)
        })]
    }
}
