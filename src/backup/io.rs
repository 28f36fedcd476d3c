//! The I/O interface of a backup: a cluster, a clock and a file store.

use std::fmt::Display;

use sunstar_base::{GroupId, Index, Micros, NodeId, WallTime};
use sunstar_wire::backup::{BackupRequest, BackupStep};
use sunstar_wire::client::{Outcome, ReplyView, RequestBuilder};
use sunstar_wire::map::ClusterView;

use crate::files::SummarizedFile;

const PERMISSION_ERROR: &str = "the user lacks a right: a backup takes `+@admin +get %R~*`";

/// The most bytes requested from one node per round trip. A core serves no client while it encodes its share.
pub const FETCH_BYTES_MAX: usize = 512 << 10;

/// The work that [`BackupIo::summarize`] has begun.
pub trait PendingSummary {
    /// Whether [`Self::wait`] would return at once.
    fn is_ready(&self) -> bool;

    /// Returns the result.
    fn wait(self: Box<Self>) -> SummarizedFile;
}

impl PendingSummary for SummarizedFile {
    fn is_ready(&self) -> bool {
        true
    }

    fn wait(self: Box<Self>) -> Self {
        *self
    }
}

/// Does the I/O of a backup.
pub trait BackupIo {
    /// Returns the wall-clock time, which labels restore points and times retries. Consistency does not depend on it.
    fn now(&self) -> WallTime;

    /// Fetches the shard map from any node.
    ///
    /// # Errors
    /// If no node answers.
    fn map(&mut self) -> Result<ClusterView, BackupError>;

    /// Sends all requests, then waits for each one's response or error.
    fn exchange(&mut self, questions: &[(ReplicaId, Request)]) -> Vec<Result<Response, String>>;

    /// Returns the most bytes to request from all nodes together in one `exchange`.
    fn exchange_bytes_max(&self) -> usize {
        FETCH_BYTES_MAX
    }

    /// Returns the most bytes to request from one node in one `exchange`, up to [`FETCH_BYTES_MAX`].
    fn node_bytes_max(&self) -> usize {
        FETCH_BYTES_MAX
    }

    /// Resends `requests` several times a second, even during other requests, until `limit` has passed or this is
    /// called again. Responses are ignored. The backup uses this to keep writes paused. The default does nothing, so a
    /// slow command can outlast the pause and prevent a consistent backup.
    fn repeat(&mut self, requests: &[(ReplicaId, Request)], limit: Micros) {
        let _ = (requests, limit);
    }

    /// Returns whether the first restore point is to be the only one, so that replicas can free what they have sent.
    fn wants_single_cut(&self) -> bool {
        false
    }

    /// Returns the error to report if the cluster has an unfinished restore, or `None` to back it up anyway.
    fn refusal_amid_restore(&self) -> Option<BackupError> {
        None
    }

    /// Begins to check and hash a file, which is most of a backup's work besides compressing it. The default does so at once.
    ///
    /// # Errors
    /// [`BackupError::Fatal`] if it cannot begin.
    fn summarize(&mut self, bytes: Vec<u8>) -> Result<Box<dyn PendingSummary>, BackupError> {
        Ok(Box::new(SummarizedFile::new(bytes)))
    }

    /// Stores a new backup file, possibly asynchronously.
    ///
    /// # Errors
    /// [`BackupError::Fatal`] if it cannot.
    fn store(&mut self, number: u64, bytes: Vec<u8>) -> Result<(), BackupError>;

    /// Waits until all stored files are durable.
    ///
    /// # Errors
    /// [`BackupError::Fatal`] if one could not be stored.
    fn sync(&mut self) -> Result<(), BackupError> {
        Ok(())
    }

    /// Receives a progress report, and may block to throttle the copy.
    ///
    /// # Errors
    /// To abandon the copy.
    fn progress(&mut self, progress: Progress) -> Result<(), BackupError>;
}

/// Why no restore point was added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// A temporary failure. A retry may succeed, and keeps the data already copied.
    #[error("{0}")]
    Transient(String),
    /// A permanent failure, after which the [`Backup`](super::Backup) must not be used again.
    #[error("{0}")]
    Fatal(String),
}

/// A progress report of a running backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of slots that the backup has yet to bring up to date.
    pub slots_left: usize,
    /// The bytes of full slot copies received since the last report; 0 if a source replica forbids throttling.
    pub full_copy_bytes: usize,
    /// The largest share of `full_copy_bytes` that came from one node.
    pub busiest_node_bytes: usize,
}

/// Identifies one replica: a Raft group on a particular node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    /// The replica's Raft group.
    pub group: GroupId,
    /// The node that hosts the replica.
    pub node: NodeId,
}

impl ReplicaId {
    pub(crate) fn transient_error(self, cause: impl Display) -> BackupError {
        BackupError::Transient(format!("{} on {}: {cause}", self.group, self.node))
    }
}

/// A request that the backup client sends to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A linearizable read, sent only to learn the log index at which it is served.
    ReadIndex,
    /// A backup's ID, and the backup operation that the replica must perform.
    Backup(u64, BackupStep),
}

impl Request {
    /// Appends the request's frame to `out`.
    pub fn encode(&self, request_id: u64, group: GroupId, out: &mut Vec<u8>) {
        match self.clone() {
            Self::Backup(backup_id, step) => {
                BackupRequest { request_id, group, backup_id, step }.encode(out);
            }
            Self::ReadIndex => {
                // Read any key: only the log index is needed, and even a `WrongSlot` response carries it.
                let mut builder = RequestBuilder::new();
                builder.push_get(b"sunstar:backup");
                builder.encode_read(request_id, group, out);
            }
        }
    }
}

/// A replica's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The log index at which the replica served a read.
    pub index: Index,
    /// The encoded result of a `BackupStep`.
    pub step_result: Vec<u8>,
    /// Whether the backup must copy at full speed, because the snapshots kept for it use too much of the node's memory.
    pub needs_full_speed_copy: bool,
}

impl Response {
    /// Converts a reply frame.
    ///
    /// # Errors
    /// The reason, if the replica rejected the request.
    pub fn from_reply(reply: &ReplyView<'_>) -> Result<Self, String> {
        match (reply.head.outcome, reply.answers().next()) {
            (Outcome::Ok, Some((answer, value))) => Ok(Self {
                index: answer.index,
                step_result: value.to_vec(),
                needs_full_speed_copy: answer.number == 1,
            }),
            _ if !reply.detail.is_empty() => Err(reply.detail.to_owned()),
            (Outcome::NotLeader, _) => Err("the group has no leader".to_owned()),
            (Outcome::Denied, _) => Err(PERMISSION_ERROR.to_owned()),
            (outcome, _) => Err(format!("refused as {outcome:?}")),
        }
    }
}

/// Sends each replica its request, and returns the responses in the same order.
pub(crate) fn request_replicas(
    host: &mut dyn BackupIo,
    replicas: &[ReplicaId],
    make_request: impl Fn(ReplicaId) -> Request,
) -> Vec<Result<Response, BackupError>> {
    let requests: Vec<_> =
        replicas.iter().map(|&replica| (replica, make_request(replica))).collect();
    let responses = host.exchange(&requests);
    assert_eq!(responses.len(), replicas.len(), "one response for each question");
    let check = |(response, replica): (Result<_, String>, &ReplicaId)| match response {
        Err(cause) if cause == PERMISSION_ERROR => Err(BackupError::Fatal(cause)),
        response => response.map_err(|cause| replica.transient_error(cause)),
    };
    responses.into_iter().zip(replicas).map(check).collect()
}
