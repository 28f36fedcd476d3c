//! Two-phase commit: the real `Coordinator`, and the real state machines of two groups.
//!
//! A transaction adds its own power of ten to `a`, in `g1`, and to `b`, in `g2`. A group is one state machine that runs each
//! step at most once, as its log and sessions ensure. A coordinator *dies* in all schedules that deliver nothing more to it.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};

use sunstar_base::call::{arguments_of, call_of, exec_head, push_argument};
use sunstar_base::{GroupId, Micros, Slot, SlotSet, Time, WallTime};
use sunstar_kv::Machine;
use sunstar_txn::coordinator::{Coordinator, Failure, Host, Method, Start};
use sunstar_txn::{Answer, Unfinished};

use crate::machines::{Unprinted, apply_call, digest, number_at};
use crate::scope::{ANY, Protocol, Scope, Turn};

const KEYS: [&[u8]; 2] = [b"a", b"b"];
/// The groups come first. `c1` and `c2` run a transaction each, and `c3` resolves those that are left.
const NAMES: [&str; 5] = ["g1", "g2", "c1", "c2", "c3"];
const RESOLVER: usize = 4;

pub(crate) fn scopes() -> Vec<Scope<Commit>> {
    vec![
        Scope::new("commit-coordinator-dies", Commit { steps_max: 7 })
            .allow(&[("c1 begins", 1), ("reports", 1), ("g1 outlasts", 1)])
            .reach(&["c1 is told done", "c3 sends RUN", "c3 sends DROP", "g1 answers Aborted"]),
        Scope::new("commit-answers-lost", Commit { steps_max: 8 })
            .allow(&[
                ("c1 begins", 1),
                ("c1 times out|c1 abandons", 2),
                ("g2 reports", 1),
                ("g1 outlasts", 1),
            ])
            .reach(&[
                "c1 is told unknown",
                "c1 is told failed",
                "c1 sends RESOLVE",
                "c3 sends RUN",
            ]),
        Scope::new("commit-rivals", Commit { steps_max: 7 })
            .allow(&[("begins", ANY), ("times out", 1)])
            .reach(&["c1 is told done", "c2 is told done", "answers Busy"]),
    ]
}

#[derive(Clone, Copy)]
pub(crate) struct Commit {
    /// A coordinator dies rather than send more steps than this, so that its retries end.
    steps_max: usize,
}

#[derive(Debug)]
pub(crate) enum Node {
    Group(Group),
    Client(Client),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    /// The calls that have changed the state, and whether each came after the leases' end.
    log: Unprinted<Vec<(Vec<u8>, bool)>>,
    state_hash: u64,
    value: u64,
    unfinished: Vec<Unfinished>,
    has_run: BTreeSet<StepId>,
    is_late: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Client {
    inputs: Unprinted<Vec<Happening>>,
    coordinator_text: String,
    sent_count: usize,
    /// The steps in flight, each with its group.
    awaited: Vec<(usize, usize)>,
    told: Option<Told>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    Done,
    Failed,
    Unknown,
}

/// A coordinator, and the number of one of its steps.
type StepId = (usize, usize);

pub(crate) struct Event {
    node: usize,
    happening: Happening,
}

#[derive(Clone)]
enum Happening {
    Call(StepId, Vec<u8>),
    /// The group's log time passes every lease.
    Outlast,
    /// A gateway finds the group's records of transactions.
    Report,
    Begin,
    TakeOver(Unfinished),
    Answer(usize, Vec<u8>),
    /// The oldest step in flight to this group gets an unknown outcome. It may still run.
    TimeOut(usize),
    Abandon,
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", NAMES[self.node])?;
        match &self.happening {
            Happening::Call((from, number), call) => {
                write!(
                    f,
                    "runs step {number} of {}: {} {}",
                    NAMES[*from],
                    step_name(call),
                    digest(call)
                )
            }
            Happening::Outlast => write!(f, "outlasts the leases"),
            Happening::Report => write!(f, "reports its records"),
            Happening::Begin => write!(f, "begins"),
            Happening::TakeOver(left) => {
                let what = if left.held.is_some() { "hold" } else { "decision" };
                write!(f, "takes over a {what} {}", digest(format!("{left:?}").as_bytes()))
            }
            Happening::Answer(number, answer) => {
                write!(
                    f,
                    "gets the answer to step {number}: {} {}",
                    answer_name(answer),
                    digest(answer)
                )
            }
            Happening::TimeOut(group) => write!(f, "times out on {}", NAMES[*group]),
            Happening::Abandon => write!(f, "abandons its transaction"),
        }
    }
}

