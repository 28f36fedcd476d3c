//! Messages between the gateways of a node's cores.

use std::collections::VecDeque;

use sunstar_acl::{Edit, EditAnswer, LogEntry};
use sunstar_base::{Change, ConnectionId, Time};
use sunstar_wire::pubsub::PubSubReply;

use crate::connection::{CancelReason, ClientFilter, StaleKeys, TrackingOptions};
use crate::node::ParameterChange;
use crate::stats::{Latencies, SlowCommand, StatsReport};

/// A `CLIENT PAUSE`: until when commands are held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) until: Time,
    pub(crate) writes_only: bool,
}

impl Pause {
    /// Whether a command has to wait; `writes`: it may change something.
    pub(crate) fn delays_command(self, writes: bool, now: Time) -> bool {
        now < self.until && (!self.writes_only || writes)
    }

    /// Combines two pauses into one, with the later end and the stricter mode.
    pub(super) fn merge(self, other: Self) -> Self {
        let until = self.until.max(other.until);
        Self { until, writes_only: self.writes_only && other.writes_only }
    }
}

/// A message from one core's gateway to another's.
#[derive(Debug)]
pub struct Message(pub(crate) MessageBody);

#[derive(Debug)]
pub(crate) enum MessageBody {
    /// A request, which is answered by a `Response` with the same ticket.
    Request { request_id: u64, request: CoreQuery },
    /// The sending core's response to the request with this ticket.
    Response { request_id: u64, response: CoreReply },
    /// Whether the sending core has `MONITOR` clients from now on.
    HasMonitorClients(bool),
    /// Lines for the receiving core's `MONITOR` clients.
    MonitorLines(Vec<u8>),
    /// Whether the sending core has tracking clients from now on.
    HasTrackingClients(bool),
    /// Changed keys, for the receiving core's tracking clients.
    ChangedKeys(Vec<Change>),
    /// A numbered marker that the receiving core echoes, which proves that its earlier key changes have all arrived.
    InvalidationBarrier(u64),
    /// Acknowledges the `InvalidationBarrier` with this number.
    InvalidationBarrierAck(u64),
    /// Invalidations of the sender's connection `source`, for the client `target`.
    Invalidations { source: ConnectionId, target: u64, stale_keys: Vec<StaleKeys> },
    /// The client `target`, to which the connection `source` redirects its invalidations, no longer exists.
    TrackingRedirectBroken { source: ConnectionId, target: u64 },
    /// How the subscriptions of the sending core have changed.
    SubscriptionChanges(Vec<SubscriptionChange>),
}

/// A change in the number of subscribers of a channel, which is given by its hash, or of a pattern.
#[derive(Clone, Debug)]
pub(crate) enum SubscriptionChange {
    Channel(u64, i32),
    Pattern(Vec<u8>, i32),
}

/// A request that is sent to every core of the node.
#[derive(Clone, Debug)]
pub(crate) enum CoreQuery {
    ListClients(ClientFilter),
    Kill(ClientFilter),
    /// End the wait of the client with this ID.
    Unblock(u64, CancelReason),
    /// Begin a `CLIENT PAUSE`, or end it with `None`.
    PauseClients(Option<Pause>),
    SetConfig(Vec<ParameterChange>),
    Stats,
    ResetStatistics,
    SlowCommands,
    ResetSlowLog,
    Latencies,
    /// Forget the latency samples of these events, or of all if none is named.
    ResetLatencies(Vec<String>),
    /// Start reporting key changes to the core with this number, and look for the target client of any `REDIRECT`.
    EnableTracking(u16, Option<TrackingOptions>),
    AclLog,
    ResetAclLog,
    FlushScripts,
    /// Apply this author's edit. It goes to the node's editor of users instead of the cores.
    EditUsers(Box<(String, Edit)>),
    PurgeMemory,
    /// Send this client an RDB file. This request goes to the driver instead of the cores.
    ExportRdb(ConnectionId),
}

#[derive(Clone, Debug)]
pub(crate) enum CoreReply {
    Done,
    /// Whether the client named in `CLIENT TRACKING … REDIRECT` is connected to the replying core.
    HasRedirectTarget(bool),
    /// The core's result for `CLIENT LIST`, `KILL` or `UNBLOCK`. It is a `PubSubReply` so that brokers can merge it.
    MatchedClients(PubSubReply),
    StatsReport(Box<StatsReport>),
    SlowCommands(VecDeque<SlowCommand>),
    Latencies(Latencies),
    AclLog(Vec<LogEntry>),
    /// The merged response of all gateways of the cluster. It follows the responses of the local cores.
    ClusterWide(PubSubReply),
    /// The only response to `CoreQuery::EditUsers`.
    UsersEdited(EditAnswer),
    /// The only response to `CoreQuery::ExportRdb`. With an error, nothing of the file was sent.
    RdbExported(Result<(), String>),
}

pub(crate) fn sum_reports(parts: Vec<CoreReply>) -> StatsReport {
    let reports = parts.into_iter().filter_map(|part| match part {
        CoreReply::StatsReport(report) => Some(*report),
        _ => None,
    });
    reports.reduce(StatsReport::merged_with).expect("every core reports")
}
