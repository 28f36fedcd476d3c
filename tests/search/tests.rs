//! The quick scopes, the scripts that are kept, and tests of the search itself.

use std::fmt::{self, Display, Formatter};
use std::fs;

use crate::scope::{ANY, Protocol, Scope, Turn};
use crate::search::{Search, Verdict};

/// These and the `wide` scopes take seconds each, so only `cargo xtask search` runs them.
const SLOW: &[&str] = &[
    "lease-shortened",
    "loss-of-an-entry",
    "forward-a-command",
    "server-beside-a-snapshot",
    "move-taken-back-and-given",
    "move-passed-on-at-once",
];

#[test]
fn the_quick_scopes_are_complete_and_sound() {
    let scopes = crate::scopes();
    for scope in &scopes {
        let namesakes = scopes.iter().filter(|it| it.name().starts_with(scope.name()));
        assert_eq!(namesakes.count(), 1, "`{}` must select one scope", scope.name());
    }
    assert!(SLOW.iter().all(|name| scopes.iter().any(|it| it.name() == *name)));
    for scope in
        scopes.iter().filter(|it| !SLOW.contains(&it.name()) && !it.name().starts_with("wide"))
    {
        let verdict = scope.run(1_000_000).verdict;
        assert_eq!(
            verdict,
            Verdict::Complete,
            "run `cargo run -p sunstar-search {}`",
            scope.name()
        );
    }
}

#[test]
fn the_kept_scripts_break_no_law() {
    let files: Vec<_> =
        fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts")).unwrap().collect();
    assert!(!files.is_empty());
    for path in files.into_iter().map(|it| it.unwrap().path()) {
        let text = fs::read_to_string(&path).unwrap();
        let lines: Vec<_> =
            text.lines().filter(|it| !it.is_empty() && !it.starts_with('#')).collect();
        let name = lines[0].strip_prefix("scope ").unwrap();
        let scope = crate::scopes().into_iter().find(|it| it.name() == name).unwrap();
        assert_eq!(scope.replay(&lines[1..]), Ok(None), "{}", path.display());
    }
}

/// `n1` asks `n2` for a ticket, and counts the answers. It must not get more than `tickets_max`.
#[derive(Clone)]
struct Tickets {
    tickets_max: u8,
    ignores_copies: bool,
}

enum Event {
    Ask,
    Request,
    Ticket,
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ask => "n1 asks",
            Self::Request => "n2 gets a request",
            Self::Ticket => "n1 gets a ticket",
        })
    }
}

impl Protocol for Tickets {
    type Node = u8;
    type History = ();
    type Event = Event;

    fn nodes(&self) -> Vec<u8> {
        vec![0, 0]
    }

    fn inputs(&self) -> Vec<Event> {
        vec![Event::Ask]
    }

    fn place(event: &Event) -> usize {
        matches!(event, Event::Request).into()
    }

    fn handle(&self, &count: &u8, event: &Event, turn: &mut Turn<Self>) -> Option<u8> {
        match event {
            Event::Ask => turn.sent.push(Event::Request),
            Event::Request => turn.sent.push(Event::Ticket),
            Event::Ticket => {
                turn.notes.push("n1 is served".to_owned());
                return Some(if self.ignores_copies { 1 } else { count.saturating_add(1) });
            }
        }
        Some(count)
    }

    fn check(&self, counts: &[&u8], (): &()) {
        assert!(*counts[0] <= self.tickets_max, "too many tickets");
    }
}

fn tickets(tickets_max: u8, ignores_copies: bool) -> Scope<Tickets> {
    Scope::new("tickets", Tickets { tickets_max, ignores_copies }).reach(&["is served"])
}

#[test]
fn a_fault_comes_as_a_shortest_script_with_its_echoes_and_copies() {
    let scope = tickets(1, false).allow(&[("asks", ANY)]);
    let script = ["n1 asks", "n2 gets a request", "n1 gets a ticket", "n1 gets a ticket"];
    let law = "too many tickets".to_owned();
    assert_eq!(scope.replay(&script), Ok(Some(law.clone())));
    assert_eq!(
        scope.run(100).verdict,
        Verdict::Fault { law, script: script.map(str::to_owned).into() }
    );
    assert!(scope.replay(&script[2..]).is_err(), "nobody has sent a ticket");
}

#[test]
fn a_bound_limits_a_step_and_a_sound_scope_is_complete() {
    let verdict = |scope: Scope<Tickets>| scope.allow(&[("asks", 1)]).run(100).verdict;
    assert_eq!(verdict(tickets(1, true)), Verdict::Complete);
    assert_eq!(verdict(tickets(2, false).allow(&[("a ticket", 2)])), Verdict::Complete);
    assert!(matches!(verdict(tickets(2, false).allow(&[("a ticket", 3)])), Verdict::Fault { .. }));
}

#[test]
fn a_search_that_proves_nothing_says_so() {
    let missed = |text: &str| Verdict::Missed(vec![text.to_owned()]);
    assert_eq!(tickets(1, true).run(100).verdict, missed("is served"));
    let mistyped = tickets(1, true).allow(&[("asks", 1), ("a tikcet", 0)]);
    assert_eq!(mistyped.run(100).verdict, missed("a tikcet"));
    let unset = tickets(1, true).after("n1 gets a ticket; n1 asks");
    assert_eq!(unset.run(100).verdict, missed("n1 gets a ticket"));
    assert_eq!(tickets(u8::MAX, false).allow(&[("asks", 1)]).run(100).verdict, Verdict::CutShort);
}
