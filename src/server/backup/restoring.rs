//! Loading a backup into a running cluster, slot by slot, through the native client.
//!
//! The client finds each slot's group, so the cluster's shape does not matter. A slot that already has the right
//! hash is skipped, which is how an interrupted restore continues.

use std::collections::VecDeque;
use std::fmt::Display;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_backup::{Cut, RESTORE_MARKER as MARKER};
use sunstar_base::call::call_of;
use sunstar_base::{ClusterVersion, Micros, SLOT_COUNT, Slot, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::{Client, Ticket};
use sunstar_client::{ClientError, Command, Rejection, Reply};
use sunstar_kv::{SlotContent, SlotExport};
use sunstar_placement::RunQuery;
use sunstar_remote::asking::Pauses;
use sunstar_remote::master::Master;
use sunstar_remote::version;

use super::capacity::{Capacity, Limits};
use super::dry_run::{self, DryRun};
use super::links::Links;
use super::progress::{backoff, now, sleep_until, wall};
use super::reading::{Choice, Unpacked};
use super::summary::{Summary, describe};
use super::{arguments, choosing, roster, spreading};

/// Follows the backup's ID in the marker if it was chosen as a schedule's newest. The same command then goes on with that
/// backup, even if a newer one has appeared.
const AS_NEWEST: &str = " newest";

const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// How long a new cluster may take to reach the newest cluster version.
const UPGRADE_TIME: Duration = Duration::from_secs(10);

/// The least rest between two surveys, each of which asks for every slot.
const SURVEY_AFTER: Duration = Duration::from_millis(100);

/// How long an emptied cluster may still say that its memory is full.
const FREEING_TIME: Duration = Duration::from_secs(10);

/// A key that lives longer than this, a century, counts as one without a lifetime.
const LIFETIME_MAX: Micros = Micros::from_secs(100 * 365 * 24 * 3_600);

pub(super) fn restore(matches: &ArgMatches) -> Result<Summary, Failure> {
    let store = arguments::store(matches, arguments::location(matches))?;
    let (master, replaces) = (Master::read(matches), matches.get_flag("replace"));
    // Reading the backup may take long, so the cluster is looked at before and after.
    let (version, query) = {
        let mut target = Target::survey(&master)?;
        if !replaces {
            target.check_unused(None)?;
        }
        (version::probe_backup_formats(&mut target.client)?, target.query()?)
    };
    let mut dry_run = DryRun::new(version, wall());
    let (mut backup, origin) =
        choosing::read(matches, &store, query, arguments::scratch_max(matches))?;
    let is_newest = origin.is_scheduled() && arguments::choice(matches) == Choice::Newest;
    let suffix = if is_newest { AS_NEWEST } else { "" };
    let (id, cut) = (format!("{:016x}{suffix}", backup.identity.backup), backup.cut.clone());
    let (mut hashes, mut slot_bytes) = (vec![0; SLOT_COUNT.into()], vec![0; SLOT_COUNT.into()]);
    let checked = backup.for_each_slot("checking", |content| {
        let (slot, export) = (content.slot(), export_of(content, &cut, Some(&id)));
        hashes[slot.position()] = export.content_hash();
        slot_bytes[slot.position()] = dry_run.load(content, &export, cut.dates.of(slot))?.bytes;
        Ok(())
    })?;
    origin.check_intended(checked.keys)?;
    let limits = Limits::read(matches, &master, backup.roster.as_ref())?;
    let lasting = if limits.evicts() && limits.spares_lasting_keys() {
        lasting_bytes(&mut backup, version)?
    } else {
        Vec::new()
    };
    let capacity = Capacity::read(&master, &slot_bytes, &lasting, &limits)?;
    spreading::spread(&master, &capacity, arguments::timeout(matches))?;
    let may_evict = capacity.check(&master)?;
    let mut target = Target { may_evict, ..Target::survey(&master)? };
    if !replaces {
        target.check_unused(Some(&id))?;
    }
    let is_marked = target.make_room(&hashes, &cut, &id)?;
    let mut is_intact = true;
    let totals = backup.for_each_slot("restoring", |content| {
        // Loading this slot puts the marker back, and would hide an earlier flush.
        if is_marked && content.slot() == Slot::of_key(MARKER) {
            is_intact = target.has_marker(&id)?;
        }
        target.load(content, &cut, Some(&id))
    });
    let totals = totals.map_err(as_unfinished)?;
    target.settle(0)?;
    let evicted = if may_evict || Limits::read(matches, &master, None)?.evicts() {
        Target::survey(&master)?.count_evicted(&mut backup, &hashes, &id).map_err(as_unfinished)?
    } else {
        0
    };
    if evicted > 0 && !may_evict {
        target.keep_marked(&id)?;
        return Err(Failure::failed(format!(
            "the restore is unfinished: the cluster has evicted {evicted} of its keys; raise `maxmemory` or --memory, \
             and run the command again with --replace"
        )));
    }
    target.unmark(&id, is_intact)?;
    let mut json = totals.json(&cut);
    json["warning"] = backup.warning.into();
    let (users, settings) = roster::restore(matches, &master, backup.roster)?;
    (json["users"], json["settings"]) = (users.into(), settings.into());
    json["evicted_keys"] = evicted.into();
    let loss = (evicted > 0)
        .then(|| format!("\nevicted to stay within `maxmemory`: {evicted} of these keys"));
    let more =
        (users + settings > 0).then(|| format!("\nrestored users: {users}, settings: {settings}"));
    Ok(origin.added_to(Summary {
        text: format!(
            "restored {}: {totals}{}{}",
            describe(&cut),
            loss.unwrap_or_default(),
            more.unwrap_or_default()
        ),
        json,
    }))
}

/// What each slot takes for its keys without a lifetime.
fn lasting_bytes(backup: &mut Unpacked, version: ClusterVersion) -> Result<Vec<u64>, Failure> {
    let mut dry_run = DryRun::new(version, WallTime(wall().0 + LIFETIME_MAX.0));
    let (cut, mut bytes) = (backup.cut.clone(), vec![0; SLOT_COUNT.into()]);
    backup.for_each_slot("measuring", |content| {
        let (slot, export) = (content.slot(), export_of(content, &cut, None));
        bytes[slot.position()] = dry_run.load(content, &export, cut.dates.of(slot))?.bytes;
        Ok(())
    })?;
    Ok(bytes)
}

/// The cluster that is restored into.
struct Target {
    client: Client,
    /// Each slot before the restore, but with the hash of what was loaded since.
    slots: Vec<SlotState>,
    in_flight: VecDeque<Load>,
    in_flight_bytes: usize,
    /// Whether the user was warned that keys may be evicted.
    may_evict: bool,
}

/// The reply to `SLOTHASH` and `LOADSLOT`.
struct SlotState {
    hash: u64,
    keys: u64,
    /// The slot's time, in milliseconds.
    now: u64,
}

/// A piece on its way.
struct Load {
    ticket: Ticket,
    slot: Slot,
    bytes: usize,
    /// After the last piece: the hash that the slot must have.
    hash: Option<u64>,
    /// The keys of the whole slot.
    keys: u64,
    /// From this time on, the group may have removed keys of earlier pieces, and the hash says nothing.
    first_expiry: Option<u64>,
}

impl Target {
    fn survey(master: &Master) -> Result<Self, Failure> {
        let (mut client, call) = (Links::new(master)?.client()?, call_of(["SLOTHASH"]));
        let begun = now();
        loop {
            let submit = |slot| client.submit(Command::CallSlot { slot, call: &call, reads: true });
            let tickets: Result<Vec<_>, _> = Slot::all().map(submit).collect();
            let tickets = tickets.map_err(Failure::failed)?;
            let states: Vec<_> =
                tickets.into_iter().map(|it| await_state(&mut client, it)).collect();
            match states.into_iter().collect() {
                Ok(slots) => {
                    return Ok(Self {
                        client,
                        slots,
                        in_flight: VecDeque::new(),
                        in_flight_bytes: 0,
                        may_evict: false,
                    });
                }
                Err(_) if begun.elapsed() < UPGRADE_TIME => {
                    sleep_until(now() + backoff(begun.elapsed(), SURVEY_AFTER));
                }
                Err(cause) => {
                    return Err(Failure::failed(format!(
                        "cannot look at the cluster's slots: {cause}; a restore needs a healthy cluster at cluster version 3 or later"
                    )));
                }
            }
        }
    }

    /// What this cluster contributes to the choice among a schedule's backups.
    fn query(&mut self) -> Result<RunQuery, Failure> {
        let marker = self.client.get(MARKER).map_err(Failure::failed)?.value.unwrap_or_default();
        let id = str::from_utf8(&marker).ok().and_then(|it| it.strip_suffix(AS_NEWEST));
        let resumed = id.and_then(|it| u64::from_str_radix(it, 16).ok());
        Ok(RunQuery { source: None, target: Some(self.client.cluster()), resumed })
    }

    /// Accepts a cluster that is empty, or holds an unfinished restore of the backup `id`; `None`: of any.
    fn check_unused(&mut self, id: Option<&str>) -> Result<(), Failure> {
        let keys: u64 = self.slots.iter().map(|slot| slot.keys).sum();
        let marker = self.client.get(MARKER).map_err(Failure::failed)?.value;
        let id = id.unwrap_or_default().trim_end_matches(AS_NEWEST);
        if keys == 0 || marker.is_some_and(|marker| marker.starts_with(id.as_bytes())) {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "the cluster holds {keys} keys; restore into an empty cluster, or delete them with --replace"
        )))
    }

    /// Counts the keys that are missing, but have not expired, in the slots that have lost their hashes.
    fn count_evicted(
        &mut self,
        backup: &mut Unpacked,
        hashes: &[u64],
        id: &str,
    ) -> Result<u64, Failure> {
        // The marker may be evicted too, and is no key of the backup.
        let id = self.client.get(MARKER).map_err(unfinished)?.value.map(|_| id);
        let (slots, cut) = (&self.slots, backup.cut.clone());
        let has_changed = |slot: Slot| slots[slot.position()].hash != hashes[slot.position()];
        let date_ms =
            |slot: Slot| slots[slot.position()].now.saturating_add_signed(cut.dates.of(slot));
        let Some(date_ms) = Slot::all().filter(|&it| has_changed(it)).map(date_ms).max() else {
            return Ok(0);
        };
        let now = WallTime(date_ms.saturating_add(1).saturating_mul(1_000));
        let (mut dry_run, mut lost) =
            (DryRun::new(version::probe_backup_formats(&mut self.client)?, now), 0);
        backup.for_each_slot("comparing", |content| {
            let slot = content.slot();
            if has_changed(slot) {
                let left =
                    dry_run.load(content, &export_of(content, &cut, id), cut.dates.of(slot))?;
                lost += left.keys.saturating_sub(slots[slot.position()].keys);
            }
            Ok(())
        })?;
        Ok(lost)
    }

    /// Sets the marker, and empties the slots that do not have their `hashes`. Old keys in late slots would otherwise
    /// take the memory that early slots need. Returns whether the marker has found room.
    fn make_room(&mut self, hashes: &[u64], cut: &Cut, id: &str) -> Result<bool, Failure> {
        let (mut is_marked, mut emptied) = (self.maybe_mark(id)?, 0_u32);
        for slot in Slot::all() {
            if self.slots[slot.position()].hash != hashes[slot.position()] {
                let empty = SlotContent::new(slot);
                let marker = is_marked.then_some(id);
                self.load(&empty, cut, marker)?;
                // Until the marker fits, a backup would take the half-emptied cluster for whole.
                if !is_marked && self.slots[slot.position()].keys > 0 {
                    emptied += 1;
                    if emptied.is_power_of_two() {
                        self.settle(0)?;
                        is_marked = self.maybe_mark(id)?;
                    }
                }
            }
        }
        self.settle(0)?;
        // Memory that one group frees reaches the others a moment later.
        let mut pauses = Pauses::within(FREEING_TIME);
        while !self.maybe_mark(id)? {
            if !pauses.take_one() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the marker is as this restore has left it. Whoever has removed or changed it has done so to loaded keys too,
    /// as `FLUSHALL` does.
    fn has_marker(&mut self, id: &str) -> Result<bool, Failure> {
        let marker = self.client.get(MARKER).map_err(unfinished)?.value;
        Ok(marker.map_or(self.may_evict, |it| it == id.as_bytes()))
    }

    /// Puts a missing marker back before the restore fails, so that no backup is taken of what is left.
    fn keep_marked(&mut self, id: &str) -> Result<(), Failure> {
        if self.client.get(MARKER).map_err(unfinished)?.value.is_none() {
            self.maybe_mark(id)?;
        }
        Ok(())
    }

    /// Ends the restore. `was_intact`: the marker was in place before its own slot was loaded.
    fn unmark(&mut self, id: &str, was_intact: bool) -> Result<(), Failure> {
        if was_intact && self.has_marker(id)? {
            return self.client.delete(MARKER).map(drop).map_err(unfinished);
        }
        self.keep_marked(id)?;
        Err(Failure::failed(
            "the restore is unfinished: keys were deleted meanwhile, or another restore has begun; keep clients away, \
             and run the command again with --replace",
        ))
    }

    /// A cluster whose memory is full takes no marker.
    fn maybe_mark(&mut self, id: &str) -> Result<bool, Failure> {
        match self.client.put(MARKER, id.as_bytes()) {
            Ok(_) => Ok(true),
            Err(ClientError::Rejected(Rejection::MemoryFull)) => Ok(false),
            Err(error) => Err(unfinished(error)),
        }
    }

    fn load(&mut self, content: &SlotContent, cut: &Cut, id: Option<&str>) -> Result<(), Failure> {
        let (slot, export) = (content.slot(), export_of(content, cut, id));
        let (hash, keys) = (export.content_hash(), export.keys());
        if std::mem::replace(&mut self.slots[slot.position()].hash, hash) == hash {
            return Ok(());
        }
        for (number, (call, is_last)) in dry_run::calls(&export, cut.dates.of(slot)).enumerate() {
            let command = Command::CallSlot { slot, call: &call, reads: false };
            let ticket = self.client.submit(command).map_err(unfinished)?;
            let hash = is_last.then_some(hash);
            let first_expiry = hash.filter(|_| number > 0).and_then(|_| content.first_expiry());
            self.in_flight.push_back(Load {
                ticket,
                slot,
                bytes: call.len(),
                hash,
                keys,
                first_expiry,
            });
            self.in_flight_bytes += call.len();
            // Commands that are in flight together have no order, and the pieces of one slot need it.
            self.settle(if is_last { IN_FLIGHT_BYTES_MAX } else { 0 })?;
        }
        Ok(())
    }

    /// Waits until at most `bytes` are in flight.
    fn settle(&mut self, bytes: usize) -> Result<(), Failure> {
        while self.in_flight_bytes > bytes {
            let load = self.in_flight.pop_front().expect("its bytes are counted");
            self.in_flight_bytes -= load.bytes;
            let failed = |cause: &str| unfinished(format!("slot {}: {cause}", load.slot));
            let state =
                await_state(&mut self.client, load.ticket).map_err(|cause| failed(&cause))?;
            let has_expired = load.first_expiry.is_some_and(|expiry| expiry <= state.now);
            let has_evicted = self.may_evict && state.keys < load.keys;
            if load.hash.is_some_and(|hash| hash != state.hash) && !has_expired && !has_evicted {
                return Err(failed(
                    "it differs from the backup (is a client writing, or `maxmemory` too low?)",
                ));
            }
        }
        Ok(())
    }
}

/// `id` is the value of the marker, if there is one.
fn export_of(content: &SlotContent, cut: &Cut, id: Option<&str>) -> SlotExport {
    // The first piece empties the slot, so it must bring the marker back.
    let marker =
        id.filter(|_| content.slot() == Slot::of_key(MARKER)).map(|id| (MARKER, id.as_bytes()));
    content.to_restore(cut.time.0, marker)
}

fn await_state(client: &mut Client, ticket: Ticket) -> Result<SlotState, String> {
    let answer = client.wait(ticket).map_err(|error| error.to_string())?;
    let fields = match Reply::read(&answer.value) {
        Some(Reply::Error(error)) => return Err(error),
        Some(Reply::Array(fields)) => fields,
        _ => Vec::new(),
    };
    let [Reply::Integer(hash), Reply::Integer(keys), Reply::Integer(now)] = fields[..] else {
        return Err("the reply is malformed".to_owned());
    };
    let [hash, keys, now] = [hash, keys, now].map(i64::cast_unsigned);
    Ok(SlotState { hash, keys, now })
}

fn unfinished(cause: impl Display) -> Failure {
    let text = format!("the restore is unfinished: {cause}; run the command again to continue");
    Failure { covers_leftovers: true, ..Failure::failed(text) }
}

/// The store and the scratch file can still fail after the cluster has changed.
fn as_unfinished(failure: Failure) -> Failure {
    if failure.covers_leftovers { failure } else { unfinished(failure.text) }
}
