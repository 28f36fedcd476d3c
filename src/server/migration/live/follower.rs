//! Copies one primary's keys to the target and keeps them current, across broken connections.

mod scanning;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use sunstar_base::backoff::Backoff;
use sunstar_base::{Slot, Time};
use sunstar_cli::errln;
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::Clock;
use sunstar_rdb::{Decoding, Item};

use super::changes::{KeyState, PendingChanges};
use super::connection::{Connection, IDLE_TIMEOUT};
use super::cutover::{CutoverMonitor, PhaseOnceCaughtUp, manual_cutover_hint};
use super::error::{LiveError, LiveResult};
use super::fetch::KeyFetcher;
use super::key_positions::KeyPositionCache;
use super::replication::{ReplicationLink, StreamPosition, read_items, tmpdir_error};
use super::topology::{Role, Shard, Topology, info_field};
use crate::libraries::Libraries;
use crate::options::DatabaseFilter;
use crate::options::Options;
use crate::selection::{ImportAction, action_for_key, key_skip_reason};
use crate::skipped::{SkipOrigin, SkipReason, SkippedItem};
use crate::target::{KeyContent, KeyWrite, TargetCluster};

/// How long the source's key changes are batched before they are written to the target cluster.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
const BACKOFF: Backoff = Backoff::from_millis(250, 2_000);
/// How often the import sends Redis a keepalive while it processes a snapshot saved in a temporary file.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const SPOOL_BUFFER_BYTES: usize = 256 << 10;

/// The replication lag below which the import counts as caught up.
const CAUGHT_UP_LAG: Duration = Duration::from_secs(1);

/// How many full copies in a row the import may take without catching up. Each snapshot makes the source fork.
const FULL_SYNCS_MAX: u32 = 3;

pub(super) struct ImportJob {
    pub(super) options: Options,
    pub(super) databases: DatabaseFilter,
    pub(super) topology: Topology,
    /// Set by `--once` or SIGUSR1: finish without waiting for the source to reject writes.
    pub(super) finish_requested: Arc<AtomicBool>,
    /// Whether the import may write to the target. With `--flush`, set once each primary's first snapshot is validated.
    pub(super) may_write: AtomicBool,
    /// Stops the per-primary import threads. Set by the supervising thread once all of them have finished.
    pub(super) should_stop: AtomicBool,
}

/// A message from a thread that imports one source primary to the thread that supervises the import.
pub(super) enum FollowerEvent {
    /// A new snapshot of the source has started, which replaces any earlier one.
    SnapshotStarted,
    ItemSkipped(SkippedItem, SkipOrigin),
    FunctionLibraries(Libraries),
    Status(FollowerStatus),
    Failed(Failure),
}

