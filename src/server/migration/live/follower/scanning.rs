//! Follows a source that does not replicate to the import: `SCAN` finds its keys, and keyspace events the changes.
//!
//! The subscription comes before the scan, and a key is read after each of its events. So a key is equal on both sides
//! unless an event of it is still in flight. Whenever events may have been lost, everything is copied again: after a
//! broken connection, and when the [`MissedEventDetector`] changes. If events are not known to be complete, everything is copied
//! again at the switchover. So is any single database, unless `FlushDetector` proves that it was not flushed.
//!
//! Events are not known to be complete if Redis hides `notify-keyspace-events` or `INFO commandstats`, is a replica, or
//! has its statistics reset. The same holds after a command that the import does not know, after `DEBUG` or
//! `REPLICAOF`, and when a consumer group delivers, claims or acknowledges. Two `CONFIG SET` during a copy or in quick
//! succession may have turned events off and on. Before Redis 7, any `CONFIG` of another client counts.
//!
//! Function libraries are read every few seconds and at the switchover. With `--flush` all keys are read twice, first
//! to check them. The count of keys includes those that `SCAN` returns twice.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sunstar_cli::errln;
use sunstar_client::Reply;
use sunstar_rdb::{Item, Record, Value};

use super::{BATCH_INTERVAL, CheckOrWriteMode, Follower, FollowerEvent, ImportPhase};
use crate::libraries::Libraries;
use crate::live::changes::{KeyState, PendingChanges};
use crate::live::connection::{Connection, IDLE_TIMEOUT, into_strings};
use crate::live::cutover::{CutoverMonitor, PhaseOnceCaughtUp};
use crate::live::error::{LiveError, LiveResult, is_command_denied};
use crate::live::error_code::ErrorCategory;
use crate::live::fetch::KeyFetcher;
use crate::live::flush_detector::FlushDetector;
use crate::live::notifications::{MissedEventDetector, Notification, Subscription};
use crate::live::topology::{Role, info_field};
use crate::selection::key_skip_reason;
use crate::skipped::{SkipOrigin, SkipReason, SkippedItem};

/// How long to wait for events between `SCAN` steps. A socket's read timeout cannot be zero.
const EVENT_POLL_TIMEOUT: Duration = Duration::from_micros(1);
/// The import loop's iterations between checks for flushes and function library changes, which emit no events.
const ROUNDS_PER_FLUSH_CHECK: u64 = 40;
/// The number of databases to probe if the source does not list them.
const DATABASES_MAX: u64 = 1 << 10;

struct ScanState {
    fetcher: KeyFetcher,
    keyspace_subscription: Option<Subscription>,
    pending_changes: PendingChanges,
    flush_detector: FlushDetector,
}

/// Tracks the import's phase, and whether keyspace events may have been missed, since the last full copy began.
struct SinceFullCopy {
    lowest_phase: PhaseOnceCaughtUp,
    /// The phase that the import reached the last time that it caught up with the source.
    phase_at_last_catch_up: PhaseOnceCaughtUp,
    /// The source's notification settings and command counts, used to detect writes that emitted no keyspace event.
    missed_event_detector: MissedEventDetector,
    /// Whether a write to the source may have emitted no keyspace event.
    may_have_missed_writes: bool,
}

