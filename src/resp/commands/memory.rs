//! `MEMORY`: what the node's state takes. The allocator tells nothing.

use sunstar_base::eviction::Eviction;

use crate::connection::Connection;
use crate::context::{Question, sum_of};
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict};

/// Percents of the limit from which on it is said to be little.
const SCARCE: u64 = 90;

pub(super) fn doctor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (used, max) = (gateway.cx.view.figures.state_bytes, gateway.cx.memory_max());
    let percent = used.saturating_mul(100) / max.max(1);
    let verdict = if percent >= SCARCE && Eviction::of(&gateway.cx.stored).is_some() {
        "keys are evicted when it is full (maxmemory-policy)"
    } else if percent >= SCARCE {
        "writes are refused when it is full: delete keys, or allow more (--memory, maxmemory)"
    } else {
        "that is no problem"
    };
    let text = format!(
        "Keys, values and sessions take {used} bytes, {percent} % of what they may: {verdict}.\n"
    );
    state.reply(|writer| writer.verbatim(&text))
}

pub(super) fn allocator(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.text("Stats not supported for the current allocator"))
}

pub(super) fn purge(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.broadcast(state, Question::Purge)
}

/// The figures of Redis that mean something here.
pub(super) fn statistics(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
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
            ("dataset.bytes", figures.state_bytes.saturating_sub(figures.working_bytes)),
            ("allocator.resident", cx.view.figures.resident_bytes),
        ];
        writer.map(fields.len());
        for (name, value) in fields {
            writer.text(name);
            writer.integer(value.cast_signed());
        }
    })
}
