//! `sunstar inspect snapshot`: shows each snapshot's group, log position and contents.

use std::path::Path;

use serde_json::Value;
use sunstar_cli::failure::Failure;

use super::location::{Filter, PathToInspect, file_name, read_file, refuse_large_foreign_file};
use super::log::CoreLog;
use super::report::{Report, ReportSection};
use crate::base::{GroupId, NodeId};
use crate::io::parse_snapshot_name;
use crate::kv::{Machine, RestoreError, Restorer};
use crate::wal::{SnapshotHeader, SnapshotReader, read_snapshot};

/// Builds the report for all selected snapshots, or for one snapshot file.
pub(super) fn build_report(location: &PathToInspect, wanted: &Filter) -> Result<Report, Failure> {
    if let Some(path) = location.single_file() {
        refuse_large_foreign_file(path, "snapshot", |start| {
            let mut reader = SnapshotReader::default();
            reader.feed(start);
            parse_snapshot_name(&file_name(path)).is_some() || reader.header().is_ok()
        })?;
        return Ok(Report { sections: vec![describe_snapshot(&file_name(path), path)?] });
    }
    let mut sections = Vec::new();
    for core in location.core_directories(wanted)? {
        let snapshots = core.snapshots.iter();
        for (_, path) in snapshots.filter(|((group, _), _)| wanted.includes_group(*group)) {
            sections.push(describe_snapshot(&format!("{}/{}", core.name, file_name(path)), path)?);
        }
        sections.extend(CoreLog::read(&core)?.missing_snapshots(&core, wanted));
    }
    Ok(Report { sections })
}

pub(super) struct DecodedSnapshot {
    pub(super) header: SnapshotHeader,
    chunk_count: usize,
    pub(super) state_machine: Result<Machine, RestoreError>,
}

/// Decodes a snapshot file, recording any damage in `part`.
pub(super) fn decode_snapshot(bytes: &[u8], part: &mut ReportSection) -> Option<DecodedSnapshot> {
    let (header, chunks) = read_snapshot(bytes).inspect_err(|error| part.add_damage(error)).ok()?;
    let state_machine =
        restore_state_machine(header.group, &chunks).inspect_err(|error| part.add_damage(error));
    Some(DecodedSnapshot { header, chunk_count: chunks.len(), state_machine })
}

fn describe_snapshot(name: &str, path: &Path) -> Result<ReportSection, Failure> {
    let bytes = read_file(path)?;
    let mut part = ReportSection::new(name);
    part.add_field("bytes", bytes.len());
    let Some(decoded) = decode_snapshot(&bytes, &mut part) else { return Ok(part) };
    let DecodedSnapshot { header, chunk_count, state_machine } = decoded;
    part.add_field("made_by", header.creator.node.to_string());
    part.add_field("cluster", format!("{:016x}", header.creator.cluster.0));
    part.add_field("incarnation", format!("{:016x}", header.creator.incarnation.0));
    part.add_field("core", header.creator.core.0);
    add_log_position(&mut part, &header);
    part.add_field("timestamp", header.timestamp.0);
    part.add_field("voters", nodes_json(&header.voters));
    part.add_field("outgoing_voters", nodes_json(&header.old_voters));
    part.add_field("learners", nodes_json(&header.learners));
    part.add_field("voters_to_be", nodes_json(&header.voters_next));
    part.add_field("chunks", chunk_count);
    if let Ok(machine) = state_machine {
        let slots = machine.slot_counts();
        part.add_field("slots", slots.served);
        part.add_field("slots_frozen", slots.frozen);
        part.add_field("slots_arriving", slots.arriving);
        part.add_field("annex_bytes", machine.host_metadata().len());
        part.add_field("keys", machine.key_count());
        part.add_field("sessions", machine.session_count());
        part.add_field("state_bytes", machine.bytes());
        part.add_field("state_hash", format!("{:016x}", machine.state_hash()));
    }
    Ok(part)
}

/// Adds a snapshot's group, last index and term to `part`.
pub(super) fn add_log_position(part: &mut ReportSection, header: &SnapshotHeader) {
    part.add_field("group", header.group.to_string());
    part.add_field("index", header.index.0);
    part.add_field("term", header.term.0);
}

fn restore_state_machine(group: GroupId, chunks: &[&[u8]]) -> Result<Machine, RestoreError> {
    let mut restore = Restorer::new(group);
    for chunk in chunks {
        restore.read_chunk(chunk)?;
    }
    restore.finish()
}

fn nodes_json(nodes: &[NodeId]) -> Value {
    nodes.iter().map(|node| Value::from(node.to_string())).collect()
}
