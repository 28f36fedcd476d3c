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
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::Clock;
use sunstar_rdb::Item;

use super::changes::{Changes, State};
use super::connection::{Connection, SILENCE_TIMEOUT};
use super::fetch::Fetcher;
use super::key_positions::KeyPositions;
use super::replication::{Link, Position, no_room, read_items};
use super::switch::{Goal, Switch, without_fence};
use super::topology::{Role, Shard, Topology, field};
use super::trouble::Trouble;
use crate::libraries::Libraries;
use crate::options::Options;
use crate::selection::{Selected, Selection};
use crate::skipped::{Origin, Reason, Skip};
use crate::target::{Content, Target, Write};

/// How long changes are gathered before they are applied.
const GATHERING: Duration = Duration::from_millis(50);
const RETRIES: Backoff = Backoff::from_millis(250, 2_000);
/// How often Redis hears from a follower that is busy with a snapshot in its file.
const HOLDING: Duration = Duration::from_secs(1);
const SPOOL_BUFFER: usize = 256 << 10;

/// A follower that is less than this behind has caught up.
const CAUGHT_UP: Duration = Duration::from_secs(1);

/// Snapshots in a row without catching up, at most. Each makes the source fork.
const SNAPSHOTS_MAX: u32 = 3;

/// What all followers share.
pub(super) struct Job {
    pub(super) options: Options,
    pub(super) selection: Selection,
    pub(super) topology: Topology,
    /// Set by the user: finish without a fence.
    pub(super) finish: Arc<AtomicBool>,
    /// The target has nothing to lose, or the supervisor has accepted every follower's first snapshot.
    pub(super) may_write: AtomicBool,
    /// Set by the supervisor once all followers have finished.
    pub(super) stop: AtomicBool,
}

/// What a follower tells the supervisor.
pub(super) enum Event {
    /// A snapshot begins, and replaces any earlier one.
    Snapshot,
    Skipped(Skip, Origin),
    /// All that the primary has now.
    Libraries(Libraries),
    Status(Status),
    Failed(Failure),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Status {
    pub(super) phase: Phase,
    pub(super) keys: u64,
    pub(super) keys_expected: u64,
    pub(super) changes: u64,
    pub(super) lag_bytes: u64,
    pub(super) is_fence_hidden: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Connecting,
    Checking,
    /// Its snapshot is sound, and waits for `Job::may_write`.
    Checked,
    Copying,
    CatchingUp,
    /// Caught up.
    Following,
    /// Everything written before the user asked to finish is applied.
    Finished,
    /// The primary is fenced, and everything written before is applied.
    Fenced,
}

impl From<Goal> for Phase {
    fn from(goal: Goal) -> Self {
        match goal {
            Goal::Following => Self::Following,
            Goal::Finished => Self::Finished,
            Goal::Fenced => Self::Fenced,
        }
    }
}

/// Why a snapshot is read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Checking,
    Writing,
    /// Both at once.
    Only,
}

pub(super) struct Follower<'a> {
    job: &'a Job,
    number: usize,
    shard: &'a Shard,
    events: &'a SyncSender<(usize, Event)>,
    target: Target,
    status: Status,
    libraries: Libraries,
    /// Whether it has reported that it may not read the libraries.
    lacks_libraries: bool,
    /// Whether it uses `SCAN` instead of replication.
    scans: bool,
    /// Why a fence cannot be seen, as last told to the user.
    obstacle: Option<&'static str>,
    /// The replication ID of the first snapshot or, if it scans, the ID of the server's process.
    history: Option<String>,
    /// Everything before this offset is in the target or among the pending changes. `None` until a snapshot is loaded.
    offset: Option<u64>,
    /// Snapshots begun since the follower last caught up.
    snapshots: u32,
    clock: Clock,
    /// When data last came from the primary, or none was due.
    heard_at: Time,
    /// When the supervisor last heard how far a snapshot is.
    reported_at: Time,
    /// When `hold` last wrote to the primary.
    held_at: Time,
}

