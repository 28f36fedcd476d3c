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

use super::rights::{Admission, Denied};
use super::timeout::within;
use crate::admin::archiver::Source;
use crate::data_dir::KeptMap;
use crate::reloading::Reloader;
use crate::system::Mailbox;

/// How long the cores, or another node, may take to answer.
const ANSWER_TIME: Micros = Micros::from_secs(10);

/// Where core 0 finds its questions.
pub(crate) type Inbox = Mailbox<Query>;

pub(crate) enum Query {
    /// Whether a request may be answered, and if so its user and address.
    Admit(Admission, Asker<Result<String, Denied>>),
    /// The nodes, users and settings, and how to reach the first.
    Source(Asker<Source>),
    EditUsers {
        author: String,
        edit: Edit,
        asker: Asker<EditAnswer>,
    },
    Reloader(Asker<Reloader>),
    /// Whether the settings give a password that the default user does not have.
    IgnoresPassword(Asker<bool>),
    /// To be counted.
    HandshakeFailed,
    Status {
        detail: Detail,
        asker: Asker<NodeReport>,
    },
    Group {
        group: GroupId,
        operation: GroupOperation,
        /// Of a change that the history of epochs is to record.
        author: Option<String>,
        asker: Asker<AdminOutcome>,
    },
    Master {
        operation: PlacementOperation,
        author: String,
        asker: Asker<AdminOutcome>,
    },
    /// To be reported to the shard master.
    Report(MasterRequest, Asker<AdminOutcome>),
    Map(Asker<KeptMap>),
    /// The cluster version that is in force, as far as is known here.
    Version(Asker<ClusterVersion>),
    /// The sampler's newest result, and its digest as other nodes get it.
    Publish {
        observation: Arc<Observation>,
        encoded: Vec<u8>,
    },
    Observation(Asker<Arc<Observation>>),
    /// The digests of all nodes, as far as they are here. `refreshes`: begin to fetch those that are old.
    Survey {
        refreshes: bool,
        asker: Asker<Survey>,
    },
    /// Who `node` is, after `accept` is let in. Nothing if it is no other node of the cluster.
    Member {
        node: NodeId,
        accept: Option<Incarnation>,
        asker: Asker<Option<Identified>>,
    },
}

/// What a report is to have beyond the usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    None,
    /// The states' hashes.
    Hashes,
    /// Bytes and commands by slot. Reading them begins a new count, so only the sampler may.
    Usage,
}

/// The result of one sample.
#[derive(Default)]
pub(crate) struct Observation {
    pub(crate) digest: Arc<Digest>,
    pub(crate) host: Host,
    /// The shard master's answer to its load.
    pub(crate) forecast: Option<Forecast>,
    /// Its last answer to its state.
    pub(crate) outlook: Option<Arc<Outlook>>,
}

impl Observation {
    /// The nodes in the zone that is to lead. No node is in the zone without a name, which means any.
    pub(crate) fn leader_zone(&self) -> Vec<NodeId> {
        let Some(policy) = self.outlook.as_ref().map(|it| &it.policy) else { return Vec::new() };
        policy.zones.iter().filter(|it| *it.1 == policy.leader_zone).map(|it| *it.0).collect()
    }
}

/// Who a node is, and all groups; or nobody new can be let in.
pub(crate) type Identified = Result<(MemberIdentity, Vec<GroupId>), NoRoom>;

/// A node, as this one knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberIdentity {
    /// The node.
    pub node: NodeId,
    /// Whether it is up, as the incarnation that counts.
    pub up: bool,
    /// The incarnation that counts; none if it was never met.
    pub incarnation: Option<Incarnation>,
    /// When it took the place of the one before, in seconds since 1970; 0 for the first one met.
    pub generation: u64,
    /// Those that try to connect and are refused.
    pub refused: Vec<Incarnation>,
}

/// An answer on its way. Without its type, all questions share the code of one channel.
type Erased = Box<dyn Any + Send>;

/// Whoever waits for an answer.
pub(crate) struct Asker<T>(flume::Sender<Erased>, PhantomData<fn(T)>);

impl<T: Any + Send> Asker<T> {
    pub(crate) fn answer(self, answer: T) {
        // The request may have been given up.
        let _ = self.0.try_send(Box::new(answer));
    }
}

/// Where the answer to an [`Asker`] arrives.
pub(crate) struct Awaited<T>(flume::Receiver<Erased>, PhantomData<fn() -> T>);

impl<T: Any> Awaited<T> {
    pub(crate) fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.0.recv_timeout(timeout).map(typed)
    }
}

/// Asks now. The answer can be awaited later, and is nothing if it does not come in time.
pub(crate) fn query<T: Any, Q: FnOnce(Asker<T>) -> Query>(
    inbox: &Inbox,
    question: Q,
) -> impl Future<Output = Option<T>> + use<T, Q> {
    let Awaited(receiver, _) = post(inbox, question);
    async move { within(ANSWER_TIME, receiver.recv_async()).await?.ok().map(typed) }
}

/// Asks now, and returns where the answer will arrive.
pub(crate) fn post<T>(inbox: &Inbox, question: impl FnOnce(Asker<T>) -> Query) -> Awaited<T> {
    let (sender, receiver) = flume::bounded(1);
    inbox.post(question(Asker(sender, PhantomData)));
    Awaited(receiver, PhantomData)
}

fn typed<T: Any>(answer: Erased) -> T {
    *answer.downcast().expect("`post` gives both ends one type")
}
