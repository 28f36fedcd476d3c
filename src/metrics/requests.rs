//! Counts and times the commands of native clients, from a frame's arrival to its reply.
//!
//! This code runs in the event loop. A frame's commands share one duration, and runs of equal commands are counted at once.

use std::collections::BTreeMap;

use sunstar_base::histogram::Histogram;
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_wire::client::{
    OperationKind, Outcome, ReplyView, Status, operation_kinds, parse_reply, peek_id_and_group,
};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};

/// The maximum number of frames that a core tracks at once. Further frames are not counted.
const PENDING_MAX: usize = 1 << 18;

/// Tracks the counts and latencies of one core's native requests.
#[derive(Debug, Default)]
pub struct RequestTracker {
    /// The arrival time and commands of unanswered requests, by connection and request ID.
    pending: BTreeMap<(ConnectionId, u64), (Time, RequestedCommands)>,
    command_stats: NativeCommandStats,
}

#[derive(Debug)]
enum RequestedCommands {
    /// The kind of each operation in the frame, by its wire number.
    Operations(Vec<u8>),
    OpenOrCloseSession(Command),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Command {
    Operation(u8),
    OpenSession,
    CloseSession,
}

/// A command's numeric result code, which applies either to its whole frame or to the command alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ResultCode {
    FrameOutcome(u8),
    OperationStatus(u8),
}

/// The result counts and latencies of the native-protocol commands that one core has answered.
#[derive(Clone, Debug, Default)]
pub struct NativeCommandStats {
    results: BTreeMap<(Command, ResultCode), u64>,
    /// Latency histograms of the commands whose frames were accepted.
    durations: BTreeMap<Command, Histogram>,
}

impl RequestTracker {
    /// Records the arrival of a client's request frame.
    pub fn record_request(&mut self, now: Time, connection: ConnectionId, frame: &Frame<'_>) {
        use RequestedCommands::{OpenOrCloseSession, Operations};
        let content = match frame.kind {
            FrameKind::OpenSession => Ok(OpenOrCloseSession(Command::OpenSession)),
            FrameKind::CloseSession => Ok(OpenOrCloseSession(Command::CloseSession)),
            _ => operation_kinds(frame).map(Operations),
        };
        if let (Ok(content), Ok((request, _))) = (content, peek_id_and_group(frame))
            && self.pending.len() < PENDING_MAX
        {
            self.pending.insert((connection, request), (now, content));
        }
    }

    /// Records complete reply frames sent to a client. Returns how many are overload notices that answer no request.
    pub fn record_replies(&mut self, now: Time, connection: ConnectionId, frames: &[u8]) -> usize {
        let mut notices = 0;
        for reply in trusted_frames(frames).filter_map(|frame| parse_reply(&frame).ok()) {
            if let Some((since, content)) = self.pending.remove(&(connection, reply.head.request)) {
                self.command_stats.record_reply(&content, &reply, now.since(since));
            } else if (reply.head.request, reply.head.outcome) == (0, Outcome::Overloaded) {
                notices += 1;
            }
        }
        notices
    }

    /// Discards the pending requests of a closed connection.
    pub fn record_close(&mut self, connection: ConnectionId) {
        self.pending.extract_if((connection, 0)..=(connection, u64::MAX), |_, _| true).count();
    }

    /// Returns the statistics of all requests answered so far.
    pub const fn command_stats(&self) -> &NativeCommandStats {
        &self.command_stats
    }
}

impl NativeCommandStats {
    /// Iterates over `(command, outcome, count)` triples.
    pub(crate) fn outcomes(&self) -> impl Iterator<Item = (String, String, u64)> {
        self.results.iter().map(|(&(command, code), &count)| (command.name(), code.name(), count))
    }

    pub(crate) fn durations(&self) -> impl Iterator<Item = (String, &Histogram)> {
        self.durations.iter().map(|(command, durations)| (command.name(), durations))
    }

    fn record_reply(&mut self, content: &RequestedCommands, reply: &ReplyView<'_>, took: Micros) {
        let outcome = reply.head.outcome;
        let kinds = match content {
            RequestedCommands::OpenOrCloseSession(command) => {
                return self.add_frame_outcome(*command, outcome, 1, took);
            }
            RequestedCommands::Operations(kinds) => kinds,
        };
        if outcome != Outcome::Ok {
            for run in kinds.chunk_by(u8::eq) {
                self.add_frame_outcome(Command::Operation(run[0]), outcome, run.len() as u64, took);
            }
            return;
        }
        let statuses = reply.answers().map(|(answer, _)| answer.status.number());
        let mut pairs = kinds.iter().copied().zip(statuses);
        let Some(mut run) = pairs.next() else { return };
        let mut count = 1;
        for pair in pairs {
            if pair != run {
                self.add_statuses(run.0, run.1, count, took);
                (run, count) = (pair, 0);
            }
            count += 1;
        }
        self.add_statuses(run.0, run.1, count, took);
    }

    /// Records `count` commands that have no individual status, using the `outcome` of their whole frame.
    fn add_frame_outcome(&mut self, command: Command, outcome: Outcome, count: u64, took: Micros) {
        *self.results.entry((command, ResultCode::FrameOutcome(outcome.number()))).or_default() +=
            count;
        if outcome == Outcome::Ok {
            self.durations.entry(command).or_default().record(took, count);
        }
    }

    fn add_statuses(&mut self, kind: u8, status: u8, count: u64, elapsed: Micros) {
        let command = Command::Operation(kind);
        *self.results.entry((command, ResultCode::OperationStatus(status))).or_default() += count;
        self.durations.entry(command).or_default().record(elapsed, count);
    }
}

impl Command {
    fn name(self) -> String {
        match self {
            Self::Operation(kind) => variant_label(OperationKind::from_number(kind)),
            session => variant_label(session),
        }
    }
}

impl ResultCode {
    fn name(self) -> String {
        match self {
            Self::FrameOutcome(outcome) => variant_label(Outcome::from_number(outcome)),
            Self::OperationStatus(status) => variant_label(Status::from_number(status)),
        }
    }
}

/// Converts an enum variant's name to a snake-case metric label. The wire schema keeps these names stable.
fn variant_label(variant: impl std::fmt::Debug) -> String {
    let mut label = String::new();
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphabetic) {
        if letter.is_ascii_uppercase() && !label.is_empty() {
            label.push('_');
        }
        label.push(letter.to_ascii_lowercase());
    }
    label
}
