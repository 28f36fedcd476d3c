//! What the gateways of a node's cores tell each other.

use std::collections::VecDeque;

use sunstar_acl::{Edit, EditAnswer, LogEntry};
use sunstar_base::{Change, ConnectionId, Time};
use sunstar_wire::pubsub::Answer;

use crate::connection::{Ending, Filter, Stale, TrackingOptions};
use crate::node::Assignment;
use crate::stats::{Latencies, Report, SlowCommand};

/// A `CLIENT PAUSE`: until when commands are held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) until: Time,
    /// Only commands that may write are held back.
    pub(crate) writes_only: bool,
}

impl Pause {
    /// Whether a command has to wait; `writes`: it may change something.
    pub(crate) fn holds(self, writes: bool, now: Time) -> bool {
        now < self.until && (!self.writes_only || writes)
    }

    /// Combines two pauses into one, with the later end and the stricter mode.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            until: self.until.max(other.until),
            writes_only: self.writes_only && other.writes_only,
        }
    }
}

/// A message from one core's gateway to another's.
#[derive(Debug)]
pub struct Message(pub(crate) Content);

#[derive(Debug)]
pub(crate) enum Content {
    /// A question, which is answered with a `Part` under the same ticket.
    Question { ticket: u64, question: Question },
    /// The sender's answer to the question of this ticket.
    Part { ticket: u64, part: Part },
    /// Whether the sending core has `MONITOR` clients from now on.
    Listens(bool),
    /// Lines for the receiving core's `MONITOR` clients.
    Heard(Vec<u8>),
    /// Whether the sending core has tracking clients from now on.
    Tracks(bool),
    /// Changed keys, for the receiving core's tracking clients.
    Changed(Vec<Change>),
    /// A barrier's number, to be echoed behind all changes that the receiving core has sent so far.
    Barrier(u64),
    /// The echo of a `Barrier`.
    BarrierPassed(u64),
    /// Invalidations of the sender's connection `source`, for the client `target`.
    Redirected { source: ConnectionId, target: u64, owed: Vec<Stale> },
    /// The client `target`, to which the connection `source` redirects its invalidations, no longer exists.
    TargetGone { source: ConnectionId, target: u64 },
}

/// A question or an order for every core of the node.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    /// List the clients that pass this filter.
    Clients(Filter),
    /// Close the clients that pass this filter.
    Kill(Filter),
    /// End the wait of the client with this ID.
    Unblock(u64, Ending),
    /// Begin a `CLIENT PAUSE`, or end it with `None`.
    Pause(Option<Pause>),
    /// Take these values of `CONFIG SET`.
    Change(Vec<Assignment>),
    /// Report the core's figures for `INFO`.
    Report,
    /// Reset the statistics.
    ForgetStatistics,
    /// List the slow log.
    SlowCommands,
    /// Empty the slow log.
    ForgetSlowCommands,
    /// List the samples of the latency monitor.
    Latencies,
    /// Forget the latency samples of these events, or of all if none is named.
    ForgetLatencies(Vec<String>),
    /// Send changes to the core with this number from now on, and look for the target of any `REDIRECT`.
    Track(u16, Option<TrackingOptions>),
    /// List the entries of `ACL LOG`.
    Refusals,
    /// Empty `ACL LOG`.
    ForgetRefusals,
    /// Empty the cache of scripts.
    ForgetScripts,
    /// Apply this author's edit. It goes to the node's editor of users instead of the cores.
    EditUsers(Box<(String, Edit)>),
    /// Give free memory back to the system.
    Purge,
    /// Send this client an RDB file. The order goes to the driver instead of the cores.
    Export(ConnectionId),
}

/// One core's answer.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// The core has carried the order out.
    Done,
    /// Whether the core has the target of a `REDIRECT`.
    Found(bool),
    /// The clients that the core has listed, closed or unblocked, in the form in which brokers merge them.
    Clients(Answer),
    Report(Box<Report>),
    SlowCommands(VecDeque<SlowCommand>),
    Latencies(Latencies),
    Refusals(Vec<LogEntry>),
    /// The merged answer of all gateways of the cluster. It follows the parts of the cores.
    Cluster(Answer),
    /// The answer to `Question::EditUsers`, and the only part of that inquiry.
    Edited(EditAnswer),
    /// The answer to `Question::Export`, and its only part. With an error, nothing of the file was sent.
    Exported(Result<(), String>),
}

/// Adds up the reports of all cores.
pub(crate) fn sum_of(parts: Vec<Part>) -> Report {
    let reports = parts.into_iter().filter_map(|part| match part {
        Part::Report(report) => Some(*report),
        _ => None,
    });
    reports.reduce(Report::plus).expect("every core reports")
}
