//! Counts and times the commands of native clients, from a frame's arrival to its reply.
//!
//! This runs in the turn. A frame's commands share one duration, and runs of equal commands are counted at once.

use std::collections::BTreeMap;

use sunstar_base::histogram::Histogram;
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_wire::client::{
    OperationKind, Outcome, ReplyView, Status, operation_kinds, parse_reply, route,
};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};

/// Frames that one core times at once, at most. Further ones are not counted.
const PENDING_MAX: usize = 1 << 18;

/// One core's native requests.
#[derive(Debug, Default)]
pub struct Requests {
    /// By connection and the client's number for the request.
    pending: BTreeMap<(ConnectionId, u64), (Time, Content)>,
    counts: NativeCounts,
}

#[derive(Debug)]
enum Content {
    /// The wire's number for the kind of each.
    Operations(Vec<u8>),
    Session(Command),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Command {
    Operation(u8),
    OpenSession,
    CloseSession,
}

/// What became of a command, by the wire's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    OfFrame(u8),
    Own(u8),
}

/// The answered commands of one core's native clients.
#[derive(Clone, Debug, Default)]
pub struct NativeCounts {
    fates: BTreeMap<(Command, Fate), u64>,
    /// Of commands whose frames were accepted.
    durations: BTreeMap<Command, Histogram>,
}

impl Requests {
    /// A client has sent `frame`.
    pub fn received(&mut self, now: Time, connection: ConnectionId, frame: &Frame<'_>) {
        let content = match frame.kind {
            FrameKind::OpenSession => Ok(Content::Session(Command::OpenSession)),
            FrameKind::CloseSession => Ok(Content::Session(Command::CloseSession)),
            _ => operation_kinds(frame).map(Content::Operations),
        };
        if let (Ok(content), Ok((request, _))) = (content, route(frame))
            && self.pending.len() < PENDING_MAX
        {
            self.pending.insert((connection, request), (now, content));
        }
    }

    /// A client is sent these whole frames. Returns how many are only notices that a group is busy, and answer nothing.
    pub fn answered(&mut self, now: Time, connection: ConnectionId, frames: &[u8]) -> usize {
        let mut notices = 0;
        for reply in trusted_frames(frames).filter_map(|frame| parse_reply(&frame).ok()) {
            if let Some((since, content)) = self.pending.remove(&(connection, reply.head.request)) {
                self.counts.add(&content, &reply, now.since(since));
            } else if (reply.head.request, reply.head.outcome) == (0, Outcome::Overloaded) {
                notices += 1;
            }
        }
        notices
    }

    /// A client is gone, and gets no more replies.
    pub fn closed(&mut self, connection: ConnectionId) {
        self.pending.extract_if((connection, 0)..=(connection, u64::MAX), |_, _| true).count();
    }

    /// What was answered so far.
    pub const fn counts(&self) -> &NativeCounts {
        &self.counts
    }
}

impl NativeCounts {
    /// Command, outcome and count.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (String, String, u64)> {
        self.fates.iter().map(|(&(command, fate), &count)| (command.name(), fate.name(), count))
    }

    pub(crate) fn durations(&self) -> impl Iterator<Item = (String, &Histogram)> {
        self.durations.iter().map(|(command, durations)| (command.name(), durations))
    }

    fn add(&mut self, content: &Content, reply: &ReplyView<'_>, took: Micros) {
        let outcome = reply.head.outcome;
        let kinds = match content {
            Content::Session(command) => return self.add_run(*command, outcome, 1, took),
            Content::Operations(kinds) => kinds,
        };
        if outcome != Outcome::Ok {
            for run in kinds.chunk_by(u8::eq) {
                self.add_run(Command::Operation(run[0]), outcome, run.len() as u64, took);
            }
            return;
        }
        let statuses = reply.answers().map(|(answer, _)| answer.status.number());
        let mut pairs = kinds.iter().copied().zip(statuses);
        let Some(mut run) = pairs.next() else { return };
        let mut count = 1;
        for pair in pairs {
            if pair != run {
                self.add_answers(run, count, took);
                (run, count) = (pair, 0);
            }
            count += 1;
        }
        self.add_answers(run, count, took);
    }

    /// Commands that share the outcome of their frame.
    fn add_run(&mut self, command: Command, outcome: Outcome, count: u64, took: Micros) {
        *self.fates.entry((command, Fate::OfFrame(outcome.number()))).or_default() += count;
        if outcome == Outcome::Ok {
            self.durations.entry(command).or_default().record(took, count);
        }
    }

    fn add_answers(&mut self, (kind, status): (u8, u8), count: u64, took: Micros) {
        let command = Command::Operation(kind);
        *self.fates.entry((command, Fate::Own(status))).or_default() += count;
        self.durations.entry(command).or_default().record(took, count);
    }
}

impl Command {
    fn name(self) -> String {
        match self {
            Self::Operation(kind) => label(OperationKind::from_number(kind)),
            session => label(session),
        }
    }
}

impl Fate {
    fn name(self) -> String {
        match self {
            Self::OfFrame(outcome) => label(Outcome::from_number(outcome)),
            Self::Own(status) => label(Status::from_number(status)),
        }
    }
}

/// A variant's name in snake case. The wire's variants have the names of the schema, which never change.
fn label(variant: impl std::fmt::Debug) -> String {
    let mut label = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphabetic) {
        if letter.is_ascii_uppercase() && !label.is_empty() {
            label.push('_');
        }
        label.push(letter.to_ascii_lowercase());
    }
    label
}
