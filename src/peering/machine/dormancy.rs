//! Closes the connections to strangers: nodes of a large cluster that the reactor has no lasting business with.
//!
//! ```text
//!   up ──every core has released it──▶ dormant ──needed, sent to, or it calls──▶ called ──▶ up or down
//! ```
//!
//! - Only a node that is up becomes dormant, and it is presumed to stay up. Every node is therefore met once, which
//!   gives its incarnation, cores and Redis address.
//! - A process calls all nodes when it starts, and they call back, so what they know of it stays current.
//! - Each side closes only the connections that it made. The other side takes that for no failure, and may go on
//!   watching.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Micros, NodeId, Time};

use super::Peering;
use crate::detector::silence_max;
use crate::output::{Dial, Ending, News, Output};

/// A stranger is released when it was not used for this many times the detector's timeout.
const IDLE_TIMEOUTS: u64 = 3;

/// This core's strangers. Each is in `used` or in `released`.
#[derive(Debug, Default)]
pub(super) struct Dormancy {
    /// When each was last used.
    used: VecMap<NodeId, Time>,
    /// This core has no link to these, and has told core 0.
    released: BTreeSet<NodeId>,
    /// On core 0: how many cores have released each node; never zero.
    releases: VecMap<NodeId, u16>,
}

impl<S: Copy + Ord> Peering<S> {
    /// Names the nodes that this core needs watched only while it sends to them. At first there are none.
    pub fn set_strangers(&mut self, now: Time, strangers: &BTreeSet<NodeId>) {
        for node in &self.dormancy.released - strangers {
            self.note_use(now, node);
        }
        let Dormancy { used, released, .. } = &mut self.dormancy;
        used.retain(|node, _| strangers.contains(node));
        for &node in strangers.difference(released) {
            used.entry(node).or_insert(now);
        }
    }

    /// Has a stranger watched for a while.
    pub(super) fn note_use(&mut self, now: Time, node: NodeId) {
        if let Some(at) = self.dormancy.used.get_mut(&node) {
            *at = now;
        } else if self.dormancy.released.remove(&node) {
            self.dormancy.used.insert(node, now);
            self.tell_core_0(now, News::Needed(node));
        }
    }

    pub(super) fn release_idle(&mut self, now: Time) {
        let idle = Micros(IDLE_TIMEOUTS * silence_max(self.settings.election_timeout).0);
        let is_idle = |node: &NodeId, at: &mut Time| {
            now.since(*at) >= idle && self.nodes.get(node).is_some_and(|it| it.up && !it.dormant)
        };
        for (node, _) in self.dormancy.used.take_if(is_idle) {
            self.dormancy.released.insert(node);
            self.links.retain(|peer, _| peer.node != node);
            self.close_all(now, |role| role.is_link_to(node), || Ending::Idle);
            self.tell_core_0(now, News::Released(node));
        }
    }

    /// On core 0, whose own release implies that the node is up: going down counts as a use.
    pub(super) fn node_released(&mut self, now: Time, node: NodeId) {
        let releases = self.dormancy.releases.entry(node).or_default();
        *releases += 1;
        if *releases == self.settings.smp && self.detectors.remove(&node).is_some() {
            tracing::debug!(%node, "node dormant");
            // Also a call that is not answered yet, as after `redial`: its answer would find no detector.
            self.close_all(now, |it| it.dial() == Some(Dial::Detector(node)), || Ending::Idle);
            self.announce(now, News::Dormant(node));
        }
    }

    /// On core 0. The next tick calls the node.
    pub(super) fn node_needed(&mut self, now: Time, node: NodeId) {
        let releases = self.dormancy.releases.remove(&node).expect("it was released before");
        if releases > 1 {
            self.dormancy.releases.insert(node, releases - 1);
        }
        if self.is_dormant(node) {
            self.detectors.entry(node).or_default();
            self.note_use(now, node);
        }
    }

    pub(super) fn is_dormant(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.dormant)
    }

    fn tell_core_0(&mut self, now: Time, news: News) {
        if self.settings.core == CoreId(0) {
            self.told(now, news);
        } else {
            self.outputs.push_back(Output::Broadcast(news));
        }
    }
}
