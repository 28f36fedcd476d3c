//! A group of real Raft replicas, each with a host and a disk.

mod disk;
mod events;
mod host;
mod laws;
pub(crate) mod scopes;
mod server;

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_raft::{Configuration, Raft, RaftConfig, Stored};

use self::events::{Event, Happening};
use self::host::Host;
use self::laws::History;
use crate::scope::{Protocol, Turn};

/// Any unit will do. A lease is counted in hundredths of this.
const ELECTION_TIMEOUT: Micros = Micros(200);

#[derive(Clone)]
pub(crate) struct Group {
    /// The nodes are `n1` and those that follow.
    node_count: u64,
    founders: Configuration,
    /// The configurations that a leader may be asked for.
    targets: Vec<Configuration>,
    /// The nodes whose writes finish by a step of their own. The others' finish at once.
    slow_disks: &'static [u64],
    /// A node whose host does more than the others'.
    special: Option<(u64, Special)>,
    /// How far each clock moves when time passes. If this is empty, each moves by itself, to its replica's next deadline.
    clock_rates: &'static [u64],
    /// Starts a replica. Its last argument counts the node's starts from 0.
    start: fn(Time, RaftConfig, Stored, u64) -> Raft,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Special {
    /// Installs snapshots as the reactor does: the file, the log's reset and each later record are writes of their own.
    Resets,
    /// Keeps its messages from a command on, so that later commands join the waiting appends.
    Batches,
    /// Resends commands by the rules of the Raft server.
    Serves,
}

impl Group {
    /// Returns a group of these voters, with neither pre-vote nor check-quorum. Those only prevent elections.
    fn of(voters: &[u64]) -> Self {
        Self {
            node_count: voters.len() as u64,
            founders: members(voters, &[]),
            targets: Vec::new(),
            slow_disks: &[],
            special: None,
            clock_rates: &[],
            start: Raft::with_life,
        }
    }

    fn config_of(node: NodeId) -> RaftConfig {
        RaftConfig {
            election_timeout: ELECTION_TIMEOUT,
            heartbeat_interval: Micros(ELECTION_TIMEOUT.0 / 2),
            pre_vote: false,
            check_quorum: false,
            ..RaftConfig::new(GroupId(1), node)
        }
    }

    fn node_ids(&self) -> impl Iterator<Item = NodeId> + Clone + use<> {
        (1..=self.node_count).map(NodeId)
    }
}

fn members(voters: &[u64], learners: &[u64]) -> Configuration {
    let learners = learners.iter().copied().map(NodeId).collect();
    Configuration { learners, ..Configuration::new(voters.iter().copied().map(NodeId)) }
}

impl Protocol for Group {
    type Node = Host;
    type History = History;
    type Event = Event;

    fn nodes(&self) -> Vec<Host> {
        self.node_ids().map(|node| Host::new(self, node)).collect()
    }

    fn inputs(&self) -> Vec<Event> {
        use Happening::{
            Campaign, Change, Compact, Crash, Damage, Flush, ForwardRead, Install, Propose, Read,
            Reset, Resubmit, SnapshotFails, Stage, Submit, Sync, TimePasses, Timeout, Transfer,
            Wipe,
        };
        let mut inputs = vec![Event { node: NodeId(1), happening: TimePasses }];
        for node in self.node_ids() {
            let mut own = vec![Sync, Crash, Damage, Wipe, Timeout, Campaign, Compact];
            own.extend([Propose, Submit, Resubmit, Read, ForwardRead, Flush, Install]);
            let peers = self.node_ids().filter(|&it| it != node);
            own.extend(peers.flat_map(|it| [Transfer(it), Reset(it), SnapshotFails(it)]));
            own.extend(self.targets.iter().flat_map(|it| [Change(it.clone()), Stage(it.clone())]));
            inputs.extend(own.into_iter().map(|happening| Event { node, happening }));
        }
        inputs
    }

    fn place(event: &Event) -> usize {
        usize::try_from(event.node.0 - 1).expect("nodes are few")
    }

    fn handle(&self, host: &Host, event: &Event, turn: &mut Turn<Self>) -> Option<Host> {
        host.after(self, &event.happening, turn)
    }

    fn check(&self, hosts: &[&Host], history: &History) {
        laws::check(hosts, history);
    }
}