fn step_name(call: &[u8]) -> String {
    arguments_of(call).expect("a coordinator has encoded it")[1].escape_ascii().to_string()
}

fn answer_name(answer: &[u8]) -> String {
    let text = Answer::read(answer).map_or("Reply".to_owned(), |it| format!("{it:?}"));
    text.chars().take_while(char::is_ascii_alphabetic).collect()
}

impl Protocol for Commit {
    type Node = Node;
    type History = ();
    type Event = Event;

    fn nodes(&self) -> Vec<Node> {
        let node = |at| {
            if at < KEYS.len() {
                Node::Group(Group::default())
            } else {
                Node::Client(Client::default())
            }
        };
        (0..NAMES.len()).map(node).collect()
    }

    fn inputs(&self) -> Vec<Event> {
        use Happening::{Abandon, Begin, Outlast, Report, TimeOut};
        let of_groups = (0..KEYS.len()).flat_map(|node| [(node, Outlast), (node, Report)]);
        let of_clients = (KEYS.len()..RESOLVER).flat_map(|node| [(node, Begin), (node, Abandon)]);
        let timeouts =
            (KEYS.len()..NAMES.len()).flat_map(|node| [(node, TimeOut(0)), (node, TimeOut(1))]);
        of_groups
            .chain(of_clients)
            .chain(timeouts)
            .map(|(node, happening)| Event { node, happening })
            .collect()
    }

    fn place(event: &Event) -> usize {
        event.node
    }

    fn handle(&self, node: &Node, event: &Event, turn: &mut Turn<Self>) -> Option<Node> {
        match node {
            Node::Group(group) => group.after(event, turn).map(Node::Group),
            Node::Client(client) => client
                .after(event, turn)
                .filter(|it| it.sent_count <= self.steps_max)
                .map(Node::Client),
        }
    }

    fn check(&self, nodes: &[&Node], (): &()) {
        let [Node::Group(one), Node::Group(other), ..] = nodes else {
            unreachable!("groups come first")
        };
        for (at, node) in nodes.iter().enumerate().take(RESOLVER) {
            let Node::Client(client) = node else { continue };
            let name = NAMES[at];
            let runs = [one, other].map(|it| it.value / amount_of(at) % 10);
            assert!(runs.iter().all(|&it| it <= 1), "the transaction of {name} has run twice");
            let has_committed = runs.contains(&1);
            for (group, runs) in [one, other].into_iter().zip(runs) {
                let is_own =
                    |it: &Unfinished| it.held.is_some() && it.transaction.since == at as u64;
                let is_whole = !has_committed || runs == 1 || group.unfinished.iter().any(is_own);
                assert!(
                    is_whole,
                    "the transaction of {name} has run in one group, and the other does not hold it"
                );
            }
            let wrong = if has_committed { Told::Failed } else { Told::Done };
            assert_ne!(client.told, Some(wrong), "{name} is told what is not so");
        }
    }
}

fn amount_of(client: usize) -> u64 {
    if client == KEYS.len() { 1 } else { 10 }
}

impl Group {
    fn after(&self, event: &Event, turn: &mut Turn<Commit>) -> Option<Self> {
        let mut group = self.clone();
        match &event.happening {
            Happening::Outlast => group.is_late = true,
            Happening::Report => {
                let take_over =
                    |&left| Event { node: RESOLVER, happening: Happening::TakeOver(left) };
                turn.sent.extend(self.unfinished.iter().map(take_over));
            }
            Happening::Call(id, call) => {
                group.has_run.insert(*id).then_some(())?;
                let answer = group.run(event.node, call);
                turn.notes.push(format!("{} answers {}", NAMES[event.node], answer_name(&answer)));
                turn.sent.push(Event { node: id.0, happening: Happening::Answer(id.1, answer) });
            }
            _ => return None,
        }
        Some(group)
    }

    fn run(&mut self, at: usize, call: &[u8]) -> Vec<u8> {
        let (key, slot) = (KEYS[at], Slot::of_key(KEYS[at]));
        let id = GroupId(u32::try_from(at + 1).expect("there are two"));
        let mut machine = Machine::new(id, &SlotSet::from_iter([slot]));
        let time = |is_late| WallTime(if is_late { 61_000_000 } else { 1_000_000 });
        for (earlier, is_late) in &self.log.0 {
            apply_call(&mut machine, time(*is_late), slot, earlier);
        }
        let answer =
            apply_call(&mut machine, time(self.is_late), slot, call).expect("its slot is served");
        machine.check_invariants();
        let hash = machine.slot_content(slot).content_hash();
        if std::mem::replace(&mut self.state_hash, hash) != hash {
            self.log.0.push((call.to_vec(), self.is_late));
        }
        self.value = number_at(&machine, key);
        self.unfinished = machine.open_txns().collect();
        answer
    }
}

