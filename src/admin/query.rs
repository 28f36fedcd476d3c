//! What requests ask of core 0.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use flume::RecvTimeoutError;
use serde::{Deserialize, Serialize};
use sunstar_acl::{Edit, EditAnswer};
use sunstar_base::{ClusterVersion, GroupId, Incarnation, Micros, NodeId};
use sunstar_metrics::{Digest, Host, NodeReport, Survey};
use sunstar_peering::NoRoom;
use sunstar_placement::{Forecast, Outlook};
use sunstar_reactor::{AdminOutcome, GroupOperation, MasterRequest, PlacementOperation};

use super::archiver::Source;
use super::reload::ReloadJob;
use super::rights::{Admission, Denied};
use super::timeout::within;

/// How long the cores, or another node, may take to answer.
const ANSWER_TIME: Micros = Micros::from_secs(10);

/// Where core 0 finds its questions.
#[derive(Clone)]
pub struct Inbox(Arc<dyn Fn(Query) + Send + Sync>);

impl Inbox {
    /// `deliver` passes a question to core 0 and wakes that core. It must not block.
    pub fn new(deliver: impl Fn(Query) + Send + Sync + 'static) -> Self {
        Self(Arc::new(deliver))
    }

    /// Passes `query` to core 0, unless that core has stopped.
    pub fn post(&self, query: Query) {
        (self.0)(query);
    }
}

/// A question or a notice for core 0.
pub enum Query {
    /// Asks whether a request may be answered, and if so for its user and address.
    Admit(Admission, Asker<Result<String, Denied>>),
    /// Asks for the nodes, users and settings, and how to reach the nodes.
    Source(Asker<Source>),
    /// Changes the table of users.
    EditUsers {
        /// User and address, for the audit log.
        author: String,
        /// The change.
        edit: Edit,
        /// Hears how many users were deleted, or the error.
        asker: Asker<EditAnswer>,
    },
    /// Asks for the means to reload the node's settings.
    Reloader(Asker<ReloadJob>),
    /// Asks whether the settings give a password that the default user does not have.
    IgnoresPassword(Asker<bool>),
    /// Has a failed TLS handshake counted.
    HandshakeFailed,
    /// Asks all cores for their reports.
    Status {
        /// What the reports are to include.
        detail: Detail,
        /// Hears the reports once all cores have answered.
        asker: Asker<NodeReport>,
    },
    /// Puts a question or a change to a group's leader.
    Group {
        /// The group.
        group: GroupId,
        /// The question or change.
        operation: GroupOperation,
        /// Who asks for a change, if the history of epochs is to record the change.
        author: Option<String>,
        /// Hears the leader's answer.
        asker: Asker<AdminOutcome>,
    },
    /// Puts a question or a change to the shard master.
    Master {
        /// The question or change.
        operation: PlacementOperation,
        /// User and address; empty if the node itself asks.
        author: String,
        /// Hears the shard master's answer.
        asker: Asker<AdminOutcome>,
    },
    /// Reports this node's load or state to the shard master.
    Report(MasterRequest, Asker<AdminOutcome>),
    /// Asks for the shard map that this node goes by.
    Map(Asker<Box<dyn MapCopy>>),
    /// Asks for the cluster version that is in force, as far as this node knows.
    Version(Asker<ClusterVersion>),
    /// Hands over the sampler's newest result.
    Publish {
        /// The result.
        observation: Arc<Observation>,
        /// The result's digest, as other nodes get it.
        encoded: Vec<u8>,
    },
    /// Asks for the sampler's newest result.
    Observation(Asker<Arc<Observation>>),
    /// Asks for the digests of all nodes, as far as this node has them.
    Survey {
        /// Whether to begin fetching the digests that are old.
        refreshes: bool,
        /// Hears the digests.
        asker: Asker<Survey>,
    },
    /// Asks for a node's identity.
    Member {
        /// The node.
        node: NodeId,
        /// An incarnation of the node to let in first.
        accept: Option<Incarnation>,
        /// Hears the identity, or nothing if `node` is no other node of the cluster.
        asker: Asker<Option<Identified>>,
    },
}

