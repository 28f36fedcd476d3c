//! Encodes the slot layout: whether slots are gathered in one group or spread over many.

use flatbuffers::WIPOffset;

use super::{Body, Layout};
use crate::WireError;
use crate::generated::map::{self as schema, LayoutArgs, LayoutKind as Kind};

/// Encodes a layout. `Manual` is omitted, which keeps the encoding of earlier cluster versions.
pub(super) fn build_layout(
    layout: Layout,
    body: &mut Body,
) -> Option<WIPOffset<schema::Layout<'static>>> {
    let plain = |kind| LayoutArgs { kind, ..LayoutArgs::default() };
    let args = match layout {
        Layout::Manual => return None,
        Layout::New => plain(Kind::New),
        Layout::Gathered => plain(Kind::Gathered),
        Layout::Pinned => plain(Kind::Pinned),
        Layout::Widened => plain(Kind::Widened),
        Layout::Balanced => plain(Kind::Balanced),
        Layout::Spread => plain(Kind::Spread),
        Layout::Outgrown { busy_percent, throughput_percent } => {
            LayoutArgs { kind: Kind::Outgrown, busy_percent, throughput_percent }
        }
    };
    Some(schema::Layout::create(body, &args))
}

pub(super) fn parse_layout(layout: Option<schema::Layout<'_>>) -> Result<Layout, WireError> {
    let Some(layout) = layout else { return Ok(Layout::Manual) };
    Ok(match layout.kind() {
        Kind::Manual => Layout::Manual,
        Kind::New => Layout::New,
        Kind::Gathered => Layout::Gathered,
        Kind::Pinned => Layout::Pinned,
        Kind::Widened => Layout::Widened,
        Kind::Balanced => Layout::Balanced,
        Kind::Spread => Layout::Spread,
        Kind::Outgrown => Layout::Outgrown {
            busy_percent: layout.busy_percent(),
            throughput_percent: layout.throughput_percent(),
        },
        Kind(number) => {
            return Err(WireError::UnknownValue { what: "the layout of slots", number });
        }
    })
}
