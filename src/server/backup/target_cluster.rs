//! The cluster that a restore loads: the state of its slots, the marker of an unfinished restore, and the calls in flight.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use sunstar_backup::{Load, LoadQueue, RESTORE_MARKER as MARKER, RestorePoint, SentLoad, loads_of};
use sunstar_base::call::call_of;
use sunstar_base::restore::{CLOSING, call_in_run};
use sunstar_base::{Micros, Slot, SlotSet, Time, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::{Client, Ticket};
use sunstar_client::{ClientError, Command, Options, Rejection, Reply};
use sunstar_kv::{PIECE_TOO_EARLY, StreamingSlotExport};
use sunstar_placement::BackupFilter;
use sunstar_remote::admin_request::PollTimer;
use sunstar_remote::master::MasterClient;

use super::dry_run::{CheckedSlot, check_slots};
use super::link_pool::LinkPool;
use super::loads::read_loads;
use super::progress::{backoff, log, now, sleep_until};
use super::reading::VerifiedBackup;
use super::spool::with_tmpdir_hint;

/// A running restore stores its backup's ID in a marker key. This suffix means that the backup was chosen as the newest
/// scheduled one, so a rerun resumes it even if a newer one has appeared since.
pub(super) const NEWEST_BACKUP_SUFFIX: &str = " newest";

/// How many batches of calls are prepared during the wait for a reply.
const READ_AHEAD_BATCHES: usize = 16;

/// How long a new cluster may take to reach the newest cluster version.
const UPGRADE_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum delay before retrying to read every slot's content hash (`SLOTHASH`) from the target cluster.
const SLOTHASH_RETRY_DELAY: Duration = Duration::from_millis(100);

/// How long an emptied cluster may still report that its memory is full.
const MEMORY_RECLAIM_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a cluster takes to open by itself once it has the backup's users.
const SELF_OPENING_TIME: Duration = Duration::from_secs(6);

const MALFORMED_REPLY: &str = "the reply is malformed";

pub(super) struct TargetCluster {
    pub(super) client: Client,
    /// The number under which this command has closed the slots to clients. `None` before, and below cluster version 10.
    pub(super) run: Option<u64>,
    /// Each slot's state before the restore, except that the hash is updated when the slot is emptied.
    slot_states: Vec<SlotState>,
    /// What each slot is to become.
    pub(super) checked_slots: Vec<CheckedSlot>,
    pub(super) queue: LoadQueue,
    in_flight: VecDeque<(Ticket, SentLoad)>,
    /// How many of those mark their last key.
    marking_count: usize,
    started: Instant,
    /// Whether the user was warned that keys may be evicted.
    pub(super) eviction_warned: bool,
}

/// A slot's hash, key count and time, as returned by the internal `SLOTHASH` and `LOADSLOT` commands.
struct SlotState {
    hash: u64,
    key_count: u64,
    /// The current time in the group that owns the slot, in milliseconds.
    now_ms: u64,
}

impl TargetCluster {
    pub(super) fn fetch_slot_states(master: &MasterClient) -> Result<Self, Failure> {
        // The queue has its own window. Even at its smallest, that takes a while on a narrow link.
        let options = Options { frames_in_flight_max: 256, ..Options::default() }
            .with_request_timeout(Duration::from_secs(20))
            .with_operation_timeout(Duration::from_mins(1));
        let (mut client, call) =
            (LinkPool::new(master)?.connect_client(options)?, call_of(["SLOTHASH"]));
        let started = now();
        loop {
            match call_all_slots(&mut client, &call, true, slot_state_of) {
                Ok(slot_states) => {
                    return Ok(Self {
                        client,
                        run: None,
                        slot_states,
                        checked_slots: Vec::new(),
                        queue: LoadQueue::default(),
                        in_flight: VecDeque::new(),
                        marking_count: 0,
                        started,
                        eviction_warned: false,
                    });
                }
                Err(_) if started.elapsed() < UPGRADE_TIMEOUT => {
                    sleep_until(now() + backoff(started.elapsed(), SLOTHASH_RETRY_DELAY));
                }
                Err(cause) => {
                    return Err(Failure::general(format!(
                        "cannot look at the cluster's slots: {cause}; a restore needs a healthy cluster"
                    )));
                }
            }
        }
    }

    /// Builds the criteria for selecting a scheduled backup: this cluster's ID and any partly restored backup.
    pub(super) fn backup_selection_filter(&mut self) -> Result<BackupFilter, Failure> {
        let marker = self.client.get(MARKER).map_err(Failure::general)?.value.unwrap_or_default();
        let id = str::from_utf8(&marker).ok().and_then(|it| it.strip_suffix(NEWEST_BACKUP_SUFFIX));
        let resumed_backup_id = id.and_then(|it| u64::from_str_radix(it, 16).ok());
        let target_cluster = Some(self.client.cluster());
        Ok(BackupFilter { source: None, target_cluster, resumed_backup_id })
    }

    /// Fails unless the cluster is empty or holds an unfinished restore of backup `id` (of any backup, if `None`).
    pub(super) fn check_empty_or_resuming(&mut self, id: Option<&str>) -> Result<(), Failure> {
        let marker = self.client.get(MARKER).map_err(Failure::general)?.value;
        let is_closing = marker.as_deref() == Some(CLOSING);
        let keys: u64 = self.slot_states.iter().map(|slot| slot.key_count).sum();
        let id = id.unwrap_or_default().trim_end_matches(NEWEST_BACKUP_SUFFIX);
        // What an interrupted run has closed is judged once this one has closed it too, and can open it again.
        if keys == 0
            || is_closing && (keys == 1 || self.run.is_none())
            || marker.is_some_and(|marker| marker.starts_with(id.as_bytes()))
        {
            return Ok(());
        }
        Err(Failure::general(format!(
            "the cluster holds {} keys; restore into an empty cluster, or delete them with --replace",
            keys - u64::from(is_closing)
        )))
    }

    /// Closes all slots to clients, if the cluster can, and looks at them again. Unless the restore `replaces` what it
    /// finds, it then fails rather than delete anything, and opens the slots again.
    pub(super) fn close(&mut self, id: &str, replaces: bool) -> Result<(), Failure> {
        let run = fastrand::u64(1..);
        let close = call_in_run(run, &call_of(["CLOSE"]));
        // The marker's slot goes first, because the gateways open any slot that they find closed without the marker.
        match call_slot(&mut self.client, Slot::of_key(MARKER), &close) {
            Ok(Reply::Error(error)) if error.starts_with("ERR unknown command") => return Ok(()),
            reply => reply.and_then(number_of).map_err(partial_restore_error)?,
        };
        self.run = Some(run);
        let definitions = call_all_slots(&mut self.client, &close, false, number_of)
            .map_err(partial_restore_error)?;
        self.rescan()?;
        if replaces {
            return Ok(());
        }
        let is_closing = self.marker()?.as_deref() == Some(CLOSING);
        let mut slots = definitions.iter().zip(&self.checked_slots);
        let verdict = if is_closing
            && slots.any(|(&own, it)| own != 0 && own != it.definitions_hash)
        {
            Err(Failure::general(
                "the cluster has other functions, loaded scripts or feeds than the backup; restore into an empty \
                 cluster, or delete them with --replace",
            ))
        } else {
            self.check_empty_or_resuming(Some(id))
        };
        if verdict.is_err() && is_closing {
            self.finish(false)?;
        }
        verdict
    }

    /// Deletes the marker, which ends the restore, and opens the slots. If it `has_stored_users`, the command may have
    /// lost its rights, and the cluster does both by itself.
    pub(super) fn finish(&mut self, has_stored_users: bool) -> Result<(), Failure> {
        let Some(run) = self.run else {
            return self.client.delete(MARKER).map(drop).map_err(partial_restore_error);
        };
        let [end, open] =
            [call_of([b"DEL", MARKER]), call_of(["OPEN"])].map(|it| call_in_run(run, &it));
        let ended = call_slot(&mut self.client, Slot::of_key(MARKER), &end);
        if has_stored_users && let Err(cause) = &ended {
            log(&format!("all is restored, and the cluster opens without this command: {cause}"));
            sleep_until(now() + SELF_OPENING_TIME);
            return Ok(());
        }
        // The cluster may have deleted the marker first.
        if let Err(cause) = ended.and_then(number_of)
            && (!has_stored_users || self.marker()?.is_some())
        {
            return Err(partial_restore_error(cause));
        }
        if let Err(cause) = call_all_slots(&mut self.client, &open, false, Ok) {
            log(&format!("warning: some groups will open only when they answer again: {cause}"));
        }
        Ok(())
    }

    /// Fetches every slot's state again.
    fn rescan(&mut self) -> Result<(), Failure> {
        let (call, reads) = (self.in_run(&call_of(["SLOTHASH"])).into_owned(), self.run.is_none());
        let states = call_all_slots(&mut self.client, &call, reads, slot_state_of);
        self.slot_states = states.map_err(partial_restore_error)?;
        Ok(())
    }

    /// Returns `call` as a closed slot takes it.
    fn in_run<'a>(&self, call: &'a [u8]) -> Cow<'a, [u8]> {
        self.run.map_or(call.into(), |run| call_in_run(run, call).into())
    }

    fn marker(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        Ok(self.client.get(MARKER).map_err(partial_restore_error)?.value)
    }

    /// Counts the keys that are missing but not expired, in the slots whose hash is not the `checked` one.
    pub(super) fn count_evicted(
        &mut self,
        backup: &mut VerifiedBackup,
        checked: &[CheckedSlot],
        id: &str,
    ) -> Result<u64, Failure> {
        self.rescan()?;
        let (slots, point) = (&self.slot_states, backup.restore_point.clone());
        let has_changed = |slot: Slot| slots[slot.position()].hash != checked[slot.position()].hash;
        let date_ms = |slot: Slot| {
            slots[slot.position()].now_ms.saturating_add_signed(point.wall_clock_offsets.get(slot))
        };
        let Some(date_ms) = Slot::all().filter(|&it| has_changed(it)).map(date_ms).max() else {
            return Ok(0);
        };
        let now = WallTime(date_ms.saturating_add(1).saturating_mul(1_000));
        let changed = Slot::all().filter(|&it| has_changed(it)).collect();
        let (left, _) = check_slots(backup, &changed, now, Some(id))?;
        Ok(left
            .iter()
            .zip(slots)
            .map(|(left, it)| left.key_count.saturating_sub(it.key_count))
            .sum())
    }

    /// Sets the restore-in-progress marker key and empties the slots that do not match the backup, so that old keys do
    /// not occupy memory that the restore needs. Returns whether the marker could be set.
    pub(super) fn clear_stale_slots(
        &mut self,
        point: &RestorePoint,
        id: &str,
    ) -> Result<bool, Failure> {
        let is_retry = self.marker()?.is_some();
        let (mut is_marked, mut emptied) = (self.try_mark_restoring(id)?, 0_u32);
        // In a cluster that is not closed, an emptied slot tells its readers that their feed is gone. Only a lack of
        // memory is worth that.
        let keeps_feeds = is_marked && !is_retry;
        for slot in Slot::all() {
            let is_kept = keeps_feeds && self.checked_slots[slot.position()].has_feeds;
            if self.differs(slot) && !is_kept {
                self.clear_slot(slot, point, is_marked.then_some(id))?;
                // Retry writing the restore-in-progress key, or a backup would treat the half-emptied cluster as complete.
                if !is_marked && self.slot_states[slot.position()].key_count > 0 {
                    emptied += 1;
                    if emptied.is_power_of_two() {
                        self.await_all_replies()?;
                        is_marked = self.try_mark_restoring(id)?;
                    }
                }
            }
        }
        self.await_all_replies()?;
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
        Ok(self.marker()?.is_some_and(|it| it == id.as_bytes()))
    }

    /// Fails if a client has changed the restore-in-progress marker key, now or earlier (`was_intact` is false).
    pub(super) fn check_marker(&mut self, id: &str, was_intact: bool) -> Result<(), Failure> {
        if was_intact && self.is_marker_intact(id)? {
            return Ok(());
        }
        // Without a marker, the data of this failed restore could be backed up.
        if self.marker()?.is_none() {
            self.try_mark_restoring(id)?;
        }
        Err(Failure::general(
            "the restore is unfinished: keys were deleted meanwhile, or another restore has begun; keep clients away, \
             and run the command again with --replace",
        ))
    }

    /// Writes the key that marks a restore as in progress. Returns false if the cluster's memory is full.
    fn try_mark_restoring(&mut self, id: &str) -> Result<bool, Failure> {
        if let Some(run) = self.run {
            let mark = call_in_run(run, &call_of([b"MARK", id.as_bytes()]));
            return match call_slot(&mut self.client, Slot::of_key(MARKER), &mark) {
                Ok(Reply::Error(cause)) | Err(cause) => Err(partial_restore_error(cause)),
                Ok(_) => Ok(true),
            };
        }
        match self.client.put(MARKER, id.as_bytes()) {
            Ok(_) => Ok(true),
            Err(ClientError::Rejected(Rejection::MemoryFull)) => Ok(false),
            Err(error) => Err(partial_restore_error(error)),
        }
    }

    /// Loads the slots that differ from the backup. Returns false if the marker, which `is_marked` says was set, had changed.
    pub(super) fn load_backup(
        &mut self,
        backup: &mut VerifiedBackup,
        id: &str,
        is_marked: bool,
    ) -> Result<bool, Failure> {
        let stale: SlotSet = Slot::all().filter(|&it| self.differs(it)).collect();
        // Several threads would put the calls of other slots between a value's parts.
        let threads_max = if self.eviction_warned { 1 } else { usize::MAX };
        // Reading may stall for longer than a call's timeout, so it has threads of its own.
        thread::scope(|scope| {
            let (sender, batches) = sync_channel(READ_AHEAD_BATCHES);
            let reader = scope.spawn(move || read_loads(backup, &stale, id, threads_max, &sender));
            let mut is_intact = true;
            while let Some(batch) = self.await_batch(&batches)? {
                for load in batch {
                    // A missing marker reveals a client's `FLUSHALL`. Check now, before loading this slot rewrites it.
                    if is_marked && (load.slot, load.piece.sequence) == (Slot::of_key(MARKER), 0) {
                        is_intact = self.is_marker_intact(id)?;
                    }
                    let is_last = load.piece.slot_hash.is_some();
                    self.queue.push(load);
                    // Nothing else is loaded between a value's parts, or it could evict the first and leave only the rest.
                    if self.eviction_warned && !is_last {
                        self.await_all_replies()?;
                    }
                }
            }
            reader.join().expect("reading does not panic").map(|()| is_intact)
        })
    }

    /// Goes on loading until there is a batch, and room for it. Returns `None` when all are loaded.
    fn await_batch(&mut self, batches: &Receiver<Vec<Load>>) -> Result<Option<Vec<Load>>, Failure> {
        while !self.queue.is_empty() {
            if self.queue.has_room()
                && let Ok(batch) = batches.try_recv()
            {
                return Ok(Some(batch));
            }
            self.await_reply()?;
        }
        Ok(batches.recv().ok())
    }

    fn differs(&self, slot: Slot) -> bool {
        self.slot_states[slot.position()].hash != self.checked_slots[slot.position()].hash
    }

    fn clear_slot(
        &mut self,
        slot: Slot,
        point: &RestorePoint,
        id: Option<&str>,
    ) -> Result<(), Failure> {
        let empty = StreamingSlotExport::from_pieces(slot, &|_| Ok(None)).expect("nothing is read");
        let load =
            with_tmpdir_hint(loads_of(&empty, point, id).next().expect("a slot has a piece"))?;
        let hash = load.piece.slot_hash.expect("it is the only piece");
        if std::mem::replace(&mut self.slot_states[slot.position()].hash, hash) != hash {
            self.queue.push(load);
        }
        Ok(())
    }

    fn await_all_replies(&mut self) -> Result<(), Failure> {
        while !self.queue.is_empty() {
            self.await_reply()?;
        }
        Ok(())
    }

    /// Sends the calls that may be sent, and checks the reply to the oldest.
    fn await_reply(&mut self) -> Result<(), Failure> {
        while let Some(sent) = self.queue.next_call(self.time()) {
            let call = &self.in_run(&sent.load.call);
            let command = Command::CallSlot { slot: sent.load.slot, call, reads: false };
            self.marking_count += usize::from(sent.load.piece.marks_last_key);
            self.in_flight
                .push_back((self.client.submit(command).map_err(partial_restore_error)?, sent));
        }
        // In different lanes, most parts of a long value would come too early.
        self.client.write_to_one_leader(self.marking_count > 0);
        let (ticket, sent) =
            self.in_flight.pop_front().expect("a call waits only for one in flight");
        self.marking_count -= usize::from(sent.load.piece.marks_last_key);
        let state = await_call(&mut self.client, ticket).and_then(slot_state_of);
        if state.as_ref().is_err_and(|error| error == PIECE_TOO_EARLY) {
            self.queue.on_too_early(self.time(), sent);
            return Ok(());
        }
        let Load { slot, piece, .. } = &sent.load;
        let failed = |cause: &str| partial_restore_error(format!("slot {slot}: {cause}"));
        let state = state.map_err(|cause| failed(&cause))?;
        self.queue.on_reply(self.time(), &sent);
        let first_expiry = self.checked_slots[slot.position()].first_expiry;
        let has_expired = first_expiry.is_some_and(|expiry| expiry <= state.now_ms);
        if has_expired {
            self.queue.on_expiry(*slot);
        }
        let has_evicted = self.eviction_warned && state.key_count < piece.key_count;
        if piece.slot_hash.is_some_and(|it| it != state.hash) && !has_expired && !has_evicted {
            return Err(failed(
                "it differs from the backup (is a client writing, or `maxmemory` too low?)",
            ));
        }
        Ok(())
    }

    fn time(&self) -> Time {
        Time(0) + Micros::from(self.started.elapsed())
    }
}

