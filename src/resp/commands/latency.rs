//! `LATENCY`: samples of the commands that took at least `latency-monitor-threshold`. As in Redis, they are recorded
//! under two events, `fast-command` and `command`.

use std::fmt::Write as _;

use super::graph;
use crate::connection::Connection;
use crate::context::{CoreQuery, CoreReply, sum_reports};
use crate::gateway::Gateway;
use crate::node::Parameter;
use crate::protocol::{Args, Verdict, WriteFields};
use crate::stats::{Latencies, LatencyEvent};

fn merge_latencies(parts: Vec<CoreReply>) -> Latencies {
    Latencies::merged(parts.into_iter().filter_map(|part| match part {
        CoreReply::Latencies(latencies) => Some(latencies),
        _ => None,
    }))
}

pub(super) fn latest(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.query_all_cores(state, CoreQuery::Latencies, |_, parts, writer| {
        writer.list(merge_latencies(parts).0, |(name, event), writer| {
            let &(second, millis) = event.samples.back().expect("an event has samples");
            writer.array(4);
            writer.text(&name);
            for number in [second, millis, event.max_ms] {
                writer.integer(number.cast_signed());
            }
        });
    })
}

pub(super) fn history(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let wanted = args.text(2);
    gateway.query_all_cores(state, CoreQuery::Latencies, move |_, parts, writer| {
        let event = merge_latencies(parts).0.remove(&wanted).unwrap_or_default();
        writer.list(event.samples, |(second, millis), writer| {
            writer.list([second, millis], |number, writer| writer.integer(number.cast_signed()));
        });
    })
}

pub(super) fn graph(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let wanted = args.text(2);
    gateway.query_all_cores(state, CoreQuery::Latencies, move |cx, parts, writer| {
        let Latencies(events) = merge_latencies(parts);
        let Some(LatencyEvent { samples, max_ms: max }) = events.get(&wanted) else {
            return writer.error(&format!("ERR No samples available for event '{wanted}'"));
        };
        let (now, _) = cx.unix_time();
        let columns =
            samples.iter().map(|&(at, millis)| (millis, format_age(now.saturating_sub(at))));
        let columns: Vec<_> = columns.collect();
        let millis = || columns.iter().map(|(millis, _)| millis);
        let (high, low) = (millis().max().unwrap_or(max), millis().min().unwrap_or(max));
        let line = "-".repeat(80);
        let head = format!("{wanted} - high {high} ms, low {low} ms (all time high {max} ms)");
        writer.verbatim(&format!("{head}\n{line}\n{}", graph::draw_graph(&columns)));
    })
}

/// Formats an age in the largest unit that fits.
fn format_age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

pub(super) fn reset(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let events = (2..args.len()).map(|at| args.text(at)).collect();
    gateway.query_all_cores(state, CoreQuery::ResetLatencies(events), |_, parts, writer| {
        writer.amount(merge_latencies(parts).0.len());
    })
}

pub(super) fn histogram(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let wanted: Vec<String> = (2..args.len()).map(|at| args.text(at).to_lowercase()).collect();
    gateway.query_all_cores(state, CoreQuery::Stats, move |_, parts, writer| {
        let statistics = sum_reports(parts).statistics;
        // A command's name also selects its subcommands.
        let is_wanted = |name: &str| {
            let command = name.split('|').next().unwrap_or(name);
            wanted.is_empty() || wanted.iter().any(|own| own == name || own == command)
        };
        let shown = statistics.used_commands().filter(|(name, _)| is_wanted(name));
        let shown = shown
            .filter_map(|(name, counters)| Some((name, counters, counters.histogram.as_ref()?)));
        let shown: Vec<_> = shown.collect();
        writer.map(shown.len());
        for (name, counters, histogram) in shown {
            writer.field(name).map(2);
            writer.field("calls").integer(counters.calls.cast_signed());
            let doublings = histogram.doublings();
            writer.field("histogram_usec").map(doublings.len());
            for (micros, calls) in doublings {
                writer.integer(micros.cast_signed());
                writer.integer(calls.cast_signed());
            }
        }
    })
}

pub(super) fn doctor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.query_all_cores(state, CoreQuery::Latencies, |cx, parts, writer| {
        let Latencies(events) = merge_latencies(parts);
        let threshold = cx.stats.node_parameters.get_u64(Parameter::LatencyThresholdMs);
        let mut text = String::new();
        if threshold == 0 {
            text.push_str(
                "No latencies are watched. CONFIG SET latency-monitor-threshold <milliseconds> \
                 says from which on they are.\n",
            );
        } else if events.is_empty() {
            writeln!(text, "No command took {threshold} ms or more.").expect("fits");
        }
        for (name, event) in &events {
            let count = event.samples.len();
            let sum: u64 = event.samples.iter().map(|(_, millis)| millis).sum();
            let (mean, max) = (sum / count as u64, event.max_ms);
            writeln!(
                text,
                "{name}: in {count} seconds something took {threshold} ms or more: {mean} ms on \
                 average, {max} ms at most. SLOWLOG GET names commands; a write waits for the \
                 disks of most replicas, and for an election if its leader fails."
            )
            .expect("fits");
        }
        writer.verbatim(&text);
    })
}
