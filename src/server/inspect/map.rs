//! `sunstar inspect map`: the shard map that a node keeps.

use serde_json::Value;
use sunstar_cli::failure::Failure;

use super::location::{PathToInspect, file_name, read_file, refuse_large_foreign_file};
use super::report::{Report, ReportSection, Table};
use crate::io::StoredMap;
use crate::placement::{GroupInfo, NodeInfo};
use crate::wal::{MapFileError, ShardMapFile};

pub(super) fn build_report(location: &PathToInspect) -> Result<Report, Failure> {
    let path = location.file_or("map");
    if !path.exists() {
        return Err(Failure::usage(format!(
            "`{}` is not there: a node keeps no map until it changes for the first time; before that \
             its settings say who owns what",
            path.display()
        )));
    }
    refuse_large_foreign_file(&path, "shard map", |start| {
        !matches!(ShardMapFile::decode(start), Err(MapFileError::NotAMap(_)))
    })?;
    let bytes = read_file(&path)?;
    let mut part = ReportSection::new(file_name(&path));
    part.add_field("bytes", bytes.len());
    let checksum = ShardMapFile::stored_checksum(&bytes);
    part.add_field("checksum", checksum.map(|checksum| format!("{checksum:08x}")));
    match StoredMap::decode(&bytes) {
        Ok(kept) => describe_shard_map(&kept, &mut part),
        Err(error) => part.add_damage(&error),
    }
    Ok(Report { sections: vec![part] })
}

fn describe_shard_map(kept: &StoredMap, part: &mut ReportSection) {
    let map = &kept.map;
    part.add_field("cluster", format!("{:016x}", kept.cluster.0));
    part.add_field("epoch", map.epoch);
    let columns = &["node", "client_address", "peer_address"];
    let rows = map.nodes.iter().map(node_row).collect();
    part.add_table(Table { name: "nodes", columns, rows });
    let slots = |info: &GroupInfo| map.owned_slots(info.id).len();
    let columns = &["group", "members", "preferred_leader", "slots"];
    let rows = map.all_groups().map(|info| group_row(info, slots(info))).collect();
    part.add_table(Table { name: "groups", columns, rows });
    let ranges = map.ranges().into_iter();
    let rows = ranges
        .map(|(first, last, group)| vec![first.into(), last.into(), group.to_string().into()]);
    let columns = &["first", "last", "group"];
    part.add_table(Table { name: "slots", columns, rows: rows.collect() });
}

fn node_row(info: &NodeInfo) -> Vec<Value> {
    let NodeInfo { id, client_address, peer_address, .. } = info;
    vec![id.to_string().into(), client_address.as_str().into(), peer_address.as_str().into()]
}

fn group_row(info: &GroupInfo, slots: u32) -> Vec<Value> {
    let members: Vec<String> = info.members.iter().map(ToString::to_string).collect();
    let leader = info.preferred_leader.to_string();
    vec![info.id.to_string().into(), members.into(), leader.into(), slots.into()]
}
