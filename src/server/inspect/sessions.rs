//! `sunstar inspect sessions`: shows the sessions in each group's newest snapshot, and the requests logged since.
//!
//! The log is not applied, because only the group's leader knows which entries are committed. Its requests are only
//! counted.

use std::collections::BTreeSet;

use serde_json::Value;
use sunstar_cli::failure::Failure;

use super::location::{CoreDirectory, Filter, PathToInspect, read_file};
use super::log::CoreLog;
use super::report::{Report, ReportSection, Table};
use super::snapshot::{DecodedSnapshot, add_log_position, decode_snapshot};
use crate::base::{AlignedBuf, GroupId, Index, SessionId};
use crate::kv::{Machine, SessionSummary};
use crate::wal::RecoveredGroup;
use crate::wire::client::{Request, parse_request};
use crate::wire::frame::{Frame, FrameKind, trusted_frames};

pub(super) fn build_report(location: &PathToInspect, wanted: &Filter) -> Result<Report, Failure> {
    if let Some(path) = location.single_file() {
        let path = path.display();
        return Err(Failure::usage(format!(
            "`{path}` is a file: sessions are those of a directory"
        )));
    }
    let mut sections = Vec::new();
    for core in location.core_directories(wanted)? {
        sections.extend(core_sections(&core, wanted)?);
    }
    Ok(Report { sections })
}

fn core_sections(core: &CoreDirectory, wanted: &Filter) -> Result<Vec<ReportSection>, Failure> {
    let log = CoreLog::read(core)?;
    let snapshots = core.newest_snapshots();
    let logged = log.recovery_result.as_ref().map(|recovered| recovered.groups.clone());
    let logged = logged.unwrap_or_default();
    let groups: BTreeSet<GroupId> = snapshots.keys().chain(logged.keys()).copied().collect();
    let mut parts = Vec::new();
    for group in groups.into_iter().filter(|group| wanted.includes_group(*group)) {
        let mut part = ReportSection::new(format!("{}: sessions of {group}", core.name));
        let mut covered = Index::ZERO;
        if let Some(path) = snapshots.get(&group) {
            let found = decode_snapshot(&read_file(path)?, &mut part);
            covered = found.as_ref().map_or(Index::ZERO, |found| found.header.index);
            add_snapshot_sessions(&mut part, found);
        }
        match (&log.recovery_result, logged.get(&group)) {
            (Err(error), _) => part.add_damage(error),
            (Ok(_), Some(logged)) => add_request_counts(&mut part, logged, covered),
            (Ok(_), None) => {}
        }
        parts.push(part);
    }
    Ok(parts)
}

fn add_snapshot_sessions(part: &mut ReportSection, found: Option<DecodedSnapshot>) {
    let Some(DecodedSnapshot { header, state_machine, .. }) = found else { return };
    add_log_position(part, &header);
    if let Ok(state_machine) = state_machine {
        part.add_field("sessions", state_machine.session_count());
        part.add_table(sessions_table(&state_machine));
    }
}

fn sessions_table(machine: &Machine) -> Table {
    let row = |SessionSummary { id, last_use, lowest_sequence, result_count }| -> Vec<Value> {
        vec![
            id.to_string().into(),
            last_use.0.into(),
            lowest_sequence.0.into(),
            result_count.into(),
        ]
    };
    let columns = &["session", "last_use", "lowest_sequence", "results"];
    Table { name: "sessions_open", columns, rows: machine.session_summaries().map(row).collect() }
}

/// Counts of the requests in the log entries after the snapshot.
#[derive(Default)]
struct RequestCounts {
    log_entries: u64,
    sessions_opened: u64,
    sessions_closed: u64,
    commands: u64,
    sessions: BTreeSet<SessionId>,
}

fn add_request_counts(part: &mut ReportSection, logged: &RecoveredGroup, covered: Index) {
    let mut counts = RequestCounts::default();
    for entry in logged.entries.iter().filter(|entry| entry.index > covered) {
        counts.log_entries += 1;
        // Only client frames in command entries count as requests. Other entries add only to the entry count.
        let payload = AlignedBuf::copy_of(&entry.payload);
        let asked_for = |frame: &Frame<'_>| {
            entry.kind == 0 && !matches!(frame.kind, FrameKind::Order | FrameKind::Allowance)
        };
        for frame in trusted_frames(&payload).filter(asked_for) {
            match parse_request(&frame) {
                Ok(Request::OpenSession { .. }) => counts.sessions_opened += 1,
                Ok(Request::CloseSession { .. }) => counts.sessions_closed += 1,
                Ok(Request::Write(batch)) => {
                    counts.commands += batch.len() as u64;
                    counts.sessions.insert(batch.session);
                }
                Ok(_) => {}
                Err(error) => part.add_damage(&format!("entry {}: {error}", entry.index)),
            }
        }
    }
    part.add_field("log_entries_after", counts.log_entries);
    part.add_field("log_opens", counts.sessions_opened);
    part.add_field("log_closes", counts.sessions_closed);
    part.add_field("log_commands", counts.commands);
    part.add_field("log_sessions_used", counts.sessions.len());
}
