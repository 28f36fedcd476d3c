//! On core 0: administrators' questions that wait for their answers.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use sunstar_admin::{Asker, Inbox, Observation, Query, Server};
use sunstar_base::CoreId;
use sunstar_base::collections::VecMap;
use sunstar_metrics::{CoreReport, NodeReport};
use sunstar_placement::ShardMap;
use sunstar_reactor::AdminOutcome;

use super::shared::Node;
use crate::config::IoBackend;
use crate::sampler::{Sampler, with_usage};
use crate::system::Mailbox;

/// Questions of one kind that are kept, at most. The oldest goes first: a group's leader may never answer.
const PENDING_MAX: usize = 256;

pub(super) struct Questions {
    pub(super) server: Server,
    queries: Receiver<Query>,
    /// The questions that were put to groups and to the shard master.
    pub(super) operations: Tickets<Asker<AdminOutcome>>,
    /// The questions that were put to all cores, with the answers so far.
    pub(super) reports: Tickets<(Asker<NodeReport>, Vec<CoreReport>)>,
    /// The sampler's latest result.
    pub(super) observation: Arc<Observation>,
    /// A copy of the shard map for other threads, made once per epoch.
    map: Arc<ShardMap>,
    _sampler: Sampler,
}

pub(super) struct Tickets<T> {
    pub(super) pending: VecMap<u64, T>,
    last: u64,
}

impl Questions {
    pub(super) fn start(node: &Node) -> io::Result<Self> {
        let (mailbox, queries) = Mailbox::new(node.bell(CoreId(0)));
        let inbox = Inbox::new(move |query| mailbox.post(query));
        let allows_io_uring = node.config.io_backend != IoBackend::Epoll;
        Ok(Self {
            _sampler: Sampler::start(
                &node.config,
                node.clock,
                node.starting.progress.clone(),
                inbox.clone(),
            )?,
            server: Server::start(node.config.cluster, inbox, with_usage, allows_io_uring)?,
            queries,
            operations: Tickets::new(),
            reports: Tickets::new(),
            observation: Arc::default(),
            map: Arc::new(node.config.shard_map.clone()),
        })
    }

    pub(super) fn share(&mut self, map: &ShardMap) -> Arc<ShardMap> {
        if self.map.epoch != map.epoch {
            self.map = Arc::new(map.clone());
        }
        self.map.clone()
    }

    pub(super) fn poll(&self) -> Option<Query> {
        self.queries.try_recv().ok()
    }
}

impl<T> Tickets<T> {
    const fn new() -> Self {
        Self { pending: VecMap::new(), last: 0 }
    }

    pub(super) fn issue(&mut self, question: T) -> u64 {
        self.last += 1;
        self.pending.insert(self.last, question);
        if self.pending.len() > PENDING_MAX {
            self.pending.pop_first();
        }
        self.last
    }
}