/// Sends `call` to every slot, and decodes the replies with `decode`.
fn call_all_slots<T>(
    client: &mut Client,
    call: &[u8],
    reads: bool,
    decode: fn(Reply) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let submit = |slot| client.submit(Command::CallSlot { slot, call, reads });
    let tickets: Result<Vec<_>, _> = Slot::all().map(submit).collect();
    let tickets = tickets.map_err(|error| error.to_string())?;
    let replies: Vec<_> = tickets.into_iter().map(|it| await_call(client, it)).collect();
    replies.into_iter().map(|reply| reply.and_then(decode)).collect()
}

fn call_slot(client: &mut Client, slot: Slot, call: &[u8]) -> Result<Reply, String> {
    let ticket = client.submit(Command::CallSlot { slot, call, reads: false });
    await_call(client, ticket.map_err(|error| error.to_string())?)
}

fn await_call(client: &mut Client, ticket: Ticket) -> Result<Reply, String> {
    let answer = client.wait(ticket).map_err(|error| error.to_string())?;
    Reply::read(&answer.value).ok_or_else(|| MALFORMED_REPLY.to_owned())
}

fn number_of(reply: Reply) -> Result<u64, String> {
    match reply {
        Reply::Integer(number) => Ok(number.cast_unsigned()),
        Reply::Error(error) => Err(error),
        _ => Err(MALFORMED_REPLY.to_owned()),
    }
}

fn slot_state_of(reply: Reply) -> Result<SlotState, String> {
    let fields = match reply {
        Reply::Error(error) => return Err(error),
        Reply::Array(fields) => fields,
        _ => Vec::new(),
    };
    let [Reply::Integer(hash), Reply::Integer(key_count), Reply::Integer(now_ms)] = fields[..]
    else {
        return Err(MALFORMED_REPLY.to_owned());
    };
    let [hash, key_count, now_ms] = [hash, key_count, now_ms].map(i64::cast_unsigned);
    Ok(SlotState { hash, key_count, now_ms })
}

fn partial_restore_error(cause: impl Display) -> Failure {
    let text = format!("the restore is unfinished: {cause}; run the command again to continue");
    Failure { has_cleanup_hint: true, ..Failure::general(text) }
}

/// Adds to an error that the restore is unfinished. Reading the backup or temporary file can fail mid-restore.
pub(super) fn add_partial_restore_hint(failure: Failure) -> Failure {
    if failure.has_cleanup_hint { failure } else { partial_restore_error(failure.text) }
}
