//! `sunstar inspect superblock`: shows both copies of the superblock, and which one is current.

use serde_json::Value;
use sunstar_cli::failure::Failure;

use super::location::{PathToInspect, file_name, read_file, refuse_large_foreign_file};
use super::report::{Report, ReportSection, Table};
use crate::wal::{BLOCK, Superblock, SuperblockCopyState};

const COLUMNS: &[&str] = &[
    "slot",
    "state",
    "current",
    "sequence",
    "cluster",
    "node",
    "incarnation",
    "cores",
    "groups",
    "segment_bytes",
    "layout",
];

pub(super) fn build_report(location: &PathToInspect) -> Result<Report, Failure> {
    let path = location.file_or("superblock");
    refuse_large_foreign_file(&path, "superblock", |_| false)?;
    let mut bytes = read_file(&path)?;
    let mut part = ReportSection::new(file_name(&path));
    part.add_field("bytes", bytes.len());
    if bytes.len() != 2 * BLOCK {
        part.add_damage(&format!("{} bytes instead of {}", bytes.len(), 2 * BLOCK));
    }
    bytes.resize(2 * BLOCK, 0);
    let slots = [&bytes[..BLOCK], &bytes[BLOCK..]];
    let decoded = Superblock::decode(slots);
    let current = decoded.as_ref().ok().map(|(_, slot)| *slot);
    let mut rows = Vec::new();
    for (slot, bytes) in (0..).zip(slots) {
        let view = Superblock::inspect_copy(bytes, slot);
        if !matches!(view, SuperblockCopyState::Blank | SuperblockCopyState::Valid(_)) {
            part.add_damage(&format!("slot {slot} cannot be read: {}", state_label(&view)));
        }
        rows.push(superblock_row(slot, &view, current == Some(slot)));
    }
    part.add_table(Table { name: "slots", columns: COLUMNS, rows });
    if let Err(error) = decoded {
        part.add_damage(&error);
    }
    Ok(Report { sections: vec![part] })
}

fn superblock_row(slot: u8, view: &SuperblockCopyState, current: bool) -> Vec<Value> {
    let mut row = vec![slot.into(), state_label(view).into(), current.into()];
    match view {
        SuperblockCopyState::Valid(block) => row.extend([
            block.sequence.into(),
            format!("{:016x}", block.cluster.0).into(),
            block.node.to_string().into(),
            format!("{:016x}", block.incarnation.0).into(),
            block.core_count.into(),
            block.initial_group_count.into(),
            block.segment_bytes.into(),
            block.generation.into(),
        ]),
        _ => row.resize(COLUMNS.len(), Value::Null),
    }
    row
}

fn state_label(view: &SuperblockCopyState) -> String {
    match view {
        SuperblockCopyState::Blank => "blank".to_owned(),
        SuperblockCopyState::Damaged => "damaged".to_owned(),
        SuperblockCopyState::UnsupportedFormat(error) => error.to_string(),
        SuperblockCopyState::Valid(_) => "whole".to_owned(),
    }
}
