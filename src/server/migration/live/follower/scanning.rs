//! Follows a source that does not replicate to the import: `SCAN` finds its keys, and keyspace events the changes.
//!
//! The subscription comes before the scan, and a key is read after each of its events. So a key is equal on both sides
//! unless an event of it is still in flight. Whenever events may have been lost, everything is copied again: after a broken
//! connection, and when the [`Coverage`] changes. If they are not known to be complete, it is copied again at the switch.
//! So is a single database, unless [`Witnesses`] prove that it was not flushed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sunstar_client::Reply;
use sunstar_rdb::{Item, Record, Value};

use super::{Event, Follower, GATHERING, Pass, Phase};
use crate::libraries::Libraries;
use crate::live::changes::{Changes, State};
use crate::live::connection::{Connection, SILENCE_TIMEOUT, strings};
use crate::live::error_code::ErrorCode;
use crate::live::fetch::Fetcher;
use crate::live::notifications::{Coverage, Notice, Subscription};
use crate::live::switch::{Goal, Switch};
use crate::live::topology::{Role, field};
use crate::live::trouble::{Trouble, is_refusal};
use crate::live::witnesses::Witnesses;
use crate::skipped::{Origin, Reason, Skip};

/// How long to wait for events between two steps of a scan. A socket cannot be told not to wait at all.
const GLANCE: Duration = Duration::from_micros(1);
/// Libraries and flushes cause no events, so they are looked for every so many rounds, and at the switch.
const POLL_ROUNDS: u64 = 40;
/// Databases that are tried if the source does not list them.
const DATABASES_MAX: u64 = 1 << 10;

/// The connections of one attempt.
struct Scan {
    fetcher: Fetcher,
    subscription: Option<Subscription>,
    changes: Changes,
    witnesses: Witnesses,
}

/// What has been seen since the last copy began.
struct Copied {
    /// The lowest.
    goal: Goal,
    /// That of the last round.
    reached: Goal,
    /// The latest.
    coverage: Coverage,
    /// Whether a write may have caused no event.
    is_in_doubt: bool,
}

