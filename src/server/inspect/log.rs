//! `sunstar inspect log`: shows the segments, batches and entries on disk, and the result of recovering them.

use serde_json::Value;
use sunstar_cli::failure::Failure;

use super::location::{
    CoreDirectory, Filter, PathToInspect, file_name, read_error, read_file,
    refuse_large_foreign_file,
};
use super::report::{Report, ReportSection, Table};
use crate::base::{GroupId, Index};
use crate::io::{parse_segment_name, read_end_mark};
use crate::wal::{
    BatchNumber, BatchView, EndMark, LogConfig, LogError, LogOwner, LogView, LossRecord,
    RecordView, RecoveredGroup, RecoveredLog, Recovery, SegmentHeaderView, SegmentId, SegmentView,
};

/// A core's log: its raw contents, and the result of recovery.
pub(super) struct CoreLog {
    pub(super) parsed_log: LogView,
    pub(super) recovery_result: Result<RecoveredLog, LogError>,
    /// The log's end as recorded in the end mark file. `None` without a superblock, which is needed to validate it.
    end_mark: Option<EndMark>,
    /// The errors for which individual segment files were excluded from the log.
    pub(super) segment_errors: Vec<LogError>,
}

/// Builds the report for the logs of all selected cores, or for one segment file.
pub(super) fn build_report(location: &PathToInspect, wanted: &Filter) -> Result<Report, Failure> {
    if let Some(path) = location.single_file() {
        let named = parse_segment_name(&file_name(path));
        let segment = named.unwrap_or_default();
        refuse_large_foreign_file(path, "log segment", |start| {
            named.is_some() || segment_header(&SegmentView::parse(segment, start)).is_some()
        })?;
        let mut view = LogView::default();
        view.push(SegmentView::parse(segment, &read_file(path)?));
        return Ok(Report { sections: segment_sections(&view, "", wanted) });
    }
    let mut sections = Vec::new();
    for core in location.core_directories(wanted)? {
        let log = CoreLog::read(&core)?;
        sections.push(recovery_summary(&core.name, &log, wanted));
        sections.extend(log.missing_snapshots(&core, wanted));
        sections.extend(segment_sections(&log.parsed_log, &format!("{}/", core.name), wanted));
    }
    Ok(Report { sections })
}

impl CoreLog {
    /// Reads a core's segments. Without a superblock, the log's identity is taken from the first header.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub(super) fn read(core: &CoreDirectory) -> Result<Self, Failure> {
        // Read the log's recorded end first. Otherwise a running node could advance it past the segments already read.
        let end_mark = core.log_config.map(|config| read_end_mark(&core.path, config));
        let end_mark =
            end_mark.transpose().map_err(read_error(&core.path.join(EndMark::FILE_NAME)))?;
        let mut parsed_log = LogView::default();
        let mut bytes_max = 0;
        for (&segment, path) in &core.segments {
            let bytes = read_file(path)?;
            bytes_max = bytes_max.max(bytes.len() as u64);
            parsed_log.push(SegmentView::parse(segment, &bytes));
        }
        let first = parsed_log.segments.iter().find_map(segment_header).map(|header| header.owner);
        let owner = first.unwrap_or_default();
        let inferred = LogConfig { owner, segment_bytes: bytes_max, salt_seed: 0 };
        let config = core.log_config.unwrap_or(inferred);
        let recovery = match &end_mark {
            Some(end_mark) => Recovery::with_end_mark(config, end_mark),
            None => Recovery::new(config),
        };
        let (recovery_result, segment_errors) = run_log_recovery(core, &parsed_log, recovery)?;
        Ok(Self { parsed_log, recovery_result, end_mark, segment_errors })
    }

    /// Reports the snapshots that the log needs and `core` lacks, if there are any.
    pub(super) fn missing_snapshots(
        &self,
        core: &CoreDirectory,
        wanted: &Filter,
    ) -> Option<ReportSection> {
        let mut part = None;
        for (&group, log) in &self.recovery_result.as_ref().ok()?.groups {
            let newest = core.snapshots.keys().rfind(|it| it.0 == group);
            let damage = match log.missing_snapshot(newest.map_or(Index::ZERO, |it| it.1)) {
                Some(index) => format!("the snapshot of {group} up to entry {index} is missing"),
                None if newest.is_none() && log.may_have_had_snapshot() => {
                    format!("{group} has a term but no entry: its snapshot may be missing")
                }
                None => continue,
            };
            if wanted.includes_group(group) {
                part.get_or_insert_with(|| ReportSection::new(format!("{}: snapshots", core.name)))
                    .add_damage(&damage);
            }
        }
        part
    }
}

