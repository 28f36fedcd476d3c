//! What a backup needs of its surroundings: a cluster, a clock and a store.

use std::fmt::Display;

use sunstar_base::{GroupId, Index, Micros, NodeId, WallTime};
use sunstar_wire::backup::{BackupRequest, BackupStep};
use sunstar_wire::client::{Outcome, ReplyView, RequestBuilder};
use sunstar_wire::map::ClusterView;

const DENIED: &str = "the user lacks a right: a backup takes `+@admin +get %R~*`";

/// The most bytes that one exchange asks of a node. A core serves no client while it encodes its share.
pub const NODE_BYTES: usize = 512 << 10;

/// Does the I/O of a backup.
pub trait Host {
    /// The date. It labels cuts and times retries; consistency does not depend on it.
    fn now(&self) -> WallTime;

    /// The shard map as any node has it.
    ///
    /// # Errors
    /// If no node answers.
    fn map(&mut self) -> Result<ClusterView, BackupError>;

    /// Sends all questions, then waits for the response to each, or the reason that there is none.
    fn exchange(&mut self, questions: &[(Replica, Question)]) -> Vec<Result<Response, String>>;

    /// The most bytes that one exchange of a copy is to ask of all nodes together.
    fn exchange_bytes_max(&self) -> usize {
        NODE_BYTES
    }

    /// Sends `questions` several times a second, also during exchanges, until `limit` has passed or this is called
    /// again. Nobody waits for their responses. A host that does not do this gets no cut amid slow commands.
    fn repeat(&mut self, questions: &[(Replica, Question)], limit: Micros) {
        let _ = (questions, limit);
    }

    /// The error that prevents a cut of a cluster in which a restore is unfinished; `None` to take it as it is.
    fn refusal_amid_restore(&self) -> Option<BackupError> {
        None
    }

    /// Stores a new part, or begins to.
    ///
    /// # Errors
    /// [`BackupError::Fatal`] if it cannot.
    fn store(&mut self, number: u64, bytes: Vec<u8>) -> Result<(), BackupError>;

    /// Waits until all parts are durable.
    ///
    /// # Errors
    /// [`BackupError::Fatal`] if one could not be stored.
    fn sync(&mut self) -> Result<(), BackupError> {
        Ok(())
    }

    /// Hears how a copy goes, and may delay it.
    ///
    /// # Errors
    /// To abandon the copy.
    fn progress(&mut self, progress: Progress) -> Result<(), BackupError>;
}

/// Why no cut was added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// Another attempt may succeed, and keeps what was copied.
    #[error("{0}")]
    Transient(String),
    /// The [`Backup`](super::Backup) must not be used again.
    #[error("{0}")]
    Fatal(String),
}

/// How a copy goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Slots that are not up to date yet.
    pub slots_left: usize,
    /// Bytes received since the last report for slots that are copied whole, by sources that can wait.
    pub whole_bytes: usize,
    /// The most of those bytes that came from one node.
    pub node_bytes: usize,
}

/// A group on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The group.
    pub group: GroupId,
    /// The node.
    pub node: NodeId,
}

impl Replica {
    pub(crate) fn failed(self, cause: impl Display) -> BackupError {
        BackupError::Transient(format!("{} on {}: {cause}", self.group, self.node))
    }
}

/// A request to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// An ordinary linearizable read, for the index that it is answered at.
    Read,
    /// A step of the backup with this ID.
    Step(u64, BackupStep),
}

impl Question {
    /// Appends its frame to `out`.
    pub fn encode(&self, request: u64, group: GroupId, out: &mut Vec<u8>) {
        match self.clone() {
            Self::Step(backup, step) => BackupRequest { request, group, backup, step }.encode(out),
            Self::Read => {
                // Any key will do: `WrongSlot` comes with the index too.
                let mut builder = RequestBuilder::new();
                builder.push_get(b"sunstar:backup");
                builder.encode_read(request, group, out);
            }
        }
    }
}

/// A replica's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The index that a read was answered at.
    pub index: Index,
    /// The result of a step.
    pub value: Vec<u8>,
    /// The images take so much of the node's memory that the copy must not be paced.
    pub is_hurried: bool,
}

impl Response {
    /// Reads a reply.
    ///
    /// # Errors
    /// The reason, if it is a refusal.
    pub fn of(reply: &ReplyView<'_>) -> Result<Self, String> {
        match (reply.head.outcome, reply.answers().next()) {
            (Outcome::Ok, Some((answer, value))) => Ok(Self {
                index: answer.index,
                value: value.to_vec(),
                is_hurried: answer.number == 1,
            }),
            _ if !reply.detail.is_empty() => Err(reply.detail.to_owned()),
            (Outcome::NotLeader, _) => Err("the group has no leader".to_owned()),
            (Outcome::Denied, _) => Err(DENIED.to_owned()),
            (outcome, _) => Err(format!("refused as {outcome:?}")),
        }
    }
}

/// Asks each replica its question. The responses are in the same order.
pub(crate) fn ask(
    host: &mut dyn Host,
    replicas: &[Replica],
    question: impl Fn(Replica) -> Question,
) -> Vec<Result<Response, BackupError>> {
    let questions: Vec<_> = replicas.iter().map(|&replica| (replica, question(replica))).collect();
    let responses = host.exchange(&questions);
    assert_eq!(responses.len(), replicas.len(), "one response for each question");
    let named = responses.into_iter().zip(replicas);
    named
        .map(|(response, replica)| {
            response.map_err(|cause| {
                if cause == DENIED { BackupError::Fatal(cause) } else { replica.failed(cause) }
            })
        })
        .collect()
}
