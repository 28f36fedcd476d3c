//! The list of backups and their schedule, in commands and in the shard master's state.

use flatbuffers::WIPOffset;
use sunstar_base::NodeId;
use sunstar_placement::{BACKUPS_MAX, BackupCatalogue, BackupEntry, CatalogueChange, Schedule};

use super::Body;
use crate::WireError;
use crate::error::check_count;
use crate::generated::map as schema;

/// Encodes the backup catalogue. An empty one is omitted, which keeps the encoding of earlier cluster versions.
pub(super) fn build_catalogue(
    catalogue: &BackupCatalogue,
    body: &mut Body,
) -> Option<WIPOffset<schema::Catalogue<'static>>> {
    if *catalogue == BackupCatalogue::default() {
        return None;
    }
    let schedule = catalogue.schedule.as_ref().map(|it| build_schedule(it, body));
    let backups: Vec<_> = catalogue.backups.iter().map(|it| build_backup_entry(it, body)).collect();
    let backups = Some(body.create_vector(&backups));
    let args = schema::CatalogueArgs { schedule, backups, began_ms: catalogue.began_ms };
    Some(schema::Catalogue::create(body, &args))
}

pub(super) fn parse_catalogue(
    stored: Option<schema::Catalogue<'_>>,
) -> Result<BackupCatalogue, WireError> {
    let backups = stored.and_then(|it| it.backups());
    check_count("backups", backups.map_or(0, |it| it.len()), BACKUPS_MAX)?;
    Ok(BackupCatalogue {
        schedule: stored.and_then(|it| it.schedule()).map(parse_schedule),
        began_ms: stored.and_then(|it| it.began_ms()),
        backups: backups.into_iter().flatten().map(parse_backup_entry).collect(),
    })
}

pub(super) fn build_catalogue_change(
    change: &CatalogueChange,
    body: &mut Body,
) -> WIPOffset<schema::ChangeCatalogue<'static>> {
    let mut args = schema::ChangeCatalogueArgs::default();
    match change {
        CatalogueChange::Schedule(it) => {
            args.schedule = it.as_ref().map(|it| build_schedule(it, body));
        }
        CatalogueChange::Note(entry) => args.note = Some(build_backup_entry(entry, body)),
        CatalogueChange::Forget(location) => args.forget = Some(body.create_string(location)),
    }
    schema::ChangeCatalogue::create(body, &args)
}

pub(super) fn parse_catalogue_change(change: &schema::ChangeCatalogue<'_>) -> CatalogueChange {
    match (change.note(), change.forget()) {
        (Some(entry), _) => CatalogueChange::Note(parse_backup_entry(entry)),
        (None, Some(location)) => CatalogueChange::Forget(location.to_owned()),
        (None, None) => CatalogueChange::Schedule(change.schedule().map(parse_schedule)),
    }
}

fn build_schedule(schedule: &Schedule, body: &mut Body) -> WIPOffset<schema::Schedule<'static>> {
    let Schedule { every_s, keep, keep_s, since_ms, encrypts, .. } = *schedule;
    let to = Some(body.create_string(&schedule.to));
    let args = schema::ScheduleArgs { to, every_s, keep, keep_s, since_ms, encrypts };
    schema::Schedule::create(body, &args)
}

fn parse_schedule(it: schema::Schedule<'_>) -> Schedule {
    let (every_s, keep, keep_s, since_ms) = (it.every_s(), it.keep(), it.keep_s(), it.since_ms());
    Schedule { to: it.to().to_owned(), every_s, keep, keep_s, since_ms, encrypts: it.encrypts() }
}

fn build_backup_entry(entry: &BackupEntry, body: &mut Body) -> WIPOffset<schema::Backup<'static>> {
    let BackupEntry { cut_ms, bytes, follows, begun_ms, noted_ms, .. } = *entry;
    let (location, node) = (Some(body.create_string(&entry.location)), entry.node.map(|it| it.0));
    let args = schema::BackupArgs { location, node, cut_ms, bytes, follows, begun_ms, noted_ms };
    schema::Backup::create(body, &args)
}

fn parse_backup_entry(it: schema::Backup<'_>) -> BackupEntry {
    BackupEntry {
        location: it.location().to_owned(),
        node: it.node().map(NodeId),
        cut_ms: it.cut_ms(),
        bytes: it.bytes(),
        follows: it.follows(),
        begun_ms: it.begun_ms(),
        noted_ms: it.noted_ms(),
    }
}