/// A copy of the shard map. The port encodes it, which spares core 0 that work.
pub trait MapCopy: Send {
    /// The map in the format of `schema/map-file.md`.
    fn encode(&self) -> Vec<u8>;

    /// The map as JSON.
    fn to_json(&self) -> serde_json::Value;
}

/// What a core's report is to include besides the usual figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only the usual figures.
    None,
    /// The states' hashes.
    Hashes,
    /// Bytes and commands by slot. Reading them begins a new count, so only the sampler may.
    Usage,
}

/// The result of one sample.
#[derive(Default)]
pub struct Observation {
    /// The node's health and recent history.
    pub digest: Arc<Digest>,
    /// The figures of the process and its machine.
    pub host: Host,
    /// The shard master's answer to this node's report of its load.
    pub forecast: Option<Forecast>,
    /// The shard master's last answer to this node's report of its state.
    pub outlook: Option<Arc<Outlook>>,
}

impl Observation {
    /// The nodes in the zone that is to lead. No node is in the zone without a name, which means any.
    pub fn leader_zone(&self) -> Vec<NodeId> {
        let Some(policy) = self.outlook.as_ref().map(|it| &it.policy) else { return Vec::new() };
        policy.zones.iter().filter(|it| *it.1 == policy.leader_zone).map(|it| *it.0).collect()
    }
}

/// A node's identity and the IDs of all groups, or that this node has no room to record another incarnation.
pub type Identified = Result<(MemberIdentity, Vec<GroupId>), NoRoom>;

/// Another node's identity, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberIdentity {
    /// The node.
    pub node: NodeId,
    /// Whether the node is up as the incarnation that counts.
    pub up: bool,
    /// The incarnation that counts; none if the node was never met.
    pub incarnation: Option<Incarnation>,
    /// When that incarnation replaced the one before, in seconds since 1970; 0 for the first one met.
    pub generation: u64,
    /// The node's incarnations that try to connect and are refused.
    pub refused: Vec<Incarnation>,
}

/// An answer on its way. Without its type, all questions share the code of one channel.
type Erased = Box<dyn Any + Send>;

/// The sender for one question's answer.
pub struct Asker<T>(flume::Sender<Erased>, PhantomData<fn(T)>);

impl<T: Any + Send> Asker<T> {
    /// Sends the answer, without waiting.
    pub fn answer(self, answer: T) {
        // The request may have been given up.
        let _ = self.0.try_send(Box::new(answer));
    }
}

/// Where the answer to an [`Asker`] arrives.
pub struct Awaited<T>(flume::Receiver<Erased>, PhantomData<fn() -> T>);

impl<T: Any> Awaited<T> {
    /// Blocks until the answer arrives.
    ///
    /// # Errors
    /// If `timeout` passes first, or core 0 has dropped the question.
    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.0.recv_timeout(timeout).map(typed)
    }
}

/// Puts a question to core 0 at once. The answer can be awaited later, and is nothing if it does not come in time.
pub(super) fn query<T: Any, Q: FnOnce(Asker<T>) -> Query>(
    inbox: &Inbox,
    question: Q,
) -> impl Future<Output = Option<T>> + use<T, Q> {
    let Awaited(receiver, _) = post(inbox, question);
    async move { within(ANSWER_TIME, receiver.recv_async()).await?.ok().map(typed) }
}

/// Puts a question to core 0, and returns where the answer will arrive.
pub fn post<T>(inbox: &Inbox, question: impl FnOnce(Asker<T>) -> Query) -> Awaited<T> {
    let (sender, receiver) = flume::bounded(1);
    inbox.post(question(Asker(sender, PhantomData)));
    Awaited(receiver, PhantomData)
}

fn typed<T: Any>(answer: Erased) -> T {
    *answer.downcast().expect("`post` gives both ends one type")
}
