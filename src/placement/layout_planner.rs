//! Decides from the nodes' load reports when to spread the slots over more groups.
//!
//! It acts only while all nodes report, except replaced ones, because a silent node may be a reason not to: it may be
//! down, have clients that send multi-slot commands, or be configured to keep the slots in place.

use std::collections::BTreeMap;

use sunstar_base::{Micros, NodeId, Time};

use super::{Layout, LoadForecast, Master, NodeLoad};

/// How long a load report stays valid. Nodes send one every two seconds.
const REPORT_LIFETIME: Micros = Micros::from_secs(5);

/// How long the predicted speedup must persist before slots spread over more groups: four load reports per node.
const SUSTAINED_LOAD_TIME: Micros = Micros::from_millis(5_500);

/// The minimum time between load forecasts. Otherwise more nodes would mean more reports, and so more forecasts.
const LOAD_FORECAST_INTERVAL: Micros = Micros::from_millis(500);

/// Tracks the nodes' load on the shard master's leader, to decide when to spread slots. Not replicated.
#[derive(Debug, Default)]
pub struct LayoutPlanner {
    node_loads: BTreeMap<NodeId, NodeLoad>,
    /// When each node's latest report arrived.
    last_report_times: BTreeMap<NodeId, Time>,
    next_load_forecast_at: Time,
    load_forecast: Option<LoadForecast>,
    /// The time since which every throughput prediction has favoured spreading the slots over more groups.
    spread_wanted_since: Option<Time>,
}

impl LayoutPlanner {
    /// Records a node's load report.
    pub fn record_load(&mut self, now: Time, node: NodeId, load: NodeLoad) {
        self.node_loads.insert(node, load);
        let previous_report_at = self.last_report_times.insert(node, now);
        if previous_report_at.is_none_or(|at| at + REPORT_LIFETIME < now) {
            self.spread_wanted_since = None;
        }
    }

    /// Returns the layout to change to now, if any. `is_settled` means that no slot or replica is moving, so all load
    /// comes from clients.
    pub fn next_layout(&mut self, now: Time, master: &Master, is_settled: bool) -> Option<Layout> {
        if now < self.next_load_forecast_at {
            return None;
        }
        self.next_load_forecast_at = now + LOAD_FORECAST_INTERVAL;
        self.last_report_times.retain(|_, at| now <= *at + REPORT_LIFETIME);
        self.node_loads.retain(|node, _| self.last_report_times.contains_key(node));
        let since = self.spread_wanted_since.take().unwrap_or(now);
        let (map, policy) = (master.map(), master.policy());
        let has_reported = |node| self.node_loads.contains_key(node) || policy.lost.contains(node);
        let is_known = is_settled && map.nodes.iter().all(|node| has_reported(&node.id));
        self.load_forecast =
            is_known.then(|| LoadForecast::from_loads(map, &self.node_loads)).flatten();
        let forecast @ LoadForecast { busy_percent, throughput_percent, .. } = self.load_forecast?;
        self.spread_wanted_since = forecast.reason_not_to_spread().is_none().then_some(since);
        let step = Layout::Outgrown { busy_percent, throughput_percent };
        // Spreading the slots over more groups affects every group, so a group pinned by the operator prevents it.
        let is_allowed = !policy.is_paused
            && policy.pinned.is_empty()
            && step.resulting_slot_owners(map).is_some();
        (is_allowed && self.spread_wanted_since? + SUSTAINED_LOAD_TIME <= now).then_some(step)
    }

    /// Returns the latest prediction of throughput with slots in all groups, or `None` if the load was unknown.
    pub const fn load_forecast(&self) -> Option<LoadForecast> {
        self.load_forecast
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::WallTime;

    use super::*;
    use crate::forecast::tests::load_with_saturated_core;
    use crate::layout_owners::tests::{gathered_master, node_info};
    use crate::{Command, Master};

    /// Simulates a minute, and returns when and how slots were redistributed. `load(second, node)` gives load reports.
    fn layout_changes(
        mut master: Master,
        load: fn(u64, u32) -> Option<NodeLoad>,
    ) -> Vec<(u64, &'static str)> {
        let (mut planner, mut steps) = (LayoutPlanner::default(), Vec::new());
        for second in (0..60).step_by(2) {
            let now = Time(second * 1_000_000);
            for (id, load) in (1..=4).filter_map(|id| Some((id, load(second, id)?))) {
                planner.record_load(now, NodeId(id.into()), load);
            }
            if let Some(step) = planner.next_layout(now, &master, true) {
                master.apply(&Command::Arrange(step), WallTime(0)).unwrap();
                steps.push((second, step.name()));
            }
        }
        steps
    }

    #[test]
    fn steady_load_spreads_the_slots_once() {
        let steady = |_, id| Some(load_with_saturated_core(id, 4));
        assert_eq!(layout_changes(gathered_master(3, 4), steady), [(6, "outgrown")]);
    }

    #[test]
    fn load_spikes_and_silent_nodes_do_not_spread_slots() {
        let bursts =
            |second, id| Some(load_with_saturated_core(id, if second % 8 == 0 { 1 } else { 4 }));
        assert_eq!(layout_changes(gathered_master(3, 4), bursts), []);
        let third_is_silent =
            |second, id| (id != 3 || second == 0).then(|| load_with_saturated_core(id, 4));
        assert_eq!(layout_changes(gathered_master(3, 4), third_is_silent), []);
    }

    #[test]
    fn adding_a_node_does_not_spread_slots() {
        let mut master = gathered_master(3, 4);
        master.apply(&Command::AddNode(node_info(4)), WallTime(0)).unwrap();
        assert_eq!(layout_changes(master, |_, id| Some(load_with_saturated_core(id, 1))), []);
    }
}