/// A coordinator's host, which has no clock.
struct Gateway {
    node: usize,
    nonce_count: u64,
    /// Each step with its group.
    sent: Vec<(usize, Vec<u8>)>,
}

impl Host<Vec<u8>> for Gateway {
    fn now(&self) -> Time {
        Time(0)
    }

    fn patience(&self) -> Micros {
        Micros::from_secs(4)
    }

    fn nonce(&mut self) -> u64 {
        self.nonce_count += 1;
        100 * self.node as u64 + self.nonce_count
    }

    fn choose_home(&self, slots: &[Slot]) -> Slot {
        slots[0]
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        longest
    }

    fn send(&mut self, _: Micros, slot: Slot, call: Vec<u8>) {
        self.sent.push((usize::from(slot != Slot::of_key(KEYS[0])), call));
    }
}

impl Client {
    fn after(&self, event: &Event, turn: &mut Turn<Commit>) -> Option<Self> {
        let (node, mut client) = (event.node, Self::default());
        let mut gateway = Gateway { node, nonce_count: 0, sent: Vec::new() };
        let mut coordinator = None;
        for input in self.inputs.0.iter().chain([&event.happening]) {
            client.take(input, &mut coordinator, &mut gateway)?;
            let new = gateway.sent.iter().enumerate().skip(client.sent_count);
            client.awaited.extend(new.map(|(number, (group, _))| (number, *group)));
            client.sent_count = gateway.sent.len();
            client.inputs.0.push(input.clone());
        }
        coordinator.iter().for_each(Coordinator::check_invariants);
        client.coordinator_text = format!("{coordinator:?} {}", gateway.nonce_count);
        for (number, (group, call)) in gateway.sent.into_iter().enumerate().skip(self.sent_count) {
            turn.notes.push(format!("{} sends {}", NAMES[node], step_name(&call)));
            turn.sent.push(Event { node: group, happening: Happening::Call((node, number), call) });
        }
        if let Some(told) = client.told.filter(|_| self.told.is_none()) {
            turn.notes.push(format!("{} is told {told:?}", NAMES[node]).to_lowercase());
        }
        Some(client)
    }

    fn take(
        &mut self,
        input: &Happening,
        coordinator: &mut Option<Coordinator<Vec<u8>, ()>>,
        gateway: &mut Gateway,
    ) -> Option<()> {
        let (at, outcome) = match (input, coordinator.as_mut()) {
            (Happening::Begin, None) => {
                return coordinator.replace(begin(gateway)).is_none().then_some(());
            }
            (Happening::TakeOver(left), None) => {
                *coordinator = Some(Coordinator::take_over(*left, gateway));
                return Some(());
            }
            (Happening::Abandon, Some(coordinator)) if self.told.is_none() => {
                return coordinator.maybe_abandon(gateway).then(|| self.told = Some(Told::Failed));
            }
            (Happening::Answer(number, answer), _) => {
                (self.awaited.iter().position(|it| it.0 == *number)?, Ok(answer.clone()))
            }
            (Happening::TimeOut(group), _) => {
                (self.awaited.iter().position(|it| it.1 == *group)?, Err(Failure::Uncertain(())))
            }
            _ => return None,
        };
        let slot = Slot::of_key(KEYS[self.awaited.remove(at).1]);
        let told = coordinator.as_mut()?.take(slot, outcome, gateway).map(|result| match result {
            Ok(reply) => {
                let lines: Vec<_> = reply.split(|&it| it == b'\n').collect();
                assert_eq!(lines[1], lines[2], "a transaction sees another in one group only");
                Told::Done
            }
            Err(Failure::Uncertain(()) | Failure::Unreadable) => Told::Unknown,
            Err(_) => Told::Failed,
        });
        self.told = self.told.or(told);
        Some(())
    }
}

/// Begins a transaction whose age is its node's number. The home of `c1` is in `g1`, and that of `c2` in `g2`.
fn begin(gateway: &mut Gateway) -> Coordinator<Vec<u8>, ()> {
    let mut call = exec_head(std::iter::empty());
    for key in KEYS {
        let amount = amount_of(gateway.node).to_string();
        push_argument(&mut call, &call_of([b"INCRBY", key, amount.as_bytes()]));
    }
    let mut slots = KEYS.map(Slot::of_key);
    slots.rotate_left(gateway.node % 2);
    let since = WallTime(gateway.node as u64);
    let start = Start { since, method: Method::Tried, is_woken: false, is_shared: false };
    Coordinator::begin((Vec::new(), call), (&slots, None), start, gateway)
}