impl Follower<'_> {
    #[expect(clippy::disallowed_methods, reason = "a pause between rounds")]
    pub(super) fn import_by_scan(&mut self, cutover: &mut CutoverMonitor) -> LiveResult<()> {
        let (fetcher, pending_changes) =
            (self.open_fetcher()?, PendingChanges::new(self.import_job.databases));
        let flush_detector = FlushDetector::default();
        let mut scan =
            ScanState { fetcher, keyspace_subscription: None, pending_changes, flush_detector };
        if self.import_job.options.dry_run {
            self.scan_all_databases(&mut scan, CheckOrWriteMode::Checking)?;
            self.enter_phase(ImportPhase::CaughtUp(PhaseOnceCaughtUp::Finished));
            return Ok(());
        }
        if !self.import_job.may_write.load(Ordering::Relaxed) {
            self.scan_all_databases(&mut scan, CheckOrWriteMode::Checking)?;
            self.await_write_approval(|_| {})?;
        }
        scan.keyspace_subscription = Subscription::open(&self.shard.primary)?;
        let mut copied: Option<SinceFullCopy> = None;
        for round in (0..).take_while(|_| !self.import_job.should_stop.load(Ordering::Relaxed)) {
            let goal = self.phase_once_caught_up(cutover, &mut scan.fetcher.source)?;
            self.verify_source(&mut scan.fetcher.source)?;
            let detector = MissedEventDetector::query_from_source(&mut scan.fetcher.source)?;
            let gap = self.missed_events_reason(&scan, &detector);
            copied.take_if(|copied| detector.has_missed_write_since(&copied.missed_event_detector));
            let reached = copied.as_mut().and_then(|copied| {
                if !copied.may_have_missed_writes
                    && gap.is_none()
                    && !self.import_job.options.trust_events
                    && let Some(doubt) =
                        detector.missed_write_risk_since(&copied.missed_event_detector)
                {
                    copied.may_have_missed_writes = true;
                    let warning = (goal == PhaseOnceCaughtUp::Following).then_some(doubt.as_str());
                    self.warn_of_missed_events(warning);
                }
                copied.lowest_phase = goal.min(copied.lowest_phase);
                match copied.lowest_phase {
                    _ if gap.is_none() && !copied.may_have_missed_writes => Some(goal),
                    PhaseOnceCaughtUp::Following if goal > PhaseOnceCaughtUp::Following => None,
                    lowest => Some(lowest),
                }
            });
            let Some((reached, latest)) = reached.zip(copied.as_mut()) else {
                self.copy_by_scan(&mut scan, gap.filter(|_| goal == PhaseOnceCaughtUp::Following))?;
                copied = Some(SinceFullCopy {
                    lowest_phase: goal,
                    phase_at_last_catch_up: goal,
                    missed_event_detector: detector,
                    may_have_missed_writes: false,
                });
                continue;
            };
            latest.missed_event_detector = detector;
            let is_switch =
                reached > std::mem::replace(&mut latest.phase_at_last_catch_up, reached);
            let is_due = round % ROUNDS_PER_FLUSH_CHECK == 0;
            if reached > PhaseOnceCaughtUp::Following || is_due {
                self.read_libraries(&mut scan.fetcher.source, SkipOrigin::WriteAfterSnapshot)?;
            }
            let started = self.clock.now();
            if gap.is_none() && !self.import_job.options.trust_events && (is_switch || is_due) {
                self.sample_keys(&mut scan)?;
                self.catch_up(&mut scan, reached)?;
                scan.flush_detector.compare_samples();
            }
            if is_switch {
                self.recopy_maybe_flushed_dbs(&mut scan)?;
            }
            self.catch_up(&mut scan, reached)?;
            self.record_catch_up(reached, started);
            std::thread::sleep(BATCH_INTERVAL);
        }
        Ok(())
    }

    /// Returns why keyspace events may miss writes, or `None` if they are complete.
    fn missed_events_reason(
        &self,
        scan: &ScanState,
        detector: &MissedEventDetector,
    ) -> Option<&'static str> {
        let is_trusted = self.import_job.options.trust_events;
        match self.import_job.topology.role {
            _ if scan.keyspace_subscription.is_none() => Some("refuses PSUBSCRIBE"),
            Role::Replica if !is_trusted => {
                Some("is a replica, which causes no events when it loads a snapshot")
            }
            _ => detector.missed_write_risk(is_trusted),
        }
    }

    fn warn_of_missed_events(&self, gap: Option<&str>) {
        if let Some(gap) = gap {
            errln!(
                "warning: Redis at {} {gap}, so changes may be missed until the switch, which copies all keys again",
                self.shard.primary
            );
        }
    }

    fn copy_by_scan(&mut self, scan: &mut ScanState, gap: Option<&str>) -> LiveResult<()> {
        self.record_copy_start(
            "it is flushed, or drops the import's subscription, before each copy is complete: raise its \
             client-output-buffer-limit for pubsub, and import again with --flush",
        )?;
        self.warn_of_missed_events(gap);
        errln!("Redis at {}: copying all keys with SCAN", self.shard.primary);
        self.target.clear(&self.shard.slots, self.import_job.databases.databases())?;
        scan.flush_detector = FlushDetector::default();
        self.sample_keys(scan)?;
        self.scan_all_databases(scan, CheckOrWriteMode::CheckAndWrite)
    }

    /// Samples each database's keys to detect a flush. Uses the first `SCAN` step, whose keys mostly stay the same.
    fn sample_keys(&self, scan: &mut ScanState) -> LiveResult<()> {
        let all = list_databases(&mut scan.fetcher)?.into_iter();
        let listing = all.filter_map(|it| self.import_job.databases.find(it)).map(|database| {
            scan.fetcher.select_database(database.into())?;
            Ok((database, scan_step(&mut scan.fetcher.source, b"0")?.1.into_iter().collect()))
        });
        scan.flush_detector.add_sample(listing.collect::<LiveResult<_>>()?);
        Ok(())
    }

    fn recopy_maybe_flushed_dbs(&mut self, scan: &mut ScanState) -> LiveResult<()> {
        let (primary, keys) = (&self.shard.primary, self.status.keys);
        for database in scan.flush_detector.maybe_flushed_dbs.clone() {
            errln!("Redis at {primary}: copying database {database} again, in case it was flushed");
            self.enter_phase(ImportPhase::Copying);
            self.target.clear(&self.shard.slots, [database])?;
            self.scan_database(scan, database.into(), CheckOrWriteMode::Writing)?;
        }
        // Reset the progress counter to its earlier value, because the recopied keys had already been counted.
        self.status.keys = keys;
        Ok(())
    }

    /// Applies the keyspace events of all writes that the source has executed so far.
    fn catch_up(&mut self, scan: &mut ScanState, goal: PhaseOnceCaughtUp) -> LiveResult<()> {
        self.idle_since = self.clock.now();
        if let Some(subscription) = &mut scan.keyspace_subscription {
            subscription.send_barrier()?;
            while !self.apply_events(scan, BATCH_INTERVAL)? {
                if self.is_silent_for(IDLE_TIMEOUT) {
                    return Err(LiveError::Transient(
                        "its keyspace events have stalled".to_owned(),
                    ));
                }
                self.report_lag(goal);
            }
        }
        Ok(())
    }

    /// Applies one batch of keyspace events. Returns whether all events before the last `send_barrier` have been read.
    fn apply_events(&mut self, scan: &mut ScanState, timeout: Duration) -> LiveResult<bool> {
        let ScanState { fetcher, keyspace_subscription, pending_changes, flush_detector } = scan;
        let Some(subscription) = keyspace_subscription else { return Ok(true) };
        let (started, mut has_barrier) = (self.clock.now(), false);
        while !has_barrier
            && !pending_changes.is_full()
            && self.clock.now().since(started) < BATCH_INTERVAL.into()
            && let Some(notice) = subscription.next(timeout)?
        {
            self.idle_since = self.clock.now();
            has_barrier = notice == Notification::Barrier;
            if let Notification::Changed { database, key, is_removal } = notice {
                if let Some(database) = self.import_job.databases.find(database) {
                    flush_detector.record_event(database, &key);
                }
                pending_changes.add_keyspace_event(database, &key, is_removal);
            }
        }
        self.status.change_count += pending_changes.key_states.len() as u64;
        self.apply_changes(pending_changes, fetcher)?;
        Ok(has_barrier)
    }

    fn scan_all_databases(
        &mut self,
        scan: &mut ScanState,
        pass: CheckOrWriteMode,
    ) -> LiveResult<()> {
        self.status.keys = 0;
        self.send_event(FollowerEvent::SnapshotStarted);
        self.enter_phase(pass.phase());
        for database in list_databases(&mut scan.fetcher)? {
            self.scan_database(scan, database, pass)?;
        }
        self.read_libraries(&mut scan.fetcher.source, SkipOrigin::RdbSnapshot(self.shard_index))
    }

    /// Scans one database. Applies keyspace events between steps, or they would pile up in the source.
    fn scan_database(
        &mut self,
        scan: &mut ScanState,
        database: u64,
        pass: CheckOrWriteMode,
    ) -> LiveResult<()> {
        let mut cursor = b"0".to_vec();
        loop {
            scan.fetcher.select_database(database)?;
            let keys;
            (cursor, keys) = scan_step(&mut scan.fetcher.source, &cursor)?;
            self.import_keys(&mut scan.fetcher, database, &keys, pass)?;
            self.target.flush()?;
            self.idle_since = self.clock.now();
            self.apply_events(scan, EVENT_POLL_TIMEOUT)?;
            if cursor == b"0" {
                return Ok(());
            }
        }
    }

    fn import_keys(
        &mut self,
        fetcher: &mut KeyFetcher,
        database: u64,
        keys: &[Vec<u8>],
        pass: CheckOrWriteMode,
    ) -> LiveResult<()> {
        let item = |key: &[u8], value, expiry_ms| {
            Item::Key(Record { database, key: Some(key.to_vec()), value, expiry_ms })
        };
        let imported = self.import_job.databases.find(database);
        let is_importable = |key: &[u8]| key_skip_reason(key).is_none() && self.owns_key(key);
        let (wanted, others): (Vec<_>, Vec<_>) =
            keys.iter().map(Vec::as_slice).partition(|it| imported.is_some() && is_importable(it));
        // Unimportable keys are skipped regardless of their values, so the values are not fetched.
        for key in others {
            self.handle_snapshot_item(item(key, Value::String(Vec::new()), None), pass)?;
        }
        let Some(imported) = imported else { return Ok(()) };
        fetcher.fetch(imported, &wanted, |key, state| match state {
            KeyState::Present { value, expiry_ms } => {
                self.handle_snapshot_item(item(key, value, expiry_ms), pass)
            }
            KeyState::Absent => Ok(()),
        })
    }

    fn read_libraries(&mut self, source: &mut Connection, origin: SkipOrigin) -> LiveResult<()> {
        let mut libraries = Libraries::default();
        match source.try_call(&["FUNCTION", "LIST", "WITHCODE"])? {
            Reply::Array(all) => {
                all.into_iter().filter_map(library_code).for_each(|it| libraries.add(it));
            }
            Reply::Error(error) if is_command_denied(&Reply::Error(error.clone())) => {
                let has_any = match info_field(&source.info("memory")?, "number_of_libraries") {
                    Some(count) => count != "0",
                    None => ErrorCategory::from_message(&error) == ErrorCategory::Denied,
                };
                if has_any && !std::mem::replace(&mut self.function_list_denied, true) {
                    let reason =
                        SkipReason::BadLibrary("the source refuses FUNCTION LIST".to_owned());
                    let skip = SkippedItem { reason, name: b"*".into() };
                    self.send_event(FollowerEvent::ItemSkipped(skip, origin));
                }
            }
            reply => return Err(LiveError::bad_reply("FUNCTION", &reply)),
        }
        if libraries != self.libraries {
            self.libraries = libraries;
            self.send_event(FollowerEvent::FunctionLibraries(self.libraries.clone()));
        }
        Ok(())
    }
}

