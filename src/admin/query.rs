//! The queries that admin request handlers send to core 0.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use flume::RecvTimeoutError;
use serde::{Deserialize, Serialize};
use sunstar_acl::{Edit, EditAnswer};
use sunstar_base::{ClusterVersion, GroupId, Incarnation, Micros, NodeId};
use sunstar_metrics::{ClusterHealth, HealthDigest, HostStats, NodeReport};
use sunstar_peering::NoSpace;
use sunstar_placement::{LoadForecast, PlanStatus};
use sunstar_reactor::{AdminOutcome, GroupOperation, MasterRequest, PlacementOperation};

use super::archiver::BackupSource;
use super::permission::{AuthError, AuthRequest};
use super::reload::ReloadJob;
use super::timeout::with_timeout;

/// The timeout of a query to the cores or to another node.
const QUERY_TIMEOUT: Micros = Micros::from_secs(10);

/// The timeout of a query from one of the node's own threads, which try again later.
const BLOCKING_QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// A handle for sending queries to core 0.
#[derive(Clone)]
pub struct QuerySender(Arc<dyn Fn(Query) + Send + Sync>);

impl QuerySender {
    /// Creates a sender of admin queries. `deliver` must pass a query to core 0 and wake it, without blocking.
    pub fn new(deliver: impl Fn(Query) + Send + Sync + 'static) -> Self {
        Self(Arc::new(deliver))
    }

    /// Passes `query` to core 0, unless that core has stopped.
    pub fn send(&self, query: Query) {
        (self.0)(query);
    }
}

/// A request or notification for core 0.
pub enum Query {
    /// Authorizes an HTTP request, and returns its user name and address.
    Authorize(AuthRequest, Responder<Result<String, AuthError>>),
    /// Requests the inputs of a backup: the nodes' addresses and credentials, the users and the settings.
    BackupInputs(Responder<BackupSource>),
    /// Changes the table of users.
    EditUsers {
        /// The requester's user name and address, for the audit log.
        author: String,
        /// The change to the user table.
        edit: Edit,
        /// Receives the number of deleted users, or the error.
        responder: Responder<EditAnswer>,
    },
    /// Requests a job that reloads the node's settings.
    GetReloadJob(Responder<ReloadJob>),
    /// Asks whether the configured password is ignored because the stored default user lacks it.
    IsPasswordIgnored(Responder<bool>),
    /// Counts a failed TLS handshake.
    TlsHandshakeFailed,
    /// Asks all cores for their reports.
    Status {
        /// The optional data to include in the reports.
        detail: StatusDetail,
        /// Receives the node's report once all cores have responded.
        responder: Responder<NodeReport>,
    },
    /// Sends a membership query or change to a group's leader.
    Membership {
        /// The target group.
        group: GroupId,
        /// The membership query or change.
        operation: GroupOperation,
        /// The requesting user, if the change should be recorded in the shard map's history.
        author: Option<String>,
        /// Receives the leader's response.
        responder: Responder<AdminOutcome>,
    },
    /// Sends a placement query or change to the shard master.
    ShardMaster {
        /// The placement query or change.
        operation: PlacementOperation,
        /// The requester's user name and address; empty for the node's own requests.
        author: String,
        /// Receives the shard master's response.
        responder: Responder<AdminOutcome>,
    },
    /// Reports this node's load or state to the shard master.
    ReportToShardMaster(MasterRequest, Responder<AdminOutcome>),
    /// Requests this node's current shard map.
    ShardMap(Responder<Box<dyn EncodableShardMap>>),
    /// Asks for the cluster version that is in force, as far as this node knows.
    ClusterVersion(Responder<Option<ClusterVersion>>),
    /// Publishes the latest result of the metrics sampler.
    PublishMetricsSample {
        /// The latest health summary and host statistics from the metrics sampling thread.
        sampler_output: Arc<SamplerOutput>,
        /// The encoded health summary that is sent to other nodes.
        encoded_digest: Vec<u8>,
    },
    /// Requests the latest result of the metrics sampler.
    LatestSample(Responder<Arc<SamplerOutput>>),
    /// Requests the health summaries of all nodes, as cached on this node.
    ClusterHealth {
        /// Whether to start fetching the other nodes' health summaries if the cached ones are stale.
        refresh_stale: bool,
        /// Receives the health summaries.
        responder: Responder<ClusterHealth>,
    },
    /// Asks for a node's identity.
    NodeIdentity {
        /// The node to look up.
        node: NodeId,
        /// A new incarnation (data directory ID) to accept for the node before its identity is returned.
        new_incarnation: Option<Incarnation>,
        /// Receives the data directory IDs known for `node`, or `None` if it is not a peer of this node.
        responder: Responder<Option<NodeIdentityResult>>,
    },
}

