//! The requests that callers send to the protocol, each with a completion callback.

use std::cell::OnceCell;
use std::ops::Range;
use std::rc::Rc;

use futures_channel::mpsc;
use sunstar_base::GroupId;

use super::export::ImportRequest;
use super::machine::Machine;
use super::output::OutputSender;
use super::roster::MembershipChange;
use crate::api::config::GroupConfig;
use crate::api::error::{Error, Reason};
use crate::api::events::Event;
use crate::api::members::Members;
use crate::api::metrics::Metrics;
use crate::api::status::Status;

/// A request's completion callback. It runs inside the event loop, so it may only store the result and wake a task.
pub(crate) type Callback<T> = Box<dyn FnOnce(Result<T, Error>)>;

/// The requests of one event-loop turn.
#[derive(Default)]
pub(crate) struct RequestBatch {
    pub requests: Vec<Request>,
    /// The requests' commands, copied into one buffer so that each caller's vector is freed at once and can be reused.
    pub command_bytes: Vec<u8>,
}

/// A caller's request to the host, or to one of the host's groups.
pub(crate) enum Request {
    ForGroup(GroupId, GroupRequest),
    Start(Box<StartServerRequest>, Callback<()>),
    DeleteGroup { group: GroupId, keeps_tombstone: bool, on_done: Callback<()> },
    ImportGroup(Box<ImportRequest>, Callback<()>),
    SalvageGroup(GroupId, Rc<dyn Machine>, Callback<()>),
    Stop(Callback<()>),
}

pub(crate) struct StartServerRequest {
    pub config: GroupConfig,
    pub machine: Rc<dyn Machine>,
    /// Set when the server stops, so that its callers do not reach a later server of the same group.
    pub stop_reason: Rc<OnceCell<Reason>>,
}

/// A caller's request to one group's server.
pub(crate) enum GroupRequest {
    /// A command in [`RequestBatch::command_bytes`], answered with its output.
    Submit(Range<usize>, OutputSender),
    /// A command that is answered as soon as its position in the execution order is final, without its output.
    Enqueue(Range<usize>, Callback<()>),
    ReadBarrier(Callback<()>),
    /// Waits like a read barrier, but without a timeout.
    AwaitReady(Callback<()>),
    /// A membership or leader change, optionally conditional on the expected current members.
    Reconfigure(Box<MembershipChange>, Option<Box<Members>>, Callback<()>),
    Export(ExportRequest),
    Metrics(Callback<Metrics>),
    Subscribe(mpsc::Sender<Event>),
    TakeSnapshot(Callback<()>),
    Status(Callback<Status>),
    Stop(Callback<()>),
    /// Waits until the server has stopped.
    AwaitStop(Callback<()>),
}

pub(crate) struct ExportRequest {
    /// Whether the export includes logged commands that are not applied yet.
    pub includes_unapplied: bool,
    pub chunk_sender: mpsc::Sender<Vec<u8>>,
    pub on_done: Callback<()>,
}

impl Request {
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::ForGroup(_, call) => call.fail(error),
            Self::Start(_, done)
            | Self::DeleteGroup { on_done: done, .. }
            | Self::ImportGroup(_, done)
            | Self::SalvageGroup(.., done) => {
                done(Err(error));
            }
            Self::Stop(done) => done(stop_reason_to_result(error.reason())),
        }
    }
}

impl GroupRequest {
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Submit(_, done) => done.send(Err(error)),
            Self::Metrics(done) => done(Err(error)),
            Self::Subscribe(_) => {}
            Self::Status(done) => done(Err(error)),
            Self::Stop(done) | Self::AwaitStop(done) => done(stop_reason_to_result(error.reason())),
            Self::Enqueue(_, done)
            | Self::ReadBarrier(done)
            | Self::AwaitReady(done)
            | Self::Reconfigure(.., done)
            | Self::Export(ExportRequest { on_done: done, .. })
            | Self::TakeSnapshot(done) => done(Err(error)),
        }
    }
}

/// Returns the result for a caller that waits for a stop: `Ok`, unless a failure caused the stop.
pub(crate) fn stop_reason_to_result(reason: &Reason) -> Result<(), Error> {
    match reason {
        Reason::Stopped => Ok(()),
        failure => Err(Error::Rejected(failure.clone())),
    }
}