/// Returns the source's non-empty databases or, if it does not list them, all that `SELECT` accepts.
fn list_databases(fetcher: &mut KeyFetcher) -> LiveResult<Vec<u64>> {
    let info = fetcher.source.info("keyspace")?;
    if info.contains("# Keyspace") {
        let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
        return Ok(info.lines().filter_map(number).collect());
    }
    let mut all = vec![0];
    for database in 1..DATABASES_MAX {
        match fetcher.select_database(database) {
            Ok(()) => all.push(database),
            Err(LiveError::Permanent(_) | LiveError::SourceChanged(_)) => break,
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// Runs one `SCAN` step. Returns the next cursor and the deduplicated keys.
fn scan_step(source: &mut Connection, cursor: &[u8]) -> LiveResult<(Vec<u8>, Vec<Vec<u8>>)> {
    let reply = source.try_call(&[b"SCAN", cursor, b"COUNT", b"1000"])?;
    let Reply::Array(parts) = reply else { return Err(LiveError::bad_reply("SCAN", &reply)) };
    if let Ok([Reply::Bulk(cursor), keys]) = <[Reply; 2]>::try_from(parts)
        && let Some(mut keys) = into_strings(keys)
    {
        keys.sort_unstable();
        keys.dedup();
        return Ok((cursor, keys));
    }
    Err(LiveError::bad_reply("SCAN", &Reply::Null))
}

/// Extracts a library's code from one entry of `FUNCTION LIST WITHCODE`.
fn library_code(library: Reply) -> Option<Vec<u8>> {
    let Reply::Array(fields) = library else { return None };
    let label = Reply::Bulk(b"library_code".into());
    match fields.into_iter().skip_while(|it| *it != label).last()? {
        Reply::Bulk(code) => Some(code),
        _ => None,
    }
}
