//! What the gateways of a node's cores tell each other.

use sunstar_acl::{Edit, EditAnswer, LogEntry};
use sunstar_base::{Change, ConnectionId, Time};
use sunstar_wire::pubsub::Answer;

use crate::connection::{Ending, Filter, Stale, TrackingOptions};
use crate::node::Assignment;
use crate::stats::{Latencies, Report, SlowCommand};

/// Until when commands are held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) until: Time,
    /// Those only that may change something.
    pub(crate) writes_only: bool,
}

impl Pause {
    /// Whether a command has to wait; `writes`: it may change something.
    pub(crate) fn holds(self, writes: bool, now: Time) -> bool {
        now < self.until && (!self.writes_only || writes)
    }

    /// Both at once: the later end, and the stricter way.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            until: self.until.max(other.until),
            writes_only: self.writes_only && other.writes_only,
        }
    }
}

/// From one core's gateway to another's.
#[derive(Debug)]
pub struct Message(pub(crate) Content);

#[derive(Debug)]
pub(crate) enum Content {
    /// To be answered with a part under the same ticket.
    Question { ticket: u64, question: Question },
    /// The answer.
    Part { ticket: u64, part: Part },
    /// The core has listeners from now on, or none any more (`MONITOR`).
    Listens(bool),
    /// Lines for them.
    Heard(Vec<u8>),
    /// The core has clients that keep copies, or none any more.
    Tracks(bool),
    /// What changed, for them.
    Changed(Vec<Change>),
    /// To be echoed behind all changes that were sent so far.
    Barrier(u64),
    /// The echo.
    BarrierPassed(u64),
    /// Invalidations of the sender's connection `source`, for the client `target`.
    Redirected { source: ConnectionId, target: u64, owed: Vec<Stale> },
    /// That client no longer exists.
    TargetGone { source: ConnectionId, target: u64 },
}

/// What every core is asked.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    /// Which clients there are.
    Clients(Filter),
    /// To close these clients.
    Kill(Filter),
    /// To end the wait of the client with this ID.
    Unblock(u64, Ending),
    /// To hold commands back, or no longer.
    Pause(Option<Pause>),
    /// To take new settings.
    Change(Vec<Assignment>),
    /// What it has done and holds.
    Report,
    /// To count from zero.
    ForgetStatistics,
    /// Which commands were slow.
    SlowCommands,
    /// To forget them.
    ForgetSlowCommands,
    /// When which latencies were seen.
    Latencies,
    /// To forget those of these events, or all.
    ForgetLatencies(Vec<String>),
    /// To tell this core what changes, and to look for the target of a client that redirects.
    Track(u16, Option<TrackingOptions>),
    /// What it has refused.
    Refusals,
    /// To forget that.
    ForgetRefusals,
    /// To empty its cache of scripts.
    ForgetScripts,
    /// Asked of the node's editor of users instead of the cores, by this author.
    EditUsers(Box<(String, Edit)>),
    /// To give free memory back to the system.
    Purge,
    /// Asked of the driver instead of the cores: to send this client an RDB file.
    Export(ConnectionId),
}

/// One core's answer.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// It is done.
    Done,
    /// To so many.
    Count(usize),
    /// A line for each client, with its number.
    Clients(Vec<(u64, String)>),
    Report(Box<Report>),
    SlowCommands(Vec<SlowCommand>),
    Latencies(Latencies),
    Refusals(Vec<LogEntry>),
    /// No core's: the answer of the whole cluster, behind the other parts.
    Surveyed(Answer),
    /// The only part of its inquiry.
    Edited(EditAnswer),
    /// Likewise. With an error, nothing of the file was sent.
    Exported(Result<(), String>),
}

/// What all cores have done and hold.
pub(crate) fn sum_of(parts: Vec<Part>) -> Report {
    let reports = parts.into_iter().filter_map(|part| match part {
        Part::Report(report) => Some(*report),
        _ => None,
    });
    let sum = reports.reduce(|mut sum, report| {
        sum.statistics.add(&report.statistics);
        sum.clients += report.clients;
        sum.postponed += report.postponed;
        sum.client_bytes += report.client_bytes;
        sum.figures.add(&report.figures);
        sum.peak_bytes = sum.peak_bytes.max(report.peak_bytes);
        let (query, replies) = report.longest;
        sum.longest = (sum.longest.0.max(query), sum.longest.1.max(replies));
        sum.watched = (sum.watched.0 + report.watched.0, sum.watched.1 + report.watched.1);
        sum.denied = std::array::from_fn(|at| sum.denied[at] + report.denied[at]);
        sum.blocking.add(report.blocking);
        sum.pubsub.add(report.pubsub);
        sum.copies.add(report.copies);
        sum
    });
    sum.expect("every core reports")
}