/// A copy of the shard map. The admin thread encodes it, to keep that work off core 0.
pub trait EncodableShardMap: Send {
    /// The map in the format of `schema/map-file.md`.
    fn encode(&self) -> Vec<u8>;

    /// The map as JSON.
    fn to_json(&self) -> serde_json::Value;
}

/// The optional data to include in a core's status report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatusDetail {
    /// The status report includes only the standard statistics.
    None,
    /// Also include a hash of each replica's state machine.
    StateHashes,
    /// Bytes and command counts per slot. Reading resets the counts, so only the sampler may request this.
    SlotUsage,
}

/// The result of one run of the metrics sampler.
#[derive(Clone, Default)]
pub struct SamplerOutput {
    /// The node's health and recent history.
    pub health_digest: Arc<HealthDigest>,
    /// Process and machine statistics.
    pub host_stats: HostStats,
    /// The shard master's forecast of how spreading the slots would change throughput, sent in reply to a load report.
    pub load_forecast: Option<LoadForecast>,
    /// The shard master's last answer to this node's report of its state.
    pub shard_master_status: Option<Arc<PlanStatus>>,
}

impl SamplerOutput {
    /// Returns the nodes in the preferred zone for leaders; empty if no zone is preferred.
    pub fn leader_zone_nodes(&self) -> Vec<NodeId> {
        let Some(policy) = self.shard_master_status.as_ref().map(|it| &it.policy) else {
            return Vec::new();
        };
        policy.zones.iter().filter(|it| *it.1 == policy.leader_zone).map(|it| *it.0).collect()
    }
}

/// A node's identity and all group IDs, or an error if the disk is too full to record its new data directory ID.
pub type NodeIdentityResult = Result<(MemberIdentity, Vec<GroupId>), NoSpace>;

/// Another node's accepted and rejected data directory IDs (incarnations), as known to this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberIdentity {
    /// The other node's ID.
    pub node: NodeId,
    /// Whether the node is up, with the incarnation (data directory ID) that was accepted for it.
    pub up: bool,
    /// The incarnation (data directory ID) accepted for the node; `None` if it has never connected.
    pub incarnation: Option<Incarnation>,
    /// When the node's current data directory replaced the previous one, in Unix seconds; 0 if it is the first.
    pub generation: u64,
    /// The incarnations (data directory IDs) with which the node tries to connect and is rejected.
    pub refused: Vec<Incarnation>,
}

/// A type-erased response, so that all queries share one instantiation of the channel code.
type ErasedResponse = Box<dyn Any + Send>;

/// The sending half for one query's response.
pub struct Responder<T>(flume::Sender<ErasedResponse>, PhantomData<fn(T)>);

impl<T: Any + Send> Responder<T> {
    /// Sends the answer, without waiting.
    pub fn answer(self, answer: T) {
        // The send fails if the requester has stopped waiting.
        let _ = self.0.try_send(Box::new(answer));
    }
}

/// The receiving half for one query's response.
pub struct PendingResponse<T>(flume::Receiver<ErasedResponse>, PhantomData<fn() -> T>);

impl<T: Any> PendingResponse<T> {
    /// Blocks until the answer arrives.
    ///
    /// # Errors
    /// If `timeout` passes first, or core 0 has dropped the query.
    pub fn recv_timeout(&self, timeout: Duration) -> Result<T, RecvTimeoutError> {
        self.0.recv_timeout(timeout).map(downcast_response)
    }
}

/// Sends a query to core 0 immediately. The returned future yields `None` if no response arrives in time.
pub(super) fn query<T: Any, Q: FnOnce(Responder<T>) -> Query>(
    inbox: &QuerySender,
    make_query: Q,
) -> impl Future<Output = Option<T>> + use<T, Q> {
    let PendingResponse(receiver, _) = submit_query(inbox, make_query);
    async move { with_timeout(QUERY_TIMEOUT, receiver.recv_async()).await?.ok().map(downcast_response) }
}

/// Like [`query`], for a thread that may block.
pub(super) fn query_blocking<T: Any>(
    inbox: &QuerySender,
    make_query: impl FnOnce(Responder<T>) -> Query,
) -> Option<T> {
    submit_query(inbox, make_query).recv_timeout(BLOCKING_QUERY_TIMEOUT).ok()
}

/// Sends a query to core 0, and returns the receiver for its response.
pub fn submit_query<T>(
    inbox: &QuerySender,
    make_query: impl FnOnce(Responder<T>) -> Query,
) -> PendingResponse<T> {
    let (sender, receiver) = flume::bounded(1);
    inbox.send(make_query(Responder(sender, PhantomData)));
    PendingResponse(receiver, PhantomData)
}

fn downcast_response<T: Any>(answer: ErasedResponse) -> T {
    *answer.downcast().expect("`submit` gives both ends one type")
}
