//! Decides from the nodes' reports when the cluster spreads its slots for their load.
//!
//! It acts only while every node reports that was not replaced. A silent node may be down, may have clients whose work crosses slots, or may
//! have been told to keep the slots where they are.

use std::collections::BTreeMap;

use sunstar_base::{Micros, NodeId, Time};

use super::{Forecast, Layout, Master, NodeLoad};

/// How long a report counts. Nodes send one every two seconds.
const REPORT_LIFETIME: Micros = Micros::from_secs(5);

/// How long spreading must pay without a break: four reports of each node.
const SUSTAINED: Micros = Micros::from_millis(5_500);

/// Reports that arrive closer together share one review, so a large cluster costs no more reviews than a small one.
const REVIEW_INTERVAL: Micros = Micros::from_millis(500);

/// What the shard master's leader remembers of the load. A new leader starts afresh.
#[derive(Debug, Default)]
pub struct Planner {
    loads: BTreeMap<NodeId, NodeLoad>,
    /// When each of `loads` came.
    heard: BTreeMap<NodeId, Time>,
    review_at: Time,
    forecast: Option<Forecast>,
    /// Since when every review has found that spreading pays.
    pays_since: Option<Time>,
}

impl Planner {
    /// Takes a node's report.
    pub fn report(&mut self, now: Time, node: NodeId, load: NodeLoad) {
        self.loads.insert(node, load);
        if self.heard.insert(node, now).is_none_or(|before| before + REPORT_LIFETIME < now) {
            self.pays_since = None;
        }
    }

    /// The layout to change to now, if any. `is_settled`: slots and replicas are where the map has them, so the load is
    /// that of clients.
    pub fn review(&mut self, now: Time, master: &Master, is_settled: bool) -> Option<Layout> {
        if now < self.review_at {
            return None;
        }
        self.review_at = now + REVIEW_INTERVAL;
        self.heard.retain(|_, at| now <= *at + REPORT_LIFETIME);
        self.loads.retain(|node, _| self.heard.contains_key(node));
        let since = self.pays_since.take().unwrap_or(now);
        let (map, policy) = (master.latest(), master.policy());
        let is_heard = |node| self.loads.contains_key(node) || policy.lost.contains(node);
        let is_known = is_settled && map.nodes.iter().all(|node| is_heard(&node.id));
        self.forecast = is_known.then(|| Forecast::of(map, &self.loads)).flatten();
        let forecast @ Forecast { busy_percent, throughput_percent, .. } = self.forecast?;
        self.pays_since = forecast.objection().is_none().then_some(since);
        let step = Layout::Outgrown { busy_percent, throughput_percent };
        // The step moves the slots of all groups.
        let may = !policy.is_paused && policy.pinned.is_empty() && step.owners_after(map).is_some();
        (may && self.pays_since? + SUSTAINED <= now).then_some(step)
    }

    /// The result of the last review, if the load was known then.
    pub const fn forecast(&self) -> Option<Forecast> {
        self.forecast
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::WallTime;

    use super::*;
    use crate::forecast::tests::full;
    use crate::gathering::tests::{gathered, node};
    use crate::{Command, Master};

    /// The steps of a minute with their seconds. `load` gives a node's report at a second.
    fn steps(
        mut master: Master,
        load: fn(u64, u32) -> Option<NodeLoad>,
    ) -> Vec<(u64, &'static str)> {
        let (mut planner, mut steps) = (Planner::default(), Vec::new());
        for second in (0..60).step_by(2) {
            let now = Time(second * 1_000_000);
            for (id, load) in (1..=4).filter_map(|id| Some((id, load(second, id)?))) {
                planner.report(now, NodeId(id.into()), load);
            }
            if let Some(step) = planner.review(now, &master, true) {
                master.apply(&Command::Arrange(step), WallTime(0)).unwrap();
                steps.push((second, step.name()));
            }
        }
        steps
    }

    #[test]
    fn a_steady_load_causes_one_step() {
        assert_eq!(steps(gathered(3, 4), |_, id| Some(full(id, 4))), [(6, "outgrown")]);
    }

    #[test]
    fn bursts_and_silent_nodes_cause_none() {
        let bursts = |second, id| Some(full(id, if second % 8 == 0 { 1 } else { 4 }));
        assert_eq!(steps(gathered(3, 4), bursts), []);
        assert_eq!(
            steps(gathered(3, 4), |second, id| (id != 3 || second == 0).then(|| full(id, 4))),
            []
        );
    }

    #[test]
    fn an_added_node_causes_none() {
        let mut master = gathered(3, 4);
        master.apply(&Command::AddNode(node(4)), WallTime(0)).unwrap();
        assert_eq!(steps(master, |_, id| Some(full(id, 1))), []);
    }
}
