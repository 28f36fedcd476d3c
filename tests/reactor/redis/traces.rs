//! Golden traces: the calls that the gateway sends for each kind of work, in each kind of cluster.
//!
//! Replies can stay right while a command takes another route, more rounds, or other bytes in the log. Only these traces
//! show that. `a`, `b` and `c` belong to three groups, and `{a}x` in the slot of `a`.

use std::fmt::Write as _;

use expect_test::expect_file;
use sunstar::base::call::arguments_of;
use sunstar::base::{AlignedBuf, ClusterVersion, ConnectionId, GroupId, Slot};
use sunstar::wire::client::{FLAG_ORDERED, Operation, OperationKind, Request, parse_request};
use sunstar::wire::frame::{FrameKind, trusted_frames};

use crate::gateways::Gateways;

/// A line of a case is one pipeline, with `;` between its commands. Lines that begin with `~` prepare, and leave no trace.
const CASES: &str = include_str!("traces/cases.txt");

type Setup = (&'static str, fn() -> Gateways);

const SETUPS: [Setup; 7] = [
    ("cluster-mode", || Gateways::new(1, false)),
    ("one-group", || Gateways::atomic_of(1, ClusterVersion::NEWEST)),
    ("three-groups", || Gateways::atomic(1)),
    ("stale-map", with_stale_map),
    ("unordered", || {
        let mut gateways = Gateways::atomic(1);
        gateways.first.relax_pipeline_order();
        gateways
    }),
    ("split", || Gateways::new(1, true)),
    ("refuse", || {
        let mut gateways = Gateways::new(1, true);
        gateways.first.refuse_cross_group();
        gateways
    }),
];

#[test]
fn each_kind_of_work_sends_the_recorded_calls() {
    let mut gateway_setups = SETUPS.map(|(name, make)| (name, make()));
    let mut traces = String::new();
    for (case, number) in CASES.split("\n\n").zip(1..) {
        let mut alike = Vec::<(String, Vec<&str>)>::new();
        for (name, gateways) in &mut gateway_setups {
            let trace = trace_of(gateways, number, case);
            match alike.iter_mut().find(|(other, _)| *other == trace) {
                Some((_, names)) => names.push(name),
                None => alike.push((trace, vec![name])),
            }
        }
        writeln!(traces, "{}", case.lines().next().expect("a title")).expect("a string");
        for (trace, names) in alike {
            writeln!(traces, "## {}\n{trace}", names.join(", ")).expect("a string");
        }
    }
    expect_file!["traces/calls.txt"].assert_eq(&traces);
}

/// The gateway believes that the group of `a` has the slot of `b`, which has moved back to its own.
fn with_stale_map() -> Gateways {
    let mut gateways = Gateways::atomic(1);
    let [a, b] = [b"a", b"b"].map(|key| gateways.cluster.map().group_of(Slot::of_key(key)));
    move_slot_of_b(&mut gateways, a);
    gateways.update_view();
    move_slot_of_b(&mut gateways, b);
    gateways
}

fn move_slot_of_b(gateways: &mut Gateways, to: GroupId) {
    let slot = Slot::of_key(b"b");
    gateways.cluster.move_slot(slot, to);
    gateways.cluster.run_until(20_000, |cluster| cluster.serves(to, slot));
}

fn trace_of(gateways: &mut Gateways, number: u64, case: &str) -> String {
    let (client, mut trace) = (gateways.connect(number), String::new());
    let session = gateways.say(client, "FLUSHALL\r\nSESSION OPEN");
    let token = session.rsplit(' ').next().expect("a token");
    for line in case.lines().skip(1) {
        let commands = line.trim_start_matches("~ ").replace("; ", "\r\n").replace("TOKEN", token);
        if line.starts_with('~') {
            gateways.say(client, &commands);
        } else {
            writeln!(trace, "> {line}").expect("a string");
            follow(gateways, client, &commands, &mut trace);
        }
    }
    gateways.first.on_close(client);
    gateways.settle();
    trace
}

/// Writes a line for each frame, with the number of its round, and then the replies.
fn follow(gateways: &mut Gateways, client: ConnectionId, commands: &str, trace: &mut String) {
    gateways.frames.clear();
    gateways.ask_and_pass(client, commands, 0);
    let mut round = 0;
    for _ in 0..5_000 {
        let frames = frames_in(&std::mem::take(&mut gateways.frames));
        round += usize::from(!frames.is_empty());
        for frame in frames {
            writeln!(trace, "  {round} {frame}").expect("a string");
        }
        if !gateways.first.is_busy() {
            return writeln!(trace, "< {}", gateways.heard(client)).expect("a string");
        }
        gateways.pass(1);
    }
    panic!("{commands} has no end");
}

fn frames_in(bytes: &[u8]) -> Vec<String> {
    let bytes = AlignedBuf::copy_of(bytes);
    let requests = trusted_frames(&bytes).filter(|frame| frame.kind != FrameKind::ClientHello);
    let shown = requests.filter_map(|frame| {
        let (way, group, operations) = match parse_request(&frame).expect("a request") {
            Request::Write(batch) => ("write", batch.group, batch.operations()),
            Request::Read(batch) => ("read", batch.group, batch.operations()),
            _ => return None,
        };
        let operations: Vec<_> = operations.map(|it| show_operation(&it)).collect();
        Some(format!("{way} {group}: {}", operations.join("; ")))
    });
    shown.collect()
}

fn show_operation(operation: &Operation<'_>) -> String {
    let chained = if operation.flags & FLAG_ORDERED == 0 { "" } else { "then " };
    match operation.kind {
        OperationKind::Call => format!("{chained}{}", show_call(operation.value)),
        kind => format!("{chained}{kind:?} {}", show_word(operation.key)),
    }
}

fn show_call(call: &[u8]) -> String {
    let words = arguments_of(call).expect("a call");
    words.into_iter().map(show_word).collect::<Vec<_>>().join(" ")
}

/// Formats an argument. Nonces, dates, fingerprints and wait IDs depend on earlier commands, and are shown as `_`.
fn show_word(word: &[u8]) -> String {
    let is_text = |word: &[u8]| word.iter().all(|byte| (b' '..=b'~').contains(byte));
    match arguments_of(word) {
        _ if word.is_empty() => "''".to_owned(),
        Some(inner) if !inner[0].is_empty() && is_text(inner[0]) => {
            format!("({})", show_call(word))
        }
        _ if is_text(word) && (word.len() < 3 || !word[0].is_ascii_digit()) => {
            String::from_utf8_lossy(word).chars().take(12).collect()
        }
        _ => "_".to_owned(),
    }
}
