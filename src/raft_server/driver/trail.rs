//! Runs the jobs on a group's trailing logs. Their errors are only logged, because a snapshot can stand in for any part.

use sunstar_base::{GroupId, Index};
use sunstar_raft::Entry;

use crate::parts::{Storage, StorageError, TrailPart};
use crate::protocol::jobs::StoredPart;
use crate::protocol::trail_part;

pub(super) async fn write(
    storage: &impl Storage,
    name: TrailPart,
    entries: Vec<Entry>,
    may_spill: bool,
) -> Option<StoredPart> {
    if or_warn(storage.write_trail(name, trail_part::encode(name, &entries)).await) {
        return Some(StoredPart { name, spill: None });
    }
    let spill = if may_spill { or_warn(storage.spill(entries).await) } else { None };
    spill.map(|spill| StoredPart { name, spill: Some(spill.into()) })
}

/// Returns entries of the part that include the one at `index`, or none if they cannot be read.
pub(super) async fn read(storage: &impl Storage, part: StoredPart, index: Index) -> Vec<Entry> {
    let StoredPart { name, spill } = part;
    if let Some(spill) = spill {
        return or_warn(spill.read(index).await);
    }
    or_warn(storage.read_trail(name).await.and_then(|bytes| {
        trail_part::decode(name, &bytes).map_err(|error| StorageError::Unusable {
            what: format!("the part of {} from entry {}", name.log, name.first),
            detail: error.to_string(),
        })
    }))
}

pub(super) async fn list(storage: &impl Storage, group: GroupId) -> Vec<TrailPart> {
    or_warn(storage.list_trail(group).await)
}

pub(super) async fn remove(storage: &impl Storage, parts: Vec<TrailPart>) {
    for part in parts {
        or_warn(storage.remove_trail(part).await);
    }
}

fn or_warn<T: Default>(result: Result<T, StorageError>) -> T {
    result.unwrap_or_else(|error| {
        tracing::warn!("the trailing log has failed, so a member may need a snapshot: {error}");
        T::default()
    })
}