impl Follower<'_> {
    /// Follows the shard with this number until the job stops or fails.
    pub(super) fn run(job: &Job, number: usize, events: &SyncSender<(usize, Event)>) {
        let outcome = Target::connect(&job.options).and_then(|target| {
            let (shard, clock) = (&job.topology.shards[number], Clock::new());
            let mut follower = Follower {
                job,
                number,
                shard,
                events,
                target,
                status: Status::default(),
                libraries: Libraries::default(),
                lacks_libraries: false,
                scans: job.options.scan || job.topology.role == Role::Unknown,
                obstacle: None,
                history: None,
                offset: None,
                snapshots: 0,
                heard_at: clock.now(),
                reported_at: clock.now(),
                held_at: clock.now(),
                clock,
            };
            follower.persist().map_err(|trouble| trouble.at(&shard.primary))
        });
        if let Err(failure) = outcome {
            let _ = events.send((number, Event::Failed(failure)));
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a pause between attempts to connect")]
    fn persist(&mut self) -> Result<(), Trouble> {
        let (mut changes, mut last_cause) =
            (Changes::new(self.job.selection.databases), String::new());
        loop {
            let cause = match self.replicate(&mut changes) {
                Err(Trouble::Passing(cause) | Trouble::Orphaned(cause))
                    if !self.is_silent_for(2 * SILENCE_TIMEOUT) =>
                {
                    cause
                }
                outcome => return outcome,
            };
            if self.status.phase != Phase::Connecting || cause != last_cause {
                eprintln!("Redis at {}: {cause}; reconnecting", self.shard.primary);
            }
            last_cause = cause;
            self.enter(Phase::Connecting);
            // The interrupted round will write its keys again.
            self.target.flush()?;
            std::thread::sleep(RETRIES.after_failing(self.clock.now().since(self.heard_at)).into());
        }
    }

    fn replicate(&mut self, changes: &mut Changes) -> Result<(), Trouble> {
        let mut switch = self.survey()?;
        if self.scans {
            return self.scan(&mut switch);
        }
        let resume = self
            .history
            .clone()
            .zip(self.offset)
            .map(|(history, offset)| Position { history, offset });
        let Some(mut link) = Link::open(&self.shard.primary, resume.as_ref())? else {
            let primary = &self.shard.primary;
            eprintln!("Redis at {primary} refuses PSYNC: using SCAN and keyspace events");
            (self.scans, self.history) = (true, None);
            return self.scan(&mut switch);
        };
        // Even if a successor could continue the stream: values read from its predecessor may have been lost.
        if *self.history.get_or_insert_with(|| link.position.history.clone())
            != link.position.history
        {
            return Err(replaced());
        }
        if link.has_snapshot {
            *changes = Changes::new(self.job.selection.databases);
            self.copy(&mut link)?;
            changes.selected = link.first_database;
        }
        if self.job.options.dry_run {
            self.enter(Phase::Finished);
            return Ok(());
        }
        self.follow(&mut link, changes, &mut switch)
    }

    /// Checks the primary before it is asked for a snapshot, and estimates its keys.
    fn survey(&mut self) -> Result<Switch, Trouble> {
        let mut fetcher = self.open_fetcher()?;
        let source = &mut fetcher.source;
        self.verify(source)?;
        let mut switch = Switch::open(source, &self.shard.primary, self.job.topology.role)?;
        self.note_obstacle(&mut switch, source)?;
        let info = source.info("keyspace")?;
        let keys_in = |database| {
            let sizes = field(&info, &format!("db{database}"))?.strip_prefix("keys=")?;
            sizes.split(',').next()?.parse::<u64>().ok()
        };
        self.status.keys_expected =
            self.job.selection.databases.all().filter_map(keys_in).fold(0, u64::saturating_add);
        if !self.job.may_write.load(Ordering::Relaxed) {
            fetcher.check_rights(
                self.job.selection.databases.all().any(|it| it != 0 && keys_in(it).is_some()),
            )?;
        }
        Ok(switch)
    }

    fn note_obstacle(
        &mut self,
        switch: &mut Switch,
        source: &mut Connection,
    ) -> Result<(), Trouble> {
        let obstacle = switch.obstacle(source)?;
        self.status.is_fence_hidden = obstacle.is_some();
        if std::mem::replace(&mut self.obstacle, obstacle) != obstacle
            && let Some(obstacle) = obstacle
        {
            let primary = &self.shard.primary;
            eprintln!(
                "warning: Redis at {primary} {obstacle}, so a fence cannot be seen. To switch, {}",
                without_fence()
            );
        }
        Ok(())
    }

    fn goal(&mut self, switch: &mut Switch, source: &mut Connection) -> Result<Goal, Trouble> {
        let had_lost_primary = switch.has_lost_primary;
        let goal = switch.goal(source, self.job.finish.load(Ordering::Relaxed))?;
        if switch.has_lost_primary != had_lost_primary {
            self.note_obstacle(switch, source)?;
        }
        Ok(goal)
    }

    /// Counts a copy of all keys. `complaint`: why there are too many.
    fn begin_copy(&mut self, complaint: &str) -> Result<(), Trouble> {
        self.snapshots += 1;
        if self.snapshots > SNAPSHOTS_MAX {
            Err(Trouble::Outrun(complaint.to_owned()))
        } else {
            Ok(())
        }
    }

    fn copy(&mut self, link: &mut Link) -> Result<(), Trouble> {
        self.begin_copy(
            "it keeps dropping the import before it has caught up: raise its \
             client-output-buffer-limit for replicas, and import again with --flush",
        )?;
        eprintln!("Redis at {}: reading a snapshot", self.shard.primary);
        (self.offset, self.status.keys, self.libraries) = (None, 0, Libraries::default());
        self.tell(Event::Snapshot);
        if self.job.may_write.load(Ordering::Relaxed) {
            self.target.clear(&self.shard.slots, self.job.selection.databases.all())?;
            link.read_snapshot(io::sink(), |item| self.take(item, Pass::Only))?;
            self.tell(Event::Libraries(self.libraries.clone()));
        } else {
            let snapshot = self.check(link)?;
            self.target.clear(&self.shard.slots, self.job.selection.databases.all())?;
            self.status.keys = 0;
            read_items(snapshot, |item| {
                self.hold(link);
                self.take(item, Pass::Writing)
            })?;
        }
        self.target.flush()?;
        self.offset = Some(link.position.offset);
        Ok(())
    }

    /// Reads the snapshot into a temporary file, and returns that once the snapshots of all primaries are accepted.
    fn check(&mut self, link: &mut Link) -> Result<BufReader<File>, Trouble> {
        let mut file = tempfile::tempfile().map_err(no_room)?;
        let copy = BufWriter::with_capacity(SPOOL_BUFFER, &file);
        link.read_snapshot(copy, |item| self.take(item, Pass::Checking))?;
        file.rewind().map_err(no_room)?;
        let mut fetcher = self.open_fetcher()?;
        self.verify(&mut fetcher.source)?;
        self.tell(Event::Libraries(self.libraries.clone()));
        self.await_acceptance(|follower| follower.hold(link))?;
        Ok(BufReader::with_capacity(SPOOL_BUFFER, file))
    }

    #[expect(clippy::disallowed_methods, reason = "the other followers may take minutes")]
    fn await_acceptance(&mut self, mut meanwhile: impl FnMut(&mut Self)) -> Result<(), Trouble> {
        self.target.finish_checks()?;
        self.enter(Phase::Checked);
        while !self.job.may_write.load(Ordering::Relaxed) {
            meanwhile(self);
            std::thread::sleep(GATHERING);
        }
        self.heard_at = self.clock.now();
        Ok(())
    }

    /// Keeps Redis from dropping a link that is not being read. If it is dropped anyway, following it resumes it.
    fn hold(&mut self, link: &mut Link) {
        if self.clock.now().since(self.held_at) > HOLDING.into() {
            self.held_at = self.clock.now();
            _ = link.keep_alive();
        }
    }

    fn take(&mut self, item: Item, pass: Pass) -> Result<(), Trouble> {
        self.heard_at = self.clock.now();
        if self.heard_at.since(self.reported_at) > GATHERING.into() {
            self.reported_at = self.heard_at;
            self.enter(if pass == Pass::Checking { Phase::Checking } else { Phase::Copying });
        }
        let skip = match self.job.selection.item(item)? {
            Selected::Write(write) if self.owns(&write.key) => {
                self.status.keys += 1;
                return if pass == Pass::Checking {
                    Ok(self.target.check(write)?)
                } else {
                    Ok(self.target.push(write)?)
                };
            }
            Selected::Write(write) => Skip { reason: Reason::ForeignSlot, name: write.key },
            Selected::Library(code) => {
                self.libraries.add(code);
                return Ok(());
            }
            Selected::Skip(skip) => skip,
        };
        if pass != Pass::Writing {
            self.tell(Event::Skipped(skip, Origin::Snapshot(self.number)));
        }
        Ok(())
    }

    /// Each round first looks at the fence and then at the primary's offset. A round that reaches that offset has
    /// therefore applied every write from before the fence.
    fn follow(
        &mut self,
        link: &mut Link,
        changes: &mut Changes,
        switch: &mut Switch,
    ) -> Result<(), Trouble> {
        let (mut fetcher, mut positions) = (self.open_fetcher()?, KeyPositions::default());
        while !self.job.stop.load(Ordering::Relaxed) {
            let goal = self.goal(switch, &mut fetcher.source)?;
            let (end, started) = (self.stream_end(&mut fetcher.source)?, self.clock.now());
            loop {
                link.keep_alive()?;
                self.gather(link, changes, |command| positions.keys(&mut fetcher.source, command))?;
                self.apply(changes, &mut fetcher)?;
                self.status.lag_bytes = end.saturating_sub(link.position.offset);
                if self.status.lag_bytes == 0 {
                    break;
                }
                if self.is_silent_for(SILENCE_TIMEOUT)
                    && self.clock.now().since(started) > SILENCE_TIMEOUT.into()
                {
                    return Err(Trouble::Passing("its stream of writes has stalled".to_owned()));
                }
                // Expiring keys move the offset even behind a fence, and do not undo a goal that was reached.
                self.enter(self.status.phase.clamp(Phase::CatchingUp, goal.into()));
            }
            self.end_round(goal, started);
        }
        Ok(())
    }

    /// Everything that the source held at `started` is applied.
    fn end_round(&mut self, goal: Goal, started: Time) {
        self.heard_at = self.clock.now();
        if goal > Goal::Following || self.heard_at.since(started) < CAUGHT_UP.into() {
            self.snapshots = 0;
            self.enter(goal.into());
        } else {
            self.enter(Phase::CatchingUp);
        }
    }

    fn gather(
        &mut self,
        link: &mut Link,
        changes: &mut Changes,
        mut keys_of: impl FnMut(&[Vec<u8>]) -> Result<Vec<Vec<u8>>, Trouble>,
    ) -> Result<(), Trouble> {
        let started = self.clock.now();
        while !changes.is_full()
            && let Some(command) = link.next_command(GATHERING)?
        {
            self.status.changes += u64::from(changes.add(&command, || keys_of(&command))?);
            if command[0] == b"FUNCTION" {
                changes.skips.extend(self.libraries.follow(&command).err());
                self.tell(Event::Libraries(self.libraries.clone()));
            }
            (self.offset, self.heard_at) = (Some(link.position.offset), self.clock.now());
            if self.heard_at.since(started) > GATHERING.into() {
                break;
            }
        }
        Ok(())
    }

    /// If this fails, `changes` stay pending. Applying them again does no harm.
    fn apply(&mut self, changes: &mut Changes, fetcher: &mut Fetcher) -> Result<(), Trouble> {
        if !changes.flushed.is_empty() {
            eprintln!(
                "Redis at {} was flushed: deleting its keys from the target",
                self.shard.primary
            );
            self.target.clear(&self.shard.slots, changes.flushed.iter().copied())?;
        }
        let mut unknown = BTreeMap::<_, Vec<_>>::new();
        for (&(database, ref key), state) in &changes.keys {
            match (self.job.selection.key_fault(key), state) {
                (Some(_), Some(State::Absent)) => {}
                (Some(reason), _) => changes.skips.push(Skip { reason, name: key.clone() }),
                _ if !self.owns(key) => return Err(Trouble::resharded()),
                (None, Some(state)) => self.write(database, key, state.clone())?,
                (None, None) => unknown.entry(database).or_default().push(key.as_slice()),
            }
        }
        for (database, keys) in unknown {
            fetcher.fetch(database, &keys, |key, state| self.write(database, key, state))?;
        }
        self.target.flush()?;
        for skip in changes.skips.drain(..) {
            self.tell(Event::Skipped(skip, Origin::Stream));
        }
        changes.clear();
        Ok(())
    }

    /// A key that can no longer be imported is deleted, or the target would keep its old value.
    fn write(&mut self, database: u8, key: &[u8], state: State) -> Result<(), Trouble> {
        if let State::Present { value, expiry_ms } = state {
            match self.job.selection.key(database, key.to_vec(), value, expiry_ms) {
                Ok(write) => return Ok(self.target.push(write)?),
                Err(skip) => self.tell(Event::Skipped(skip, Origin::Stream)),
            }
        }
        if database != 0 && !self.job.selection.sizes.has_types {
            return Ok(());
        }
        let deletion =
            Write { database, key: key.to_vec(), content: Content::None, expiry_ms: None };
        Ok(self.target.push(deletion)?)
    }

    fn stream_end(&mut self, source: &mut Connection) -> Result<u64, Trouble> {
        field(&self.verify(source)?, "master_repl_offset")
            .and_then(|offset| offset.parse().ok())
            .ok_or_else(replaced)
    }

    /// Fails if it is no longer the same server, in the same role, with the same slots. Returns `INFO replication`.
    fn verify(&mut self, source: &mut Connection) -> Result<String, Trouble> {
        let info = source.info("replication")?;
        self.job.topology.verify(source)?;
        let is_same = if self.scans {
            // Without replicas, the replication ID changes when one connects.
            let process = field(&source.info("server")?, "run_id").unwrap_or_default().to_owned();
            *self.history.get_or_insert_with(|| process.clone()) == process
        } else {
            self.history.as_deref().is_none_or(|id| field(&info, "master_replid") == Some(id))
        };
        if is_same && Role::of(&info) == self.job.topology.role {
            Ok(info)
        } else {
            Err(replaced())
        }
    }

    fn open_fetcher(&self) -> Result<Fetcher, Trouble> {
        Fetcher::new(Connection::open(&self.shard.primary)?)
    }

    fn owns(&self, key: &[u8]) -> bool {
        self.shard.slots.contains(Slot::of_key(key))
    }

    fn is_silent_for(&self, time: Duration) -> bool {
        self.clock.now().since(self.heard_at) > time.into()
    }

    fn enter(&mut self, phase: Phase) {
        self.status.phase = phase;
        self.tell(Event::Status(self.status));
    }

    fn tell(&self, event: Event) {
        // Without a supervisor, the process is about to exit.
        let _ = self.events.send((self.number, event));
    }
}

fn replaced() -> Trouble {
    Trouble::changed("it has restarted or failed over")
}
