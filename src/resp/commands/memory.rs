//! `MEMORY`: what the node's state takes. The allocator tells nothing.

use crate::connection::Connection;
use crate::context::{Question, sum_of};
use crate::gateway::Gateway;
use crate::plan::Way;
use crate::protocol::{Args, Verdict};
use crate::routing::call_word;
use crate::table::{Keys, Word};

pub(crate) static MEMORY: &[Word] = &[
    Word::new("doctor", 2, "", "4.0.0", "Outputs a memory problems report.", doctor),
    Word::new("malloc-stats", 2, "", "4.0.0", "Returns the allocator statistics.", allocator),
    Word::new("purge", 2, "", "4.0.0", "Asks the allocator to release memory.", purge),
    Word::new("stats", 2, "", "4.0.0", "Returns details about memory usage.", statistics),
    Word {
        name: "usage",
        arity: -3,
        flags: "readonly",
        keys: &[Keys::second("RO")],
        since: "4.0.0",
        summary: "Estimates the memory usage of a key.",
        run: usage,
    },
    Word::help("4.0.0"),
];

/// Percents of `--memory` from which on it is said to be little.
const SCARCE: u64 = 90;

fn doctor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (used, max) = (gateway.cx.view.figures.state_bytes, gateway.cx.settings.memory);
    let percent = used.saturating_mul(100) / max.max(1);
    let verdict = if percent >= SCARCE {
        "writes are refused when it is full: delete keys, or give the node more (--memory)"
    } else {
        "that is no problem"
    };
    let text = format!(
        "Keys, values and sessions take {used} bytes, {percent} % of what they may: {verdict}.\n"
    );
    state.reply(|writer| writer.verbatim(&text))
}

/// As the group counts that owns the key.
fn usage(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    call_word(&mut gateway.cx, state, Way::Read, args)
}

fn allocator(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.text("Stats not supported for the current allocator"))
}

/// What is freed is given back by itself.
fn purge(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.ok()
}

/// The figures of Redis that mean something here.
fn statistics(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.ask(state, Question::Report, |cx, parts, writer| {
        let report = sum_of(parts);
        let (figures, clients) = (&report.figures, report.client_bytes as u64);
        let fields = [
            ("peak.allocated", report.peak_bytes.max(figures.state_bytes)),
            ("total.allocated", figures.state_bytes),
            ("clients.slaves", 0),
            ("clients.normal", clients),
            ("keys.count", figures.keys),
            ("keys.bytes-per-key", figures.state_bytes / figures.held_keys.max(1)),
            ("dataset.bytes", figures.state_bytes),
            ("allocator.resident", cx.view.figures.resident_bytes),
        ];
        writer.map(fields.len());
        for (name, value) in fields {
            writer.text(name);
            writer.integer(value.cast_signed());
        }
    })
}
