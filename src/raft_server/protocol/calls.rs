//! What callers ask of the protocol, each with the callback that takes its answer.

use std::cell::OnceCell;
use std::ops::Range;
use std::rc::Rc;

use futures_channel::mpsc;
use sunstar_base::GroupId;

use super::export::Import;
use super::machine::Machine;
use super::output::OutputDone;
use super::roster::Change;
use crate::api::config::GroupConfig;
use crate::api::error::{Error, Reason};
use crate::api::events::Event;
use crate::api::members::Members;
use crate::api::metrics::Metrics;
use crate::api::status::Status;

/// Takes a call's answer. It runs within a turn, so it may only store the answer and wake somebody.
pub(crate) type Done<T> = Box<dyn FnOnce(Result<T, Error>)>;

/// The calls of one turn.
#[derive(Default)]
pub(crate) struct Requests {
    pub list: Vec<Request>,
    /// Their commands, one after the other. A caller's vector is freed at once, so its next command reuses that memory.
    pub commands: Vec<u8>,
}

/// A call to a host.
pub(crate) enum Request {
    Call(GroupId, Call),
    Start(Box<Start>, Done<()>),
    Delete { group: GroupId, keeps_tombstone: bool, done: Done<()> },
    Import(Box<Import>, Done<()>),
    Salvage(GroupId, Rc<dyn Machine>, Done<()>),
    Stop(Done<()>),
}

/// A server that is to start.
pub(crate) struct Start {
    pub config: GroupConfig,
    pub machine: Rc<dyn Machine>,
    /// Set when the server has ended. Its callers then know that the group's ID no longer means this server.
    pub ended: Rc<OnceCell<Reason>>,
}

/// A call to one server.
pub(crate) enum Call {
    /// A command in [`Requests::commands`], answered with its output.
    Submit(Range<usize>, OutputDone),
    /// A command, answered once its place in the order is certain.
    Enqueue(Range<usize>, Done<()>),
    Barrier(Done<()>),
    /// A barrier without a timeout.
    Ready(Done<()>),
    /// A change, and the members that it expects, if any.
    Change(Box<Change>, Option<Box<Members>>, Done<()>),
    Export(Export),
    Metrics(Done<Metrics>),
    Subscribe(mpsc::Sender<Event>),
    Snapshot(Done<()>),
    Status(Done<Status>),
    Stop(Done<()>),
    /// Answered when the server has ended.
    Watch(Done<()>),
}

/// A call for the parts of an export.
pub(crate) struct Export {
    /// Whether it takes the logged commands that are not applied.
    pub has_log: bool,
    pub parts: mpsc::Sender<Vec<u8>>,
    pub done: Done<()>,
}

impl Request {
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Call(_, call) => call.fail(error),
            Self::Start(_, done)
            | Self::Delete { done, .. }
            | Self::Import(_, done)
            | Self::Salvage(.., done) => {
                done(Err(error));
            }
            Self::Stop(done) => done(ending(error.reason())),
        }
    }
}

impl Call {
    pub(crate) fn fail(self, error: Error) {
        match self {
            Self::Submit(_, done) => done.give(Err(error)),
            Self::Metrics(done) => done(Err(error)),
            Self::Subscribe(_) => {}
            Self::Status(done) => done(Err(error)),
            Self::Stop(done) | Self::Watch(done) => done(ending(error.reason())),
            Self::Enqueue(_, done)
            | Self::Barrier(done)
            | Self::Ready(done)
            | Self::Change(.., done)
            | Self::Export(Export { done, .. })
            | Self::Snapshot(done) => done(Err(error)),
        }
    }
}

/// The answer for a caller that waits for an end: success, unless a failure caused it.
pub(crate) fn ending(reason: &Reason) -> Result<(), Error> {
    match reason {
        Reason::Stopped => Ok(()),
        failure => Err(Error::Rejected(failure.clone())),
    }
}
