//! Each node is a Sentinel, and names a node that serves every key as the master.
//!
//! Any node would do, because all forward. The leader of the keys saves a hop, and is certainly running. Clients are told
//! to switch only when a node is lost: one that they still reach serves them, whoever leads.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Micros, NodeId, Time};

use crate::context::{Content, Context};
use crate::node::View;

/// The setting with the names that `SENTINEL MASTERS` lists.
pub(crate) const MASTER_NAMES: &str = "sentinel-master-names";

/// The channel on which clients hear of another master.
pub(crate) const SWITCH: &[u8] = b"+switch-master";

/// Names that are remembered, and the bytes of each, at most.
const NAMES_MAX: usize = 256;

/// A node that is being cut off loses the others one by one, and must not send clients to those that it still sees.
const SETTLE_TIME: Micros = Micros::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct Sentinel {
    /// Those that clients of the node have asked about. Without any, nothing is announced.
    pub(crate) names: BTreeSet<String>,
    /// Nodes that are down, with their addresses and when that is to be announced.
    lost: BTreeMap<NodeId, (String, Time)>,
}

/// The node that clients are sent to; none while this one cannot tell who serves.
pub(crate) fn master_of(cx: &Context) -> Option<NodeId> {
    let view = &cx.view;
    let is_plain = |node: &NodeId| {
        view.nodes.get(node).is_some_and(|it| it.is_up && it.plain_address.is_some())
    };
    let own = (cx.service.loading.is_none() && !cx.is_stopping).then_some(view.node);
    let others = view.nodes.keys().copied().filter(|&node| node != view.node);
    view.main_leader()
        .into_iter()
        .chain(own)
        .chain(others)
        .find(is_plain)
        .filter(|_| cx.has_majority())
}

impl Sentinel {
    /// A client of this core asks about a name. Its subscription may be on another.
    pub(crate) fn asked(&mut self, cx: &mut Context, name: &str) {
        if self.remember(name) {
            for core in cx.other_cores() {
                cx.tell(core, Content::MasterName(name.to_owned()));
            }
        }
    }

    /// Returns whether the name is new.
    pub(crate) fn remember(&mut self, name: &str) -> bool {
        self.names.len() < NAMES_MAX
            && name.len() <= NAMES_MAX
            && self.names.insert(name.to_owned())
    }

    /// The view is about to be replaced by `new`.
    pub(crate) fn see(&mut self, cx: &Context, new: &View) {
        for (&node, old) in
            cx.view.nodes.iter().filter(|(_, it)| it.is_up && !self.names.is_empty())
        {
            if let Some(address) = &old.plain_address
                && new.nodes.get(&node).is_none_or(|it| !it.is_up)
            {
                self.lost.insert(node, (address.clone(), cx.now + SETTLE_TIME));
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.lost.values().map(|&(_, at)| at).min()
    }

    /// The addresses of a lost node whose clients are to be sent to another now, and that one.
    pub(crate) fn next_switch(&mut self, cx: &Context) -> Option<(String, NodeId)> {
        let (&node, (_, at)) = self.lost.iter_mut().find(|(_, it)| it.1 <= cx.now)?;
        // All nodes are to name the same one, so an election is waited for.
        let Some(master) = cx.view.main_leader().and_then(|_| master_of(cx)) else {
            *at = cx.now + SETTLE_TIME;
            return None;
        };
        self.lost.remove(&node).map(|(addresses, _)| (addresses, master))
    }
}
