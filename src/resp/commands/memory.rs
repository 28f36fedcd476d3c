//! `MEMORY`: the memory that the node's state takes, and what the allocator wastes beside it.

use sunstar_base::eviction::Eviction;

use super::info::format_ratio;
use crate::connection::Connection;
use crate::context::{CoreQuery, sum_reports};
use crate::gateway::Gateway;
use crate::protocol::{Args, Verdict, WriteFields};
use crate::stats::DefragStats;

/// The percentage of the memory limit at which `MEMORY DOCTOR` starts to warn.
const WARNING_PERCENT: u64 = 90;

impl Gateway {
    /// Returns the core's statistics of fragmentation, for its driver to update.
    pub fn defrag_stats_mut(&mut self) -> &mut DefragStats {
        &mut self.cx.stats.statistics.defrag
    }
}

pub(super) fn doctor(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let (used, max) = (gateway.cx.topology.stats.state_machine_bytes, gateway.cx.memory_max());
    let percent = used.saturating_mul(100) / max.max(1);
    let advice = if percent < WARNING_PERCENT {
        "that is no problem"
    } else if Eviction::of(&gateway.cx.cluster_settings).is_some() {
        "keys are evicted when it is full (maxmemory-policy)"
    } else {
        "writes are refused when it is full: delete keys, or allow more (--memory, maxmemory)"
    };
    let text = format!(
        "Keys, values and sessions take {used} bytes, {percent} % of what they may: {advice}.\n"
    );
    state.reply(|writer| writer.verbatim(&text))
}

pub(super) fn malloc_stats(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.reply(|writer| writer.text("Stats not supported for the current allocator"))
}

/// `MEMORY STATS`: the values of `INFO memory` under different names.
///
/// Like Redis without allocator statistics, it attributes all resident memory to the allocator.
pub(super) fn statistics(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    gateway.query_all_cores(state, CoreQuery::Stats, |cx, parts, writer| {
        let report = sum_reports(parts);
        let (node, resident) = (&report.node_stats, cx.topology.stats.resident_bytes);
        let (used, peak) =
            (node.state_machine_bytes, report.peak_state_bytes.max(node.state_machine_bytes));
        let data = used.saturating_sub(node.working_memory_bytes);
        let active = used + report.statistics.defrag.free_block_bytes;
        let amounts = [
            ("peak.allocated", peak),
            ("total.allocated", used),
            ("startup.allocated", 0),
            ("replication.backlog", 0),
            ("clients.slaves", 0),
            ("clients.normal", report.client_bytes as u64),
            ("cluster.links", 0),
            ("aof.buffer", 0),
            ("lua.caches", 0),
            ("functions.caches", 0),
            ("overhead.total", used - data),
            ("keys.count", node.key_count),
            ("keys.bytes-per-key", used / node.locally_stored_key_count.max(1)),
            ("dataset.bytes", data),
            ("allocator.allocated", used),
            ("allocator.active", active),
            ("allocator.resident", resident),
        ];
        let percentages = [("dataset", data, used), ("peak", used, peak)];
        let ratios = [
            ("allocator-fragmentation.ratio", "allocator-fragmentation.bytes", active, used),
            ("allocator-rss.ratio", "allocator-rss.bytes", resident, active),
            ("rss-overhead.ratio", "rss-overhead.bytes", resident, resident),
            ("fragmentation", "fragmentation.bytes", resident, used),
        ];
        writer.map(amounts.len() + percentages.len() + 2 * ratios.len());
        for (name, value) in amounts {
            writer.field(name).integer(value.cast_signed());
        }
        for (name, part, whole) in percentages {
            writer.field(&format!("{name}.percentage")).double(&format_ratio(part * 100, whole));
        }
        for (ratio, difference, bytes, base) in ratios {
            writer.field(ratio).double(&format_ratio(bytes, base));
            writer.field(difference).integer(bytes.cast_signed() - base.cast_signed());
        }
    })
}
