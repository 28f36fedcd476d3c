//! Loading a backup into a running cluster, slot by slot, through the native client.
//!
//! The client finds each slot's group, so the cluster's shape does not matter. A slot that already has the right
//! hash is skipped, which is how an interrupted restore continues.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_backup::{RESTORE_MARKER as MARKER, RestorePoint};
use sunstar_base::call::call_of;
use sunstar_base::{ClusterVersion, Micros, SLOT_COUNT, Slot, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::{Client, Ticket};
use sunstar_client::{ClientError, Command, Rejection, Reply};
use sunstar_kv::{SlotContent, SlotExport};
use sunstar_placement::BackupFilter;
use sunstar_remote::admin_request::PollTimer;
use sunstar_remote::master::MasterClient;
use sunstar_remote::version;

use super::capacity::{CapacityCheck, MemorySettings};
use super::dry_run::{self, DryRun};
use super::link_pool::LinkPool;
use super::progress::{backoff, now, sleep_until, wall_time};
use super::reading::{RestorePointSelector, VerifiedBackup};
use super::summary::{Summary, describe};
use super::{arguments, selection, spreading, users_and_settings};

/// A running restore stores its backup's ID in a marker key. This suffix means that the backup was chosen as the newest
/// scheduled one, so a rerun resumes it even if a newer one has appeared since.
const NEWEST_BACKUP_SUFFIX: &str = " newest";

const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// How long a new cluster may take to reach the newest cluster version.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum delay before retrying to read every slot's content hash (`SLOTHASH`) from the target cluster.
const SLOTHASH_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long an emptied cluster may still report that its memory is full.
const MEMORY_RECLAIM_TIMEOUT: Duration = Duration::from_secs(10);

/// A key with a TTL longer than this (a century) is treated as having no TTL.
const FINITE_TTL_MAX: Micros = Micros::from_secs(100 * 365 * 24 * 3_600);

pub(super) fn restore(matches: &ArgMatches) -> Result<Summary, Failure> {
    let store = arguments::open_store(matches, &arguments::backup_location(matches))?;
    let (master, replaces) = (MasterClient::from_args(matches), matches.get_flag("replace"));
    // Check the target cluster both before and after reading the backup, because reading may take a long time.
    let (version, query) = {
        let mut target = TargetCluster::fetch_slot_states(&master)?;
        if !replaces {
            target.check_empty_or_resuming(None)?;
        }
        (version::probe_version_by_backups(&mut target.client)?, target.backup_selection_filter()?)
    };
    let mut dry_run = DryRun::new(version, wall_time());
    let (mut backup, origin) =
        selection::select_backup(matches, &store, query, arguments::scratch_bytes_max(matches))?;
    let is_newest = origin.is_scheduled()
        && arguments::restore_point_choice(matches) == RestorePointSelector::Newest;
    let suffix = if is_newest { NEWEST_BACKUP_SUFFIX } else { "" };
    let (id, point) =
        (format!("{:016x}{suffix}", backup.identity.backup_id), backup.restore_point.clone());
    let (mut hashes, mut slot_bytes) = (vec![0; SLOT_COUNT.into()], vec![0; SLOT_COUNT.into()]);
    let checked = backup.for_each_slot("checking", |content| {
        let (slot, export) = (content.slot(), build_slot_export(content, &point, Some(&id)));
        hashes[slot.position()] = export.content_hash();
        slot_bytes[slot.position()] =
            dry_run.load(content, &export, point.wall_clock_offsets.get(slot))?.bytes;
        Ok(())
    })?;
    origin.reject_ambiguous_empty(checked.key_count)?;
    let limits = MemorySettings::read(matches, &master, backup.metadata.as_ref())?;
    let unevictable = if limits.evicts_keys() && limits.evicts_only_volatile() {
        no_ttl_bytes_by_slot(&mut backup, version)?
    } else {
        Vec::new()
    };
    let capacity = CapacityCheck::from_cluster(&master, &slot_bytes, &unevictable, &limits)?;
    spreading::spread_slots_to_fit(&master, &capacity, arguments::timeout_from_args(matches))?;
    let eviction_warned = capacity.check(&master)?;
    let mut target =
        TargetCluster { eviction_warned, ..TargetCluster::fetch_slot_states(&master)? };
    if !replaces {
        target.check_empty_or_resuming(Some(&id))?;
    }
    let is_marked = target.clear_stale_slots(&hashes, &point, &id)?;
    let mut is_intact = true;
    let totals = backup.for_each_slot("restoring", |content| {
        // A missing restore marker key reveals a client's `FLUSHALL`. Check now, before loading this slot rewrites it.
        if is_marked && content.slot() == Slot::of_key(MARKER) {
            is_intact = target.is_marker_intact(&id)?;
        }
        target.load_slot(content, &point, Some(&id))
    });
    let totals = totals.map_err(add_partial_restore_hint)?;
    target.drain_in_flight(0)?;
    let evicted = if eviction_warned || MemorySettings::read(matches, &master, None)?.evicts_keys()
    {
        let mut rescanned = TargetCluster::fetch_slot_states(&master)?;
        rescanned.count_evicted(&mut backup, &hashes, &id).map_err(add_partial_restore_hint)?
    } else {
        0
    };
    if evicted > 0 && !eviction_warned {
        target.ensure_restore_marker(&id)?;
        return Err(Failure::general(format!(
            "the restore is unfinished: the cluster has evicted {evicted} of its keys; raise `maxmemory` or --memory, \
             and run the command again with --replace"
        )));
    }
    target.mark_restore_done(&id, is_intact)?;
    let mut json = totals.to_json(&point);
    json["warning"] = backup.time_warning.into();
    let (users, settings) =
        users_and_settings::restore_users_and_settings(matches, &master, backup.metadata)?;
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
fn no_ttl_bytes_by_slot(
    backup: &mut VerifiedBackup,
    version: ClusterVersion,
) -> Result<Vec<u64>, Failure> {
    let mut dry_run = DryRun::new(version, WallTime(wall_time().0 + FINITE_TTL_MAX.0));
    let (point, mut bytes) = (backup.restore_point.clone(), vec![0; SLOT_COUNT.into()]);
    backup.for_each_slot("measuring", |content| {
        let (slot, export) = (content.slot(), build_slot_export(content, &point, None));
        bytes[slot.position()] =
            dry_run.load(content, &export, point.wall_clock_offsets.get(slot))?.bytes;
        Ok(())
    })?;
    Ok(bytes)
}

struct TargetCluster {
    client: Client,
    /// Each slot's state before the restore, except that the hash is updated as the slot is loaded.
    slot_states: Vec<SlotState>,
    in_flight: VecDeque<PendingSlotLoad>,
    in_flight_bytes: usize,
    /// Whether the user was warned that keys may be evicted.
    eviction_warned: bool,
}

/// A slot's hash, key count and time, as returned by the internal `SLOTHASH` and `LOADSLOT` commands.
struct SlotState {
    hash: u64,
    key_count: u64,
    /// The current time in the group that owns the slot, in milliseconds.
    now_ms: u64,
}

/// An in-flight `LOADSLOT` command.
struct PendingSlotLoad {
    ticket: Ticket,
    slot: Slot,
    bytes: usize,
    /// The content hash that the slot must have once this piece is loaded. Set only for the slot's last piece.
    expected_hash: Option<u64>,
    /// The number of keys in the whole slot.
    key_count: u64,
    /// The earliest key expiry in the slot. Once it has passed, loaded keys may be gone, so the hash is not checked.
    first_expiry: Option<u64>,
}

impl TargetCluster {
    fn fetch_slot_states(master: &MasterClient) -> Result<Self, Failure> {
        let (mut client, call) = (LinkPool::new(master)?.connect_client()?, call_of(["SLOTHASH"]));
        let started = now();
        loop {
            let submit = |slot| client.submit(Command::CallSlot { slot, call: &call, reads: true });
            let tickets: Result<Vec<_>, _> = Slot::all().map(submit).collect();
            let tickets = tickets.map_err(Failure::general)?;
            let states: Vec<_> =
                tickets.into_iter().map(|it| await_slot_state(&mut client, it)).collect();
            match states.into_iter().collect() {
                Ok(slot_states) => {
                    return Ok(Self {
                        client,
                        slot_states,
                        in_flight: VecDeque::new(),
                        in_flight_bytes: 0,
                        eviction_warned: false,
                    });
                }
                Err(_) if started.elapsed() < UPGRADE_TIMEOUT => {
                    sleep_until(now() + backoff(started.elapsed(), SLOTHASH_RETRY_DELAY));
                }
                Err(cause) => {
                    return Err(Failure::general(format!(
                        "cannot look at the cluster's slots: {cause}; a restore needs a healthy cluster at cluster version 3 or later"
                    )));
                }
            }
        }
    }

    /// Builds the criteria for selecting a scheduled backup: this cluster's ID and any partly restored backup.
    fn backup_selection_filter(&mut self) -> Result<BackupFilter, Failure> {
        let marker = self.client.get(MARKER).map_err(Failure::general)?.value.unwrap_or_default();
        let id = str::from_utf8(&marker).ok().and_then(|it| it.strip_suffix(NEWEST_BACKUP_SUFFIX));
        let resumed_backup_id = id.and_then(|it| u64::from_str_radix(it, 16).ok());
        let target_cluster = Some(self.client.cluster());
        Ok(BackupFilter { source: None, target_cluster, resumed_backup_id })
    }

    /// Fails unless the cluster is empty or holds an unfinished restore of backup `id` (of any backup, if `None`).
    fn check_empty_or_resuming(&mut self, id: Option<&str>) -> Result<(), Failure> {
        let keys: u64 = self.slot_states.iter().map(|slot| slot.key_count).sum();
        let marker = self.client.get(MARKER).map_err(Failure::general)?.value;
        let id = id.unwrap_or_default().trim_end_matches(NEWEST_BACKUP_SUFFIX);
        if keys == 0 || marker.is_some_and(|marker| marker.starts_with(id.as_bytes())) {
            return Ok(());
        }
        Err(Failure::general(format!(
            "the cluster holds {keys} keys; restore into an empty cluster, or delete them with --replace"
        )))
    }

    /// Counts the keys that are missing but not expired, in the slots whose hash differs from `hashes`.
    fn count_evicted(
        &mut self,
        backup: &mut VerifiedBackup,
        hashes: &[u64],
        id: &str,
    ) -> Result<u64, Failure> {
        // A leader of an older release may evict the marker too, which must not count as a key of the backup.
        let id = self.client.get(MARKER).map_err(partial_restore_error)?.value.map(|_| id);
        let (slots, point) = (&self.slot_states, backup.restore_point.clone());
        let has_changed = |slot: Slot| slots[slot.position()].hash != hashes[slot.position()];
        let date_ms = |slot: Slot| {
            slots[slot.position()].now_ms.saturating_add_signed(point.wall_clock_offsets.get(slot))
        };
        let Some(date_ms) = Slot::all().filter(|&it| has_changed(it)).map(date_ms).max() else {
            return Ok(0);
        };
        let now = WallTime(date_ms.saturating_add(1).saturating_mul(1_000));
        let (mut dry_run, mut lost) =
            (DryRun::new(version::probe_version_by_backups(&mut self.client)?, now), 0);
        backup.for_each_slot("comparing", |content| {
            let slot = content.slot();
            if has_changed(slot) {
                let export = build_slot_export(content, &point, id);
                let left = dry_run.load(content, &export, point.wall_clock_offsets.get(slot))?;
                lost += left.key_count.saturating_sub(slots[slot.position()].key_count);
            }
            Ok(())
        })?;
        Ok(lost)
    }

    /// Sets the restore-in-progress marker key and empties the slots that do not match `hashes`, so that old keys do
    /// not occupy memory that the restore needs. Returns whether the marker could be set.
    fn clear_stale_slots(
        &mut self,
        hashes: &[u64],
        point: &RestorePoint,
        id: &str,
    ) -> Result<bool, Failure> {
        let (mut is_marked, mut emptied) = (self.try_mark_restoring(id)?, 0_u32);
        for slot in Slot::all() {
            if self.slot_states[slot.position()].hash != hashes[slot.position()] {
                let empty = SlotContent::new(slot);
                let marker = is_marked.then_some(id);
                self.load_slot(&empty, point, marker)?;
                // Retry writing the restore-in-progress key, or a backup would treat the half-emptied cluster as complete.
                if !is_marked && self.slot_states[slot.position()].key_count > 0 {
                    emptied += 1;
                    if emptied.is_power_of_two() {
                        self.drain_in_flight(0)?;
                        is_marked = self.try_mark_restoring(id)?;
                    }
                }
            }
        }
        self.drain_in_flight(0)?;
        // Memory freed by one group becomes available to other groups only after a delay.
        let mut timer = PollTimer::with_timeout(MEMORY_RECLAIM_TIMEOUT);
        while !self.try_mark_restoring(id)? {
            if !timer.wait() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether the restore-in-progress marker key is unchanged. A command that removed or changed it, such as
    /// `FLUSHALL`, has affected the loaded keys too.
    fn is_marker_intact(&mut self, id: &str) -> Result<bool, Failure> {
        let marker = self.client.get(MARKER).map_err(partial_restore_error)?.value;
        Ok(marker.map_or(self.eviction_warned, |it| it == id.as_bytes()))
    }

    /// Rewrites the restore-in-progress key if it is missing, so that a failed restore's data is not backed up.
    fn ensure_restore_marker(&mut self, id: &str) -> Result<(), Failure> {
        if self.client.get(MARKER).map_err(partial_restore_error)?.value.is_none() {
            self.try_mark_restoring(id)?;
        }
        Ok(())
    }

    /// Deletes the restore-in-progress marker key. Fails if a client changed it, now or earlier (`was_intact` is false).
    fn mark_restore_done(&mut self, id: &str, was_intact: bool) -> Result<(), Failure> {
        if was_intact && self.is_marker_intact(id)? {
            return self.client.delete(MARKER).map(drop).map_err(partial_restore_error);
        }
        self.ensure_restore_marker(id)?;
        Err(Failure::general(
            "the restore is unfinished: keys were deleted meanwhile, or another restore has begun; keep clients away, \
             and run the command again with --replace",
        ))
    }

    /// Writes the key that marks a restore as in progress. Returns false if the cluster's memory is full.
    fn try_mark_restoring(&mut self, id: &str) -> Result<bool, Failure> {
        match self.client.put(MARKER, id.as_bytes()) {
            Ok(_) => Ok(true),
            Err(ClientError::Rejected(Rejection::MemoryFull)) => Ok(false),
            Err(error) => Err(partial_restore_error(error)),
        }
    }

    fn load_slot(
        &mut self,
        content: &SlotContent,
        point: &RestorePoint,
        id: Option<&str>,
    ) -> Result<(), Failure> {
        let (slot, export) = (content.slot(), build_slot_export(content, point, id));
        let (hash, key_count) = (export.content_hash(), export.key_count());
        if std::mem::replace(&mut self.slot_states[slot.position()].hash, hash) == hash {
            return Ok(());
        }
        let commands = dry_run::loadslot_commands(&export, point.wall_clock_offsets.get(slot));
        for (number, (call, is_last)) in commands.enumerate() {
            let command = Command::CallSlot { slot, call: &call, reads: false };
            let ticket = self.client.submit(command).map_err(partial_restore_error)?;
            let expected_hash = is_last.then_some(hash);
            let first_expiry =
                expected_hash.filter(|_| number > 0).and_then(|_| content.first_expiry());
            let bytes = call.len();
            let load =
                PendingSlotLoad { ticket, slot, bytes, expected_hash, key_count, first_expiry };
            self.in_flight.push_back(load);
            self.in_flight_bytes += bytes;
            // Wait after each piece but the last: concurrent commands are unordered, and a slot's pieces must apply in
            // order.
            self.drain_in_flight(if is_last { IN_FLIGHT_BYTES_MAX } else { 0 })?;
        }
        Ok(())
    }

    /// Waits for pending slot loads to complete, until at most `bytes` of slot data are in flight.
    fn drain_in_flight(&mut self, bytes: usize) -> Result<(), Failure> {
        while self.in_flight_bytes > bytes {
            let load = self.in_flight.pop_front().expect("its bytes are counted");
            self.in_flight_bytes -= load.bytes;
            let failed =
                |cause: &str| partial_restore_error(format!("slot {}: {cause}", load.slot));
            let state =
                await_slot_state(&mut self.client, load.ticket).map_err(|cause| failed(&cause))?;
            let has_expired = load.first_expiry.is_some_and(|expiry| expiry <= state.now_ms);
            let has_evicted = self.eviction_warned && state.key_count < load.key_count;
            let differs = load.expected_hash.is_some_and(|hash| hash != state.hash);
            if differs && !has_expired && !has_evicted {
                return Err(failed(
                    "it differs from the backup (is a client writing, or `maxmemory` too low?)",
                ));
            }
        }
        Ok(())
    }
}

/// Prepares a slot's content for loading. `id` is the value of the restore-in-progress key, if it is to be included.
fn build_slot_export(content: &SlotContent, point: &RestorePoint, id: Option<&str>) -> SlotExport {
    // Loading a slot first empties it, so the restore-in-progress marker key must be part of the loaded data.
    let marker =
        id.filter(|_| content.slot() == Slot::of_key(MARKER)).map(|id| (MARKER, id.as_bytes()));
    content.export_for_restore(point.time.0, marker)
}

fn await_slot_state(client: &mut Client, ticket: Ticket) -> Result<SlotState, String> {
    let answer = client.wait(ticket).map_err(|error| error.to_string())?;
    let fields = match Reply::read(&answer.value) {
        Some(Reply::Error(error)) => return Err(error),
        Some(Reply::Array(fields)) => fields,
        _ => Vec::new(),
    };
    let [Reply::Integer(hash), Reply::Integer(key_count), Reply::Integer(now_ms)] = fields[..]
    else {
        return Err("the reply is malformed".to_owned());
    };
    let [hash, key_count, now_ms] = [hash, key_count, now_ms].map(i64::cast_unsigned);
    Ok(SlotState { hash, key_count, now_ms })
}

fn partial_restore_error(cause: impl Display) -> Failure {
    let text = format!("the restore is unfinished: {cause}; run the command again to continue");
    Failure { has_cleanup_hint: true, ..Failure::general(text) }
}

/// Adds to an error that the restore is unfinished. Reading the backup or temporary file can fail mid-restore.
fn add_partial_restore_hint(failure: Failure) -> Failure {
    if failure.has_cleanup_hint { failure } else { partial_restore_error(failure.text) }
}