/// Runs log recovery on the segment files, as a starting node would.
fn run_log_recovery(
    core: &CoreDirectory,
    view: &LogView,
    mut recovery: Recovery,
) -> Result<(Result<RecoveredLog, LogError>, Vec<LogError>), Failure> {
    let (mut readable, mut refused) = (Vec::new(), Vec::new());
    for segment in &view.segments {
        match recovery.inspect_header(segment.id, &read_file(&core.segments[&segment.id])?) {
            Ok(_) => readable.push(segment.id),
            Err(error) => refused.push(error),
        }
    }
    refused.extend(recover_segments(core, &mut recovery, &readable)?);
    if let Some(mut second) = recovery.second_pass_if_damaged() {
        for segment in &view.segments {
            // Ignore errors, because the first recovery pass has already recorded them.
            _ = second.inspect_header(segment.id, &read_file(&core.segments[&segment.id])?);
        }
        _ = recover_segments(core, &mut second, &readable)?;
        recovery = second;
    }
    Ok((recovery.finish(), refused))
}

/// Feeds segment files to `recovery` in order. Returns the errors of the rejected files.
fn recover_segments(
    core: &CoreDirectory,
    recovery: &mut Recovery,
    readable: &[SegmentId],
) -> Result<Vec<LogError>, Failure> {
    let mut refused = Vec::new();
    for &segment in readable {
        refused.extend(recovery.feed_segment(segment, &read_file(&core.segments[&segment])?).err());
    }
    Ok(refused)
}

fn segment_header(segment: &SegmentView) -> Option<SegmentHeaderView> {
    segment.header.as_ref().ok().copied().flatten()
}

fn recovery_summary(name: &str, log: &CoreLog, wanted: &Filter) -> ReportSection {
    let mut part = ReportSection::new(format!("{name}: the log"));
    part.add_field("segments", log.parsed_log.segments.len());
    part.add_field("start", log.parsed_log.log_start_batch().0);
    part.add_field("durable_upto", log.parsed_log.durable_upto().0);
    let end_mark = log.end_mark.as_ref().map(EndMark::durable_batch);
    if let Some(batch) = end_mark.filter(|batch| batch.0 > 0) {
        part.add_field("end_mark", batch.0);
    }
    if let Some(fault) = log.end_mark.as_ref().and_then(EndMark::ignored_copy_reason) {
        part.add_damage(&fault);
    }
    for error in &log.segment_errors {
        part.add_damage(error);
    }
    match &log.recovery_result {
        Ok(recovered) => {
            part.add_field("end", recovered.last_batch().0);
            part.add_field("batches", recovered.batch_count);
            part.add_field("bytes", recovered.replayed_bytes);
            part.add_field("torn_bytes", recovered.torn_bytes);
            recovered.damage.iter().for_each(|damage| part.add_damage(damage));
            part.add_table(groups_table(recovered, wanted));
        }
        Err(error) => part.add_damage(error),
    }
    part
}

fn groups_table(recovered: &RecoveredLog, wanted: &Filter) -> Table {
    let groups = recovered.groups.iter().filter(|(group, _)| wanted.includes_group(**group));
    let rows = groups.map(|(group, found)| group_row(*group, found)).collect();
    Table { name: "groups", columns: GROUP_COLUMNS, rows }
}

const GROUP_COLUMNS: &[&str] =
    &["group", "term", "vote", "first", "last", "last_term", "reset", "retired", "doubt"];

fn group_row(group: GroupId, found: &RecoveredGroup) -> Vec<Value> {
    let (first, last) = (found.entries.first(), found.entries.last());
    let vote = found.hard_state.and_then(|state| state.vote);
    vec![
        group.to_string().into(),
        found.hard_state.map(|state| state.term.0).into(),
        vote.map(|node| node.to_string()).into(),
        first.map(|entry| entry.index.0).into(),
        last.map(|entry| entry.index.0).into(),
        last.map(|entry| entry.term.0).into(),
        found.last_reset.map(|mark| mark.index.0).into(),
        found.is_retired.into(),
        found.loss_kind().map(data_loss_kind).into(),
    ]
}

fn segment_sections(view: &LogView, prefix: &str, wanted: &Filter) -> Vec<ReportSection> {
    view.segments.iter().map(|segment| segment_section(view, segment, prefix, wanted)).collect()
}

