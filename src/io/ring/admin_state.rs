//! Pending admin queries, tracked on core 0.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use sunstar_admin::{Query, QuerySender, Responder, SamplerOutput, Server};
use sunstar_base::CoreId;
use sunstar_base::collections::VecMap;
use sunstar_metrics::{CoreReport, NodeReport};
use sunstar_placement::ShardMap;
use sunstar_reactor::AdminOutcome;

use super::shared::StateSharedByCores;
use crate::config::IoBackend;
use crate::sampler::{MetricsSamplerHandle, with_process_usage};
use crate::system::{WakingSender, threads};

/// The maximum number of pending queries per kind. The oldest is evicted, since a group's leader may never respond.
const PENDING_QUERIES_MAX: usize = 256;

pub(super) struct AdminState {
    pub(super) server: Server,
    query_receiver: Receiver<Query>,
    /// Pending queries to groups and to the shard master.
    pub(super) pending_operations: PendingQueries<Responder<AdminOutcome>>,
    /// Pending status queries to all cores, with the reports received so far.
    pub(super) pending_reports: PendingQueries<(Responder<NodeReport>, Vec<CoreReport>)>,
    pub(super) last_sample: Arc<SamplerOutput>,
    /// The first reason why the node was not ready when its cores last reported. That may be after the last sample.
    pub(super) unready_reason: Option<String>,
    /// A copy of the shard map for other threads, renewed only when the map changes.
    pub(super) shard_map: Arc<ShardMap>,
    _sampler: MetricsSamplerHandle,
}

pub(super) struct PendingQueries<T> {
    pub(super) pending: VecMap<u64, T>,
    last_request_id: u64,
}

impl AdminState {
    pub(super) fn start(node: &StateSharedByCores) -> io::Result<Self> {
        let (mailbox, query_receiver) = WakingSender::new(node.notifier(CoreId(0)));
        let inbox = QuerySender::new(move |query| mailbox.post(query));
        let allows_io_uring = node.config.io_backend != IoBackend::Epoll;
        let progress = node.startup_reporter.progress.clone();
        let sampler =
            MetricsSamplerHandle::start(&node.config, node.clock, progress, inbox.clone())?;
        let cluster = node.config.cluster;
        let start_server =
            move || Server::start(cluster, inbox, with_process_usage, allows_io_uring);
        Ok(Self {
            _sampler: sampler,
            server: threads::start_in_background(start_server)?,
            query_receiver,
            pending_operations: PendingQueries::new(),
            pending_reports: PendingQueries::new(),
            last_sample: Arc::default(),
            unready_reason: None,
            shard_map: Arc::new(node.config.shard_map.clone()),
        })
    }

    pub(super) fn poll(&self) -> Option<Query> {
        self.query_receiver.try_recv().ok()
    }
}

impl<T> PendingQueries<T> {
    const fn new() -> Self {
        Self { pending: VecMap::new(), last_request_id: 0 }
    }

    pub(super) fn register(&mut self, query: T) -> u64 {
        self.last_request_id += 1;
        self.pending.insert(self.last_request_id, query);
        if self.pending.len() > PENDING_QUERIES_MAX {
            self.pending.pop_first();
        }
        self.last_request_id
    }
}
