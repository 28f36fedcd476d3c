//! Encodes amendments: overrides of the placement that a command would compute from the shard map alone.

use flatbuffers::WIPOffset;
use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{AmendedGroup, MapAmendment};

use super::layout::{build_layout, parse_layout};
use super::{
    Body, LIST_LEN_MAX, build_node_ids, build_node_incarnations, build_ranges, parse_node_ids,
    parse_node_incarnations, parse_ranges,
};
use crate::WireError;
use crate::error::check_count;
use crate::generated::map as schema;

pub(super) fn build_map_amendment(
    amendment: &MapAmendment,
    body: &mut Body,
) -> WIPOffset<schema::Amendment<'static>> {
    let placed = |AmendedGroup { group, members, preferred_leader }: &AmendedGroup| {
        let members = Some(build_node_ids(members, body));
        let args = schema::PlacedArgs { group: group.0, members, leader: preferred_leader.0 };
        schema::Placed::create(body, &args)
    };
    let groups: Vec<_> = amendment.changed_groups.iter().map(placed).collect();
    let args = schema::AmendmentArgs {
        groups: Some(body.create_vector(&groups)),
        slots: Some(build_ranges(&amendment.moved_slots, body)),
        layout: build_layout(amendment.layout, body),
        incarnations: build_node_incarnations(&amendment.incarnations, body),
    };
    schema::Amendment::create(body, &args)
}

pub(super) fn parse_map_amendment(
    amendment: schema::Amendment<'_>,
) -> Result<MapAmendment, WireError> {
    check_count("groups", amendment.groups().map_or(0, |it| it.len()), LIST_LEN_MAX)?;
    let placed = |it: schema::Placed<'_>| {
        let (group, preferred_leader) = (GroupId(it.group()), NodeId(it.leader()));
        Ok(AmendedGroup { group, members: parse_node_ids(Some(it.members()))?, preferred_leader })
    };
    let groups = amendment.groups().into_iter().flatten().map(placed);
    Ok(MapAmendment {
        changed_groups: groups.collect::<Result<_, WireError>>()?,
        moved_slots: parse_ranges(amendment.slots())?,
        layout: parse_layout(amendment.layout())?,
        incarnations: parse_node_incarnations(amendment.incarnations())?,
    })
}