#[derive(Clone, Copy, Default)]
pub(super) struct FollowerStatus {
    pub(super) phase: ImportPhase,
    pub(super) keys: u64,
    pub(super) keys_expected: u64,
    pub(super) change_count: u64,
    pub(super) lag_bytes: u64,
    pub(super) needs_manual_cutover: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportPhase {
    #[default]
    Connecting,
    Checking,
    /// The source primary's snapshot has been validated, and the import waits for `ImportJob::may_write`.
    AwaitingWriteApproval,
    Copying,
    CatchingUp,
    CaughtUp(PhaseOnceCaughtUp),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CheckOrWriteMode {
    Checking,
    Writing,
    CheckAndWrite,
}

impl CheckOrWriteMode {
    fn phase(self) -> ImportPhase {
        if self == Self::Checking { ImportPhase::Checking } else { ImportPhase::Copying }
    }

    /// A pass that only writes reads a snapshot which has been checked.
    fn decoding(self) -> Decoding {
        if self == Self::Writing { Decoding::KeepPacked } else { Decoding::Whole }
    }
}

pub(super) struct Follower<'a> {
    import_job: &'a ImportJob,
    shard_index: usize,
    shard: &'a Shard,
    event_sender: &'a SyncSender<(usize, FollowerEvent)>,
    target: TargetCluster,
    status: FollowerStatus,
    libraries: Libraries,
    /// Whether the import has already reported that this source primary denies `FUNCTION LIST`.
    function_list_denied: bool,
    /// Whether the source primary is copied with `SCAN` instead of through replication.
    uses_scan: bool,
    /// The last warning shown about why the import cannot tell when the source Redis stops accepting writes.
    last_cutover_warning: Option<&'static str>,
    /// The replication ID of the first snapshot or, with `SCAN`, the server's `run_id`.
    source_id: Option<String>,
    /// The replication offset up to which all writes are applied or buffered. `None` until a snapshot is loaded.
    replication_offset: Option<u64>,
    /// The number of full copies of the source primary started since the import last caught up with it.
    full_sync_count: u32,
    clock: Clock,
    /// The start of the current wait for data from the primary, used to detect a stalled connection.
    idle_since: Time,
    /// When the progress of reading the snapshot was last reported to the import's supervising thread.
    progress_reported_at: Time,
    last_keepalive_at: Time,
}

impl Follower<'_> {
    /// Replicates the source shard at `shard_index` to the target until the import stops or fails.
    pub(super) fn run(
        import_job: &ImportJob,
        shard_index: usize,
        event_sender: &SyncSender<(usize, FollowerEvent)>,
    ) {
        let outcome = TargetCluster::connect(&import_job.options).and_then(|target| {
            let (shard, clock) = (&import_job.topology.shards[shard_index], Clock::new());
            let mut follower = Follower {
                import_job,
                shard_index,
                shard,
                event_sender,
                target,
                status: FollowerStatus::default(),
                libraries: Libraries::default(),
                function_list_denied: false,
                uses_scan: import_job.options.scan || import_job.topology.role == Role::Unknown,
                last_cutover_warning: None,
                source_id: None,
                replication_offset: None,
                full_sync_count: 0,
                idle_since: clock.now(),
                progress_reported_at: clock.now(),
                last_keepalive_at: clock.now(),
                clock,
            };
            follower.replicate_with_retries().map_err(|error| error.into_failure(&shard.primary))
        });
        if let Err(failure) = outcome {
            let _ = event_sender.send((shard_index, FollowerEvent::Failed(failure)));
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a pause between attempts to connect")]
    fn replicate_with_retries(&mut self) -> LiveResult<()> {
        let (mut changes, mut last_cause) =
            (PendingChanges::new(self.import_job.databases), String::new());
        loop {
            let cause = match self.replicate(&mut changes) {
                Err(LiveError::Transient(cause) | LiveError::PrimaryLost(cause))
                    if !self.is_silent_for(2 * IDLE_TIMEOUT) =>
                {
                    cause
                }
                outcome => return outcome,
            };
            if self.status.phase != ImportPhase::Connecting || cause != last_cause {
                errln!("Redis at {}: {cause}; reconnecting", self.shard.primary);
            }
            last_cause = cause;
            self.enter_phase(ImportPhase::Connecting);
            // Flush buffered writes first: they are unordered, and the retry will write the same keys again.
            self.target.flush()?;
            let delay = BACKOFF.after_failing(self.clock.now().since(self.idle_since));
            std::thread::sleep(delay.into());
        }
    }

    fn replicate(&mut self, changes: &mut PendingChanges) -> LiveResult<()> {
        let mut cutover = self.preflight_check()?;
        if self.uses_scan {
            return self.import_by_scan(&mut cutover);
        }
        let resume = self.source_id.clone().zip(self.replication_offset);
        let resume =
            resume.map(|(replication_id, offset)| StreamPosition { replication_id, offset });
        let Some(mut link) = ReplicationLink::open(&self.shard.primary, resume.as_ref())? else {
            let primary = &self.shard.primary;
            errln!("Redis at {primary} refuses PSYNC: using SCAN and keyspace events");
            (self.uses_scan, self.source_id) = (true, None);
            return self.import_by_scan(&mut cutover);
        };
        // Fail after a failover even if the stream could resume: values read from the old primary may be lost.
        let replication_id = &link.position.replication_id;
        if self.source_id.get_or_insert_with(|| replication_id.clone()) != replication_id {
            return Err(source_replaced_error());
        }
        if link.is_full_resync {
            *changes = PendingChanges::new(self.import_job.databases);
            self.copy_snapshot(&mut link)?;
            changes.current_db = link.initial_database;
        }
        if self.import_job.options.dry_run {
            self.enter_phase(ImportPhase::CaughtUp(PhaseOnceCaughtUp::Finished));
            return Ok(());
        }
        self.follow_stream(&mut link, changes, &mut cutover)
    }

    /// Validates the source primary before requesting a snapshot, and estimates its number of keys.
    fn preflight_check(&mut self) -> LiveResult<CutoverMonitor> {
        let mut fetcher = self.open_fetcher()?;
        let source = &mut fetcher.source;
        self.verify_source(source)?;
        let mut cutover =
            CutoverMonitor::open(source, &self.shard.primary, self.import_job.topology.role)?;
        self.warn_if_manual_cutover(&mut cutover, source)?;
        let info = source.info("keyspace")?;
        let keys_in = |database| {
            let sizes = info_field(&info, &format!("db{database}"))?.strip_prefix("keys=")?;
            sizes.split(',').next()?.parse::<u64>().ok()
        };
        let databases = self.import_job.databases;
        self.status.keys_expected =
            databases.databases().filter_map(keys_in).fold(0, u64::saturating_add);
        if !self.import_job.may_write.load(Ordering::Relaxed) {
            let selects = databases.databases().any(|it| it != 0 && keys_in(it).is_some());
            fetcher.check_permissions(selects)?;
        }
        Ok(cutover)
    }

    fn warn_if_manual_cutover(
        &mut self,
        cutover: &mut CutoverMonitor,
        source: &mut Connection,
    ) -> LiveResult<()> {
        let reason = cutover.manual_cutover_reason(source)?;
        self.status.needs_manual_cutover = reason.is_some();
        if std::mem::replace(&mut self.last_cutover_warning, reason) != reason
            && let Some(reason) = reason
        {
            let primary = &self.shard.primary;
            errln!(
                "warning: Redis at {primary} {reason}, so a fence cannot be seen. To switch, {}",
                manual_cutover_hint()
            );
        }
        Ok(())
    }

    fn phase_once_caught_up(
        &mut self,
        cutover: &mut CutoverMonitor,
        source: &mut Connection,
    ) -> LiveResult<PhaseOnceCaughtUp> {
        let had_lost_primary = cutover.has_lost_primary;
        let finish_requested = self.import_job.finish_requested.load(Ordering::Relaxed);
        let goal = cutover.phase_once_caught_up(source, finish_requested)?;
        if cutover.has_lost_primary != had_lost_primary {
            self.warn_if_manual_cutover(cutover, source)?;
        }
        Ok(goal)
    }

    /// Records the start of a full copy of the source. Fails with `message` if there have been too many in a row.
    fn record_copy_start(&mut self, message: &str) -> LiveResult<()> {
        self.full_sync_count += 1;
        if self.full_sync_count > FULL_SYNCS_MAX {
            return Err(LiveError::SourceChanged(message.to_owned()));
        }
        Ok(())
    }

    fn copy_snapshot(&mut self, link: &mut ReplicationLink) -> LiveResult<()> {
        self.record_copy_start(
            "it keeps dropping the import before it has caught up: raise its \
             client-output-buffer-limit for replicas, and import again with --flush",
        )?;
        errln!("Redis at {}: reading a snapshot", self.shard.primary);
        (self.replication_offset, self.status.keys, self.libraries) =
            (None, 0, Libraries::default());
        self.send_event(FollowerEvent::SnapshotStarted);
        if self.import_job.may_write.load(Ordering::Relaxed) {
            self.target.clear(&self.shard.slots, self.import_job.databases.databases())?;
            link.read_snapshot(io::sink(), |item| {
                self.handle_snapshot_item(item, CheckOrWriteMode::CheckAndWrite)
            })?;
            self.send_event(FollowerEvent::FunctionLibraries(self.libraries.clone()));
        } else {
            let snapshot = self.spool_and_validate(link)?;
            self.target.clear(&self.shard.slots, self.import_job.databases.databases())?;
            self.status.keys = 0;
            read_items(snapshot, CheckOrWriteMode::Writing.decoding(), |item| {
                self.send_keepalive(link);
                self.handle_snapshot_item(item, CheckOrWriteMode::Writing)
            })?;
        }
        self.target.flush()?;
        self.replication_offset = Some(link.position.offset);
        Ok(())
    }

    /// Validates the snapshot while spooling it to a file. Returns the file once all primaries' snapshots are accepted.
    fn spool_and_validate(&mut self, link: &mut ReplicationLink) -> LiveResult<BufReader<File>> {
        let mut file = tempfile::tempfile().map_err(tmpdir_error)?;
        let copy = BufWriter::with_capacity(SPOOL_BUFFER_BYTES, &file);
        link.read_snapshot(copy, |item| {
            self.handle_snapshot_item(item, CheckOrWriteMode::Checking)
        })?;
        file.rewind().map_err(tmpdir_error)?;
        let mut fetcher = self.open_fetcher()?;
        self.verify_source(&mut fetcher.source)?;
        self.send_event(FollowerEvent::FunctionLibraries(self.libraries.clone()));
        self.await_write_approval(|follower| follower.send_keepalive(link))?;
        Ok(BufReader::with_capacity(SPOOL_BUFFER_BYTES, file))
    }

    #[expect(clippy::disallowed_methods, reason = "the other followers may take minutes")]
    fn await_write_approval(&mut self, mut on_wait: impl FnMut(&mut Self)) -> LiveResult<()> {
        self.target.finish_acl_checks()?;
        self.enter_phase(ImportPhase::AwaitingWriteApproval);
        while !self.import_job.may_write.load(Ordering::Relaxed) {
            on_wait(self);
            std::thread::sleep(BATCH_INTERVAL);
        }
        self.idle_since = self.clock.now();
        Ok(())
    }

    /// Keeps Redis from dropping a replication link that is not being read. A dropped link is resumed later anyway.
    fn send_keepalive(&mut self, link: &mut ReplicationLink) {
        if self.clock.now().since(self.last_keepalive_at) > KEEPALIVE_INTERVAL.into() {
            self.last_keepalive_at = self.clock.now();
            _ = link.keep_alive();
        }
    }

    fn handle_snapshot_item(&mut self, item: Item, pass: CheckOrWriteMode) -> LiveResult<()> {
        self.idle_since = self.clock.now();
        if self.idle_since.since(self.progress_reported_at) > BATCH_INTERVAL.into() {
            self.progress_reported_at = self.idle_since;
            self.enter_phase(pass.phase());
        }
        let skip = match self.import_job.databases.action_for_item(item, pass.decoding())? {
            ImportAction::Write(write) if self.owns_key(&write.key) => {
                self.status.keys += 1;
                return if pass == CheckOrWriteMode::Checking {
                    Ok(self.target.check_permission(write)?)
                } else {
                    Ok(self.target.push(&write)?)
                };
            }
            ImportAction::Write(write) => {
                SkippedItem { reason: SkipReason::UnownedSlot, name: write.key }
            }
            ImportAction::Library(code) => {
                self.libraries.add(code);
                return Ok(());
            }
            ImportAction::Skip(skip) => skip,
        };
        if pass != CheckOrWriteMode::Writing {
            let origin = SkipOrigin::RdbSnapshot(self.shard_index);
            self.send_event(FollowerEvent::ItemSkipped(skip, origin));
        }
        Ok(())
    }

    /// Applies the source's replication stream in rounds. Each round first checks whether the primary has stopped
    /// accepting writes, then reads its offset. If it has stopped, no write is missing once that offset is reached.
    fn follow_stream(
        &mut self,
        link: &mut ReplicationLink,
        changes: &mut PendingChanges,
        cutover: &mut CutoverMonitor,
    ) -> LiveResult<()> {
        let (mut fetcher, mut positions) = (self.open_fetcher()?, KeyPositionCache::default());
        while !self.import_job.should_stop.load(Ordering::Relaxed) {
            let goal = self.phase_once_caught_up(cutover, &mut fetcher.source)?;
            let (end, started) = (self.fetch_source_offset(&mut fetcher.source)?, self.clock.now());
            loop {
                link.keep_alive()?;
                self.collect_changes(link, changes, |command| {
                    positions.keys(&mut fetcher.source, command)
                })?;
                self.apply_changes(changes, &mut fetcher)?;
                self.status.lag_bytes = end.saturating_sub(link.position.offset);
                if self.status.lag_bytes == 0 {
                    break;
                }
                if self.is_silent_for(IDLE_TIMEOUT)
                    && self.clock.now().since(started) > IDLE_TIMEOUT.into()
                {
                    let cause = "its stream of writes has stalled";
                    return Err(LiveError::Transient(cause.to_owned()));
                }
                // Keep the import's phase despite the lag: expiry advances the replication offset even with writes stopped.
                self.report_lag(goal);
            }
            self.record_catch_up(goal, started);
        }
        Ok(())
    }

    /// Reports that the import is behind. A phase that it has already reached stays, unless that is beyond `goal`.
    fn report_lag(&mut self, goal: PhaseOnceCaughtUp) {
        self.enter_phase(
            self.status.phase.clamp(ImportPhase::CatchingUp, ImportPhase::CaughtUp(goal)),
        );
    }

    /// Updates the import's phase once the source's writes up to the time `started` have reached the target.
    fn record_catch_up(&mut self, goal: PhaseOnceCaughtUp, started: Time) {
        self.idle_since = self.clock.now();
        if goal > PhaseOnceCaughtUp::Following
            || self.idle_since.since(started) < CAUGHT_UP_LAG.into()
        {
            self.full_sync_count = 0;
            self.enter_phase(ImportPhase::CaughtUp(goal));
        } else {
            self.enter_phase(ImportPhase::CatchingUp);
        }
    }

    fn collect_changes(
        &mut self,
        link: &mut ReplicationLink,
        changes: &mut PendingChanges,
        mut keys_of: impl FnMut(&[Vec<u8>]) -> LiveResult<Vec<Vec<u8>>>,
    ) -> LiveResult<()> {
        let started = self.clock.now();
        while !changes.is_full()
            && let Some(command) = link.next_command(BATCH_INTERVAL)?
        {
            self.status.change_count +=
                u64::from(changes.record_command(&command, || keys_of(&command))?);
            if command[0] == b"FUNCTION" {
                changes.skipped_items.extend(self.libraries.apply_command(&command).err());
                self.send_event(FollowerEvent::FunctionLibraries(self.libraries.clone()));
            }
            (self.replication_offset, self.idle_since) =
                (Some(link.position.offset), self.clock.now());
            if self.idle_since.since(started) > BATCH_INTERVAL.into() {
                break;
            }
        }
        Ok(())
    }

    /// Applies `changes` to the target. On failure they stay pending, and reapplying them is harmless.
    fn apply_changes(
        &mut self,
        changes: &mut PendingChanges,
        fetcher: &mut KeyFetcher,
    ) -> LiveResult<()> {
        if !changes.flushed_dbs.is_empty() {
            let primary = &self.shard.primary;
            errln!("Redis at {primary} was flushed: deleting its keys from the target");
            self.target.clear(&self.shard.slots, changes.flushed_dbs.iter().copied())?;
        }
        let mut unknown = BTreeMap::<_, Vec<_>>::new();
        for (&(database, ref key), state) in &changes.key_states {
            match (key_skip_reason(key), state) {
                (Some(_), Some(KeyState::Absent)) => {}
                (Some(reason), _) => {
                    changes.skipped_items.push(SkippedItem { reason, name: key.clone() });
                }
                _ if !self.owns_key(key) => return Err(LiveError::resharded()),
                (None, Some(state)) => self.write_key(database, key, state.clone())?,
                (None, None) => unknown.entry(database).or_default().push(key.as_slice()),
            }
        }
        for (database, keys) in unknown {
            fetcher.fetch(database, &keys, |key, state| self.write_key(database, key, state))?;
        }
        self.target.flush()?;
        for skip in changes.skipped_items.drain(..) {
            self.send_event(FollowerEvent::ItemSkipped(skip, SkipOrigin::WriteAfterSnapshot));
        }
        changes.clear();
        Ok(())
    }

    /// Writes a key's new state. An unimportable key is deleted, or the target would keep its old value.
    fn write_key(&mut self, database: u8, key: &[u8], state: KeyState) -> LiveResult<()> {
        if let KeyState::Present { value, expiry_ms } = state {
            match action_for_key(database, key.to_vec(), value, expiry_ms) {
                Ok(write) => return Ok(self.target.push(&write)?),
                Err(skip) => self
                    .send_event(FollowerEvent::ItemSkipped(skip, SkipOrigin::WriteAfterSnapshot)),
            }
        }
        let deletion =
            KeyWrite { database, key: key.to_vec(), content: KeyContent::Deleted, expiry_ms: None };
        Ok(self.target.push(&deletion)?)
    }

    fn fetch_source_offset(&mut self, source: &mut Connection) -> LiveResult<u64> {
        info_field(&self.verify_source(source)?, "master_repl_offset")
            .and_then(|offset| offset.parse().ok())
            .ok_or_else(source_replaced_error)
    }

    /// Fails if the source's identity, role or slots have changed. Returns its `INFO replication`.
    fn verify_source(&mut self, source: &mut Connection) -> LiveResult<String> {
        let info = source.info("replication")?;
        self.import_job.topology.check_unchanged(source)?;
        let is_same = if self.uses_scan {
            // Identify the source by `run_id`, as the replication ID of a server without replicas changes when one
            // connects.
            let process =
                info_field(&source.info("server")?, "run_id").unwrap_or_default().to_owned();
            *self.source_id.get_or_insert_with(|| process.clone()) == process
        } else {
            let replication_id = info_field(&info, "master_replid");
            self.source_id.as_deref().is_none_or(|id| replication_id == Some(id))
        };
        let has_same_role = Role::from_info(&info) == self.import_job.topology.role;
        if is_same && has_same_role { Ok(info) } else { Err(source_replaced_error()) }
    }

    fn open_fetcher(&self) -> LiveResult<KeyFetcher> {
        KeyFetcher::new(Connection::open(&self.shard.primary)?)
    }

    fn owns_key(&self, key: &[u8]) -> bool {
        self.shard.slots.contains(Slot::of_key(key))
    }

    fn is_silent_for(&self, time: Duration) -> bool {
        self.clock.now().since(self.idle_since) > time.into()
    }

    fn enter_phase(&mut self, phase: ImportPhase) {
        self.status.phase = phase;
        self.send_event(FollowerEvent::Status(self.status));
    }

    fn send_event(&self, event: FollowerEvent) {
        // Sending fails only if the supervising thread has stopped receiving, and then the process is about to exit.
        let _ = self.event_sender.send((self.shard_index, event));
    }
}

fn source_replaced_error() -> LiveError {
    LiveError::source_changed("it has restarted or failed over")
}