impl Follower<'_> {
    #[expect(clippy::disallowed_methods, reason = "a pause between rounds")]
    pub(super) fn scan(&mut self, switch: &mut Switch) -> Result<(), Trouble> {
        let (fetcher, changes) = (self.open_fetcher()?, Changes::new(self.job.selection.databases));
        let mut scan =
            Scan { fetcher, subscription: None, changes, witnesses: Witnesses::default() };
        if self.job.options.dry_run {
            self.read_all(&mut scan, Pass::Checking)?;
            self.enter(Phase::Finished);
            return Ok(());
        }
        if !self.job.may_write.load(Ordering::Relaxed) {
            self.read_all(&mut scan, Pass::Checking)?;
            self.await_acceptance(|_| {})?;
        }
        scan.subscription = Subscription::open(&self.shard.primary)?;
        let mut copied: Option<Copied> = None;
        for round in (0..).take_while(|_| !self.job.stop.load(Ordering::Relaxed)) {
            let goal = self.goal(switch, &mut scan.fetcher.source)?;
            self.verify(&mut scan.fetcher.source)?;
            let coverage = Coverage::of(&mut scan.fetcher.source)?;
            let gap = self.gap(&scan, &coverage);
            copied.take_if(|copied| coverage.is_broken_since(&copied.coverage));
            let reached = copied.as_mut().and_then(|copied| {
                if !copied.is_in_doubt
                    && gap.is_none()
                    && !self.job.options.trust_events
                    && let Some(doubt) = coverage.doubt_since(&copied.coverage)
                {
                    copied.is_in_doubt = true;
                    self.warn_of(Some(doubt.as_str()).filter(|_| goal == Goal::Following));
                }
                copied.goal = goal.min(copied.goal);
                match copied.goal {
                    _ if gap.is_none() && !copied.is_in_doubt => Some(goal),
                    Goal::Following if goal > Goal::Following => None,
                    lowest => Some(lowest),
                }
            });
            let Some((reached, latest)) = reached.zip(copied.as_mut()) else {
                self.copy_by_scan(&mut scan, gap.filter(|_| goal == Goal::Following))?;
                copied = Some(Copied { goal, reached: goal, coverage, is_in_doubt: false });
                continue;
            };
            latest.coverage = coverage;
            let is_switch = reached > std::mem::replace(&mut latest.reached, reached);
            let is_due = round % POLL_ROUNDS == 0;
            if reached > Goal::Following || is_due {
                self.read_libraries(&mut scan.fetcher.source, Origin::Stream)?;
            }
            let started = self.clock.now();
            if gap.is_none() && !self.job.options.trust_events && (is_switch || is_due) {
                self.list_witnesses(&mut scan)?;
                self.catch_up(&mut scan, reached)?;
                scan.witnesses.compare();
            }
            if is_switch {
                self.copy_unproven(&mut scan)?;
            }
            self.catch_up(&mut scan, reached)?;
            self.end_round(reached, started);
            std::thread::sleep(GATHERING);
        }
        Ok(())
    }

    /// Why events may miss a write.
    fn gap(&self, scan: &Scan, coverage: &Coverage) -> Option<&'static str> {
        let is_trusted = self.job.options.trust_events;
        match self.job.topology.role {
            _ if scan.subscription.is_none() => Some("refuses PSUBSCRIBE"),
            Role::Replica if !is_trusted => {
                Some("is a replica, which causes no events when it loads a snapshot")
            }
            _ => coverage.gap(is_trusted),
        }
    }

    fn warn_of(&self, gap: Option<&str>) {
        if let Some(gap) = gap {
            eprintln!(
                "warning: Redis at {} {gap}, so changes may be missed until the switch, which copies all keys again",
                self.shard.primary
            );
        }
    }

    fn copy_by_scan(&mut self, scan: &mut Scan, gap: Option<&str>) -> Result<(), Trouble> {
        self.begin_copy(
            "it is flushed, or drops the import's subscription, before each copy is complete: raise its \
             client-output-buffer-limit for pubsub, and import again with --flush",
        )?;
        self.warn_of(gap);
        eprintln!("Redis at {}: copying all keys with SCAN", self.shard.primary);
        self.target.clear(&self.shard.slots, self.job.selection.databases.all())?;
        scan.witnesses = Witnesses::default();
        self.list_witnesses(scan)?;
        self.read_all(scan, Pass::Only)
    }

    /// The first step of a scan gives much the same keys each time.
    fn list_witnesses(&self, scan: &mut Scan) -> Result<(), Trouble> {
        let all = databases(&mut scan.fetcher)?.into_iter();
        let listing = all.filter_map(|it| self.job.selection.databases.find(it)).map(|database| {
            scan.fetcher.select(database.into())?;
            Ok((database, step(&mut scan.fetcher.source, b"0")?.1.into_iter().collect()))
        });
        scan.witnesses.add(listing.collect::<Result<_, Trouble>>()?);
        Ok(())
    }

    fn copy_unproven(&mut self, scan: &mut Scan) -> Result<(), Trouble> {
        let (primary, keys) = (&self.shard.primary, self.status.keys);
        for database in scan.witnesses.unproven.clone() {
            eprintln!(
                "Redis at {primary}: copying database {database} again, in case it was flushed"
            );
            self.enter(Phase::Copying);
            self.target.clear(&self.shard.slots, [database])?;
            self.read_database(scan, database.into(), Pass::Writing)?;
        }
        // The first copy and the events have counted them.
        self.status.keys = keys;
        Ok(())
    }

    /// Applies the events of all writes so far.
    fn catch_up(&mut self, scan: &mut Scan, goal: Goal) -> Result<(), Trouble> {
        self.heard_at = self.clock.now();
        if let Some(subscription) = &mut scan.subscription {
            subscription.send_barrier()?;
            while !self.apply_events(scan, GATHERING)? {
                if self.is_silent_for(SILENCE_TIMEOUT) {
                    return Err(Trouble::Passing("its keyspace events have stalled".to_owned()));
                }
                self.enter(self.status.phase.clamp(Phase::CatchingUp, goal.into()));
            }
        }
        Ok(())
    }

    /// Applies one batch of events, and returns whether the barrier ended it.
    fn apply_events(&mut self, scan: &mut Scan, timeout: Duration) -> Result<bool, Trouble> {
        let Scan { fetcher, subscription: Some(subscription), changes, witnesses } = scan else {
            return Ok(true);
        };
        let (started, mut has_barrier) = (self.clock.now(), false);
        while !has_barrier
            && !changes.is_full()
            && self.clock.now().since(started) < GATHERING.into()
            && let Some(notice) = subscription.next(timeout)?
        {
            self.heard_at = self.clock.now();
            has_barrier = notice == Notice::Barrier;
            if let Notice::Changed { database, key, is_removal } = notice {
                if let Some(database) = self.job.selection.databases.find(database) {
                    witnesses.note_event(database, &key);
                }
                changes.touch(database, &key, is_removal);
            }
        }
        self.status.changes += changes.keys.len() as u64;
        self.apply(changes, fetcher)?;
        Ok(has_barrier)
    }

    fn read_all(&mut self, scan: &mut Scan, pass: Pass) -> Result<(), Trouble> {
        self.status.keys = 0;
        self.tell(Event::Snapshot);
        self.enter(if pass == Pass::Checking { Phase::Checking } else { Phase::Copying });
        for database in databases(&mut scan.fetcher)? {
            self.read_database(scan, database, pass)?;
        }
        self.read_libraries(&mut scan.fetcher.source, Origin::Snapshot(self.number))
    }

    /// Events are applied between the steps, or they would pile up in the source.
    fn read_database(&mut self, scan: &mut Scan, database: u64, pass: Pass) -> Result<(), Trouble> {
        let mut cursor = b"0".to_vec();
        loop {
            scan.fetcher.select(database)?;
            let keys;
            (cursor, keys) = step(&mut scan.fetcher.source, &cursor)?;
            self.read_keys(&mut scan.fetcher, database, &keys, pass)?;
            self.target.flush()?;
            self.heard_at = self.clock.now();
            self.apply_events(scan, GLANCE)?;
            if cursor == b"0" {
                return Ok(());
            }
        }
    }

    fn read_keys(
        &mut self,
        fetcher: &mut Fetcher,
        database: u64,
        keys: &[Vec<u8>],
        pass: Pass,
    ) -> Result<(), Trouble> {
        let item = |key: &[u8], value, expiry_ms| {
            Item::Key(Record { database, key: Some(key.to_vec()), value, expiry_ms })
        };
        let imported = self.job.selection.databases.find(database);
        let (wanted, others): (Vec<_>, Vec<_>) =
            (keys.iter().map(Vec::as_slice)).partition(|key| {
                imported.is_some() && self.job.selection.key_fault(key).is_none() && self.owns(key)
            });
        // These are skipped whatever they hold.
        for key in others {
            self.take(item(key, Value::String(Vec::new()), None), pass)?;
        }
        let Some(imported) = imported else { return Ok(()) };
        fetcher.fetch(imported, &wanted, |key, state| match state {
            State::Present { value, expiry_ms } => self.take(item(key, value, expiry_ms), pass),
            State::Absent => Ok(()),
        })
    }

    fn read_libraries(&mut self, source: &mut Connection, origin: Origin) -> Result<(), Trouble> {
        let mut libraries = Libraries::default();
        match source.try_call(&["FUNCTION", "LIST", "WITHCODE"])? {
            Reply::Array(all) => {
                all.into_iter().filter_map(code_in).for_each(|it| libraries.add(it));
            }
            Reply::Error(error) if is_refusal(&Reply::Error(error.clone())) => {
                let has_any = match field(&source.info("memory")?, "number_of_libraries") {
                    Some(count) => count != "0",
                    None => ErrorCode::of(&error) == ErrorCode::Denied,
                };
                if has_any && !std::mem::replace(&mut self.lacks_libraries, true) {
                    let reason = Reason::Library("the source refuses FUNCTION LIST".to_owned());
                    self.tell(Event::Skipped(Skip { reason, name: b"*".into() }, origin));
                }
            }
            reply => return Err(Trouble::reply("FUNCTION", &reply)),
        }
        if libraries != self.libraries {
            self.libraries = libraries;
            self.tell(Event::Libraries(self.libraries.clone()));
        }
        Ok(())
    }
}

