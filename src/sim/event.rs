//! The events of the simulation.

use sunstar_base::{CoreId, NodeId, Time};

use super::faults::Fault;
use super::inbox::InboxItem;
use super::network::HostRoute;

/// A scheduled event. Packet arrivals are scheduled separately, by the network.
#[derive(Debug)]
pub(super) enum Event {
    /// A core runs one event-loop turn, if its process is still alive.
    RunCore(CoreAddress),
    /// A message from another core of the same process arrives.
    CoreMessage(CoreAddress, Box<InboxItem>),
    /// A process's periodic timer fires.
    Tick { node: NodeId, process_id: Pid },
    /// A disk operation completes. Ignored if the disk's deadline has changed.
    DiskCompletion { node: NodeId, at: Time },
    /// A client's timer fires. Ignored if the client has reset it.
    ClientTimer { client: u64, at: Time },
    /// A node's process is started, if none runs.
    StartNode { node: NodeId },
    /// A process that is shutting down exits, if it is still running.
    StopNode { node: NodeId, process_id: Pid },
    /// Flapping links are cut again.
    CutLinks(Vec<HostRoute>),
    /// A random fault of this kind starts.
    InjectFault(Fault),
    /// A temporary fault ends.
    EndFault(FaultEnd),
    /// The nodes with damaged disks are checked for completed repairs.
    CheckRepairs,
    /// The simulated operator retries pending shard map changes.
    PollMapAdmin,
    /// Lets the simulated cluster upgrade from the cluster version at which it started.
    AllowUpgrade,
}

/// The action that ends a fault.
#[derive(Clone, Debug)]
pub(super) enum FaultEnd {
    RestoreLinks(Vec<HostRoute>),
    /// Restores the listed flapping network links. The number is how many more times they will be cut.
    FlapLinks(Vec<HostRoute>, u32),
    ResumeProcess(NodeId, Pid),
    NormalNetwork,
    FreeDiskSpace(NodeId),
    ResumeDisk(NodeId),
    /// Lets a node's cores forward client commands to each other again.
    UnblockCoreQueues(NodeId),
    RestoreDiskSpeed(NodeId),
}

/// The unique ID of one process, from its start to its exit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pid(pub(super) u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CoreAddress {
    pub(super) node: NodeId,
    pub(super) process_id: Pid,
    pub(super) core: CoreId,
}

impl Event {
    /// Returns the numbers that identify the event in the trace hash.
    pub(super) fn trace_hash_input(&self) -> [u64; 3] {
        match *self {
            Self::RunCore(CoreAddress { node, process_id, core }) => {
                [1 + (u64::from(core.0) << 8), node.0, process_id.0]
            }
            Self::CoreMessage(CoreAddress { node, process_id, core }, _) => {
                [2 + (u64::from(core.0) << 8), node.0, process_id.0]
            }
            Self::Tick { node, process_id } => [3, node.0, process_id.0],
            Self::DiskCompletion { node, at } => [4, node.0, at.0],
            Self::ClientTimer { client, at } => [5, client, at.0],
            Self::StartNode { node } => [6, node.0, 0],
            Self::InjectFault(fault) => [7, fault as u64, 0],
            Self::EndFault(_) => [8, 0, 0],
            Self::StopNode { node, process_id } => [9, node.0, process_id.0],
            Self::CutLinks(_) => [10, 0, 0],
            Self::CheckRepairs => [11, 0, 0],
            Self::PollMapAdmin => [12, 0, 0],
            Self::AllowUpgrade => [13, 0, 0],
        }
    }
}