fn segment_section(
    view: &LogView,
    segment: &SegmentView,
    prefix: &str,
    wanted: &Filter,
) -> ReportSection {
    let mut part = ReportSection::new(format!("{prefix}{}.log", segment.id));
    match &segment.header {
        Ok(Some(header)) => add_header_fields(&mut part, header),
        Ok(None) => part.add_field("state", "never used"),
        Err(error) => part.add_damage(error),
    }
    let rows = segment.batches.iter().map(|batch| batch_row(view, batch)).collect();
    part.add_table(Table { name: "batches", columns: BATCH_COLUMNS, rows });
    if wanted.show_entries {
        let rows = segment.batches.iter().flat_map(|batch| record_rows(batch, wanted)).collect();
        part.add_table(Table { name: "records", columns: RECORD_COLUMNS, rows });
    }
    for batch in segment.batches.iter().filter(|batch| !batch.payload_is_intact) {
        report_bad_payload(&mut part, view, segment.id, batch);
    }
    part
}

fn add_header_fields(part: &mut ReportSection, header: &SegmentHeaderView) {
    let LogOwner { cluster, node, incarnation, core } = header.owner;
    part.add_field("cluster", format!("{:016x}", cluster.0));
    part.add_field("node", node.to_string());
    part.add_field("incarnation", format!("{:016x}", incarnation.0));
    part.add_field("core", core.0);
    part.add_field("order", header.sequence);
    part.add_field("run", header.restart_count);
    part.add_field("salt", format!("{:016x}", header.salt));
    part.add_field("first_batch", header.first_batch.0);
}

const BATCH_COLUMNS: &[&str] =
    &["batch", "offset", "bytes", "run", "durable_upto", "start", "records", "chain", "payload"];

fn batch_row(view: &LogView, batch: &BatchView) -> Vec<Value> {
    let starts = batch.number <= view.log_start_batch();
    let chain = match view.has_previous_batch(batch) {
        true => "ok",
        // The log's first batch has no preceding batch because older ones were discarded, so this is not damage.
        false if starts => "begins",
        false => "broken",
    };
    vec![
        batch.number.0.into(),
        batch.offset.into(),
        batch.disk_bytes.into(),
        batch.restart_count.into(),
        batch.durable_upto.0.into(),
        batch.log_start_batch.0.into(),
        batch.records.len().into(),
        chain.into(),
        if batch.payload_is_intact { "ok" } else { "bad" }.into(),
    ]
}

const RECORD_COLUMNS: &[&str] =
    &["batch", "group", "record", "kind", "term", "index", "bytes", "timestamp"];

fn record_rows(batch: &BatchView, wanted: &Filter) -> Vec<Vec<Value>> {
    let records = batch.records.iter().filter(|record| wanted.includes_group(record.group));
    let row = |record: &RecordView| {
        vec![
            batch.number.0.into(),
            record.group.to_string().into(),
            record.kind.into(),
            record
                .entry_kind
                .map(entry_kind_name)
                .or(record.data_loss_kind.map(data_loss_kind))
                .into(),
            record.term.0.into(),
            record_log_index(record).into(),
            record.payload_bytes.into(),
            record.timestamp.map(|stamp| stamp.0).into(),
        ]
    };
    records.map(row).collect()
}

/// Returns the display name of an `EntryKind` value from `schema/peer.fbs`.
fn entry_kind_name(number: u8) -> String {
    match number {
        0 => "command".to_owned(),
        1 => "no-op".to_owned(),
        2 => "configuration".to_owned(),
        other => format!("unknown ({other})"),
    }
}

/// Names the kind of data that a replica may have lost, in the terms of `/status`.
fn data_loss_kind(number: u8) -> String {
    match number {
        LossRecord::LOST_ENTRIES => "entries".to_owned(),
        LossRecord::LOST_VOTES => "votes".to_owned(),
        LossRecord::LOST_ALL => "everything".to_owned(),
        other => format!("unknown ({other})"),
    }
}

/// Returns a record's log index, or `None` for a data-loss marker that is repeated at the start of a segment.
fn record_log_index(record: &RecordView) -> Option<u64> {
    let is_repeated = record.data_loss_kind.is_some() && record.index == Index(u64::MAX);
    (!is_repeated).then_some(record.index.0)
}

/// Reports a bad payload as damage if the batch was durable, or else as an unfinished write.
fn report_bad_payload(
    part: &mut ReportSection,
    view: &LogView,
    segment: SegmentId,
    batch: &BatchView,
) {
    let named = |record: &RecordView| {
        format!("{} entry {} of term {}", record.group, record.index, record.term)
    };
    let entries = batch.records.iter().filter(|record| record.entry_kind.is_some());
    let entries = entries.map(named).collect::<Vec<_>>().join(", ");
    let BatchNumber(number) = batch.number;
    let location = format!("{segment}, offset {}: batch {number}", batch.offset);
    if batch.number <= view.durable_upto() {
        part.add_damage(&format!("{location} was durable and its payload is bad: {entries}"));
    } else {
        part.add_note(&format!("{location} was never finished nor acknowledged: {entries}"));
    }
}