/// Those with keys or, if the source does not say, all that can be selected.
fn databases(fetcher: &mut Fetcher) -> Result<Vec<u64>, Trouble> {
    let info = fetcher.source.info("keyspace")?;
    if info.contains("# Keyspace") {
        let number = |line: &str| line.strip_prefix("db")?.split_once(':')?.0.parse().ok();
        return Ok(info.lines().filter_map(number).collect());
    }
    let mut all = vec![0];
    for database in 1..DATABASES_MAX {
        match fetcher.select(database) {
            Ok(()) => all.push(database),
            Err(Trouble::Source(_) | Trouble::Outrun(_)) => break,
            Err(trouble) => return Err(trouble),
        }
    }
    Ok(all)
}

/// The next cursor, and keys without repeats.
fn step(source: &mut Connection, cursor: &[u8]) -> Result<(Vec<u8>, Vec<Vec<u8>>), Trouble> {
    let reply = source.try_call(&[b"SCAN", cursor, b"COUNT", b"1000"])?;
    let Reply::Array(parts) = reply else { return Err(Trouble::reply("SCAN", &reply)) };
    if let Ok([Reply::Bulk(cursor), keys]) = <[Reply; 2]>::try_from(parts)
        && let Some(mut keys) = strings(keys)
    {
        keys.sort_unstable();
        keys.dedup();
        return Ok((cursor, keys));
    }
    Err(Trouble::reply("SCAN", &Reply::Null))
}

/// Of a library as `FUNCTION LIST` describes it.
fn code_in(library: Reply) -> Option<Vec<u8>> {
    let Reply::Array(fields) = library else { return None };
    let label = Reply::Bulk(b"library_code".into());
    match fields.into_iter().skip_while(|it| *it != label).last()? {
        Reply::Bulk(code) => Some(code),
        _ => None,
    }
}
