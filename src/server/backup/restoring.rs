//! Loading a backup into a running cluster, slot by slot, through the native client.
//!
//! The client finds each slot's group, so the cluster's shape does not matter. A slot that already has the right
//! hash is skipped, which is how an interrupted restore continues.
//!
//! From cluster version 10 on, the restore first closes every slot to clients, and opens them when the users are in too.

use clap::ArgMatches;
use sunstar_base::{Micros, SlotSet, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_remote::master::MasterClient;

use super::capacity::{CapacityCheck, MemorySettings};
use super::dry_run::check_slots;
use super::progress::wall_time;
use super::reading::{RestorePointSelector, VerifiedBackup};
use super::summary::{Summary, describe};
use super::target_cluster::{NEWEST_BACKUP_SUFFIX, TargetCluster, add_partial_restore_hint};
use super::{arguments, selection, spreading, users_and_settings};

/// A key with a TTL longer than this (a century) is treated as having no TTL.
const FINITE_TTL_MAX: Micros = Micros::from_secs(100 * 365 * 24 * 3_600);

pub(super) fn restore(matches: &ArgMatches) -> Result<Summary, Failure> {
    let store = arguments::open_store_with_keys(matches, &arguments::backup_location(matches))?;
    let (master, replaces) = (MasterClient::from_args(matches), matches.get_flag("replace"));
    // Check the target cluster both before and after reading the backup, because reading may take a long time.
    let query = {
        let mut target = TargetCluster::fetch_slot_states(&master)?;
        if !replaces {
            target.check_empty_or_resuming(None)?;
        }
        target.backup_selection_filter()?
    };
    let (mut backup, origin) =
        selection::select_backup(matches, &store, query, arguments::scratch_bytes_max(matches))?;
    let is_newest = origin.is_scheduled()
        && arguments::restore_point_choice(matches) == RestorePointSelector::Newest;
    let suffix = if is_newest { NEWEST_BACKUP_SUFFIX } else { "" };
    let (id, point) =
        (format!("{:016x}{suffix}", backup.identity.backup_id), backup.restore_point.clone());
    let (slots, totals) = check_slots(&mut backup, &SlotSet::full(), wall_time(), Some(&id))?;
    origin.reject_ambiguous_empty(totals.key_count)?;
    let limits = MemorySettings::read(matches, &master, backup.metadata.as_ref())?;
    let unevictable = if limits.evicts_keys() && limits.evicts_only_volatile() {
        no_ttl_bytes_by_slot(&mut backup)?
    } else {
        Vec::new()
    };
    let slot_bytes: Vec<_> = slots.iter().map(|it| it.bytes).collect();
    let capacity = CapacityCheck::from_cluster(&master, &slot_bytes, &unevictable, &limits)?;
    spreading::spread_slots_to_fit(&master, &capacity, arguments::timeout_from_args(matches))?;
    let eviction_warned = capacity.check(&master)?;
    let mut target = TargetCluster::fetch_slot_states(&master)?;
    (target.checked_slots, target.eviction_warned) = (slots.clone(), eviction_warned);
    if !replaces {
        target.check_empty_or_resuming(Some(&id))?;
    }
    target.close(&id, replaces)?;
    let is_marked = target.clear_stale_slots(&point, &id)?;
    let is_intact =
        target.load_backup(&mut backup, &id, is_marked).map_err(add_partial_restore_hint)?;
    let evicted = if eviction_warned || MemorySettings::read(matches, &master, None)?.evicts_keys()
    {
        target.count_evicted(&mut backup, &slots, &id).map_err(add_partial_restore_hint)?
    } else {
        0
    };
    target.check_marker(&id, is_intact)?;
    if evicted > 0 && !eviction_warned {
        return Err(Failure::general(format!(
            "the restore is unfinished: the cluster has evicted {evicted} of its keys; raise `maxmemory` or --memory, \
             and run the command again with --replace"
        )));
    }
    // The backup's users may lock this command out. Only a closed cluster can then finish by itself.
    let run = target.run;
    if run.is_none() {
        target.finish(false)?;
    }
    let mut json = totals.to_json(&point);
    json["warning"] = backup.time_warning.into();
    let (users, settings) =
        users_and_settings::restore_users_and_settings(matches, &master, backup.metadata, run)?;
    if run.is_some() {
        target.finish(users + settings > 0)?;
    }
    (json["users"], json["settings"]) = (users.into(), settings.into());
    json["evicted_keys"] = evicted.into();
    let loss = (evicted > 0)
        .then(|| format!("\nevicted to stay within `maxmemory`: {evicted} of these keys"));
    let more =
        (users + settings > 0).then(|| format!("\nrestored users: {users}, settings: {settings}"));
    let [loss, more] = [loss, more].map(Option::unwrap_or_default);
    let text = format!("restored {}: {totals}{loss}{more}", describe(&point));
    Ok(origin.add_to_summary(Summary { text, json }))
}

/// Returns, for each slot, the memory used by keys without a TTL.
fn no_ttl_bytes_by_slot(backup: &mut VerifiedBackup) -> Result<Vec<u64>, Failure> {
    let far_future = WallTime(wall_time().0 + FINITE_TTL_MAX.0);
    let (slots, _) = check_slots(backup, &SlotSet::full(), far_future, None)?;
    Ok(slots.iter().map(|it| it.bytes).collect())
}
