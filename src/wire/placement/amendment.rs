//! Where the result of a command is to differ from what the map alone makes of it.

use flatbuffers::WIPOffset;
use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{Amendment, Placed};

use super::layout::{layout_built, layout_of};
use super::{
    Body, SLOTS_MAX, identities_built, identities_of, node_ids_built, node_ids_of, runs_built,
    runs_of,
};
use crate::WireError;
use crate::error::check_count;
use crate::generated::map as schema;

pub(super) fn amendment_built(
    amendment: &Amendment,
    body: &mut Body,
) -> WIPOffset<schema::Amendment<'static>> {
    let placed = |Placed { group, members, leader }: &Placed| {
        let members = Some(node_ids_built(members, body));
        schema::Placed::create(
            body,
            &schema::PlacedArgs { group: group.0, members, leader: leader.0 },
        )
    };
    let groups: Vec<_> = amendment.groups.iter().map(placed).collect();
    let args = schema::AmendmentArgs {
        groups: Some(body.create_vector(&groups)),
        slots: Some(runs_built(&amendment.slots, body)),
        layout: layout_built(amendment.layout, body),
        incarnations: identities_built(&amendment.incarnations, body),
    };
    schema::Amendment::create(body, &args)
}

pub(super) fn amendment_of(amendment: schema::Amendment<'_>) -> Result<Amendment, WireError> {
    check_count("groups", amendment.groups().map_or(0, |it| it.len()), SLOTS_MAX)?;
    let placed = |it: schema::Placed<'_>| {
        let (group, leader) = (GroupId(it.group()), NodeId(it.leader()));
        Ok(Placed { group, members: node_ids_of(Some(it.members()))?, leader })
    };
    Ok(Amendment {
        groups: amendment
            .groups()
            .into_iter()
            .flatten()
            .map(placed)
            .collect::<Result<_, WireError>>()?,
        slots: runs_of(amendment.slots())?,
        layout: layout_of(amendment.layout())?,
        incarnations: identities_of(amendment.incarnations())?,
    })
}
