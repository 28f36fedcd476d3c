//! Reading a backup: checks its parts, chooses a cut, and rebuilds the slots at that cut.

use std::fmt::{self, Display};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use sunstar_admin::Roster;
use sunstar_backup::{Chain, Cut, Damage, Identity, Part, unpack};
use sunstar_base::{ClusterId, SLOT_COUNT, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_kv::SlotContent;
use sunstar_placement::{RunName, StoredRun};

use super::downloads::{Download, READ_AHEAD, parts_of};
use super::outage::{ErrorKind, StoreError};
use super::progress::{Ticker, date, note, size};
use super::scratch::Scratch;
use super::store::{LATER, Store};
use super::summary::describe;

/// Further back than a cut lies in a backup that follows without trouble.
const GAP_MIN: Duration = Duration::from_secs(5);

/// What is wrong with a cut that a release before 0.1.5 has taken during a restore.
const AMID_RESTORE: &str = "was taken during a restore, and may lack keys";

/// Which cut is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Newest,
    Number(u64),
    /// The last one that is not later.
    At(WallTime),
}

/// Checks all parts, for adding more; `None` if there are none.
pub(super) fn read_chain(store: &Store) -> Result<Option<Chain>, Failure> {
    let (chain, bytes) = read_parts(store, |_| Ok(true))?;
    Ok((bytes > 0).then_some(chain))
}

/// Reads whose backup each of a schedule's runs is from its first part, which holds nothing else.
pub(super) fn identify(store: &Store, runs: &[&RunName]) -> Result<Vec<StoredRun>, Failure> {
    let mut identified = Vec::new();
    for batch in runs.chunks(READ_AHEAD) {
        thread::scope(|scope| {
            let reads: Vec<_> =
                batch.iter().map(|run| scope.spawn(|| identify_run(&store.of_run(run)))).collect();
            reads.into_iter().try_for_each(|read| {
                read.join().expect("reading does not panic").map(|run| identified.push(run))
            })
        })?;
    }
    Ok(identified)
}

fn identify_run(run: &Store) -> Result<StoredRun, Failure> {
    let mut chain = Chain::default();
    let is_known = match run.read(0) {
        Ok(file) => unpack(file).is_ok_and(|part| chain.read(&part).is_ok()),
        Err(error) if error.is_transient() => return Err(outage(&error)),
        // An old run that is unreadable, as in an archive tier, must not prevent the restore of a newer one.
        Err(error) => {
            note(&format!("warning: a backup's cluster is unknown: {}", error.cause));
            false
        }
    };
    let Identity { backup, cluster } = chain.identity();
    Ok(StoredRun { location: run.to_string(), identity: is_known.then_some((backup, cluster)) })
}

/// What reading a backup back whole has shown.
pub(super) enum Soundness {
    /// With the time of its last cut, and the cluster that it is of.
    Sound { time: WallTime, cluster: ClusterId },
    /// With the reason.
    Unsound(String),
}

/// Reads every part, and checks the checksums, the order and the hashes of the slots. Fails if the store does.
pub(super) fn check(store: &Store) -> Result<Soundness, Failure> {
    let (mut chain, mut last) = (Chain::default(), None);
    let listing = store.list()?;
    // A part counts as missing only if the listing lacks one too.
    let is_damage = |kind| {
        kind == ErrorKind::Damaged || kind == ErrorKind::Missing && listing.present < listing.parts
    };
    for (download, number) in parts_of(store, 0..listing.parts) {
        let part = match download {
            Err(error) if !is_damage(error.kind) => return Err(outage(&error)),
            Err(error) => return Ok(Soundness::Unsound(error.cause)),
            Ok(download) => download.part,
        };
        match part.and_then(|it| chain.read(&it).map(|it| (it.cut, it.is_restoring))) {
            Ok((cut, is_restoring)) => last = cut.map(|it| (it.time, is_restoring)).or(last),
            Err(damage @ Damage::Format(_)) => {
                return Err(Failure::failed(format!(
                    "{}; use a newer release",
                    damage_in(store, number, &damage)
                )));
            }
            Err(damage) => return Ok(Soundness::Unsound(damage_in(store, number, &damage))),
        }
    }
    Ok(match last {
        None => Soundness::Unsound("it is unfinished".to_owned()),
        Some((_, true)) => Soundness::Unsound(format!("it {AMID_RESTORE}")),
        Some((time, false)) => Soundness::Sound { time, cluster: chain.identity().cluster },
    })
}

fn outage(error: &StoreError) -> Failure {
    Failure::failed(format!("{}; {LATER}", error.cause))
}

fn damage_in(store: &Store, number: u64, damage: &Damage) -> String {
    format!("{} is damaged: {damage}", store.name(number))
}

/// Gives `visit` each part in order, while it returns true. Returns the chain and the bytes read.
fn read_parts(
    store: &Store,
    mut visit: impl FnMut(Part<'_>) -> Result<bool, Failure>,
) -> Result<(Chain, u64), Failure> {
    let count = store.list()?.parts;
    let (mut chain, mut total, mut ticker) = (Chain::default(), 0, Ticker::new());
    let mut remedy = "no cut before it is complete, so use another backup".to_owned();
    for (download, number) in parts_of(store, 0..count) {
        let refuse = |cause| Failure::failed(format!("{cause}; {remedy}"));
        let Download { file_bytes, part } = download.map_err(|error| {
            if error.is_transient() { outage(&error) } else { refuse(error.cause) }
        })?;
        let damaged = |damage| refuse(damage_in(store, number, &damage));
        total += file_bytes;
        let bytes = part.map_err(damaged)?;
        let part = chain.read(&bytes).map_err(damaged)?;
        if let Some(cut) = &part.cut {
            remedy = format!("{} can still be restored, with --cut {}", describe(cut), cut.number);
        }
        ticker.tick(|| format!("reading: {number} of {count} parts, {}", size(total)));
        if !visit(part)? {
            break;
        }
    }
    Ok((chain, total))
}

/// A backup that has been checked up to a cut.
pub(super) struct Unpacked {
    pub(super) identity: Identity,
    pub(super) cut: Cut,
    /// Of all cuts up to that one.
    pub(super) times: Vec<WallTime>,
    /// Bytes read from the store.
    pub(super) bytes: u64,
    /// The users and settings at the cut, if the backup has them.
    pub(super) roster: Option<Roster>,
    /// Why the cut is not the state at the time that was asked for.
    pub(super) warning: Option<String>,
    pub(super) scratch: Scratch,
}

impl Unpacked {
    /// `scratch_max`: see [`Scratch::new`].
    pub(super) fn read(
        store: &Store,
        choice: Choice,
        scratch_max: Option<u64>,
    ) -> Result<Self, Failure> {
        let mut scratch = Scratch::new(store, scratch_max)?;
        let (mut chosen, mut too_late, mut times) = (None, None, Vec::new());
        let (mut roster, mut newer) = (None, None);
        // The number of the last cut that was not taken during a restore.
        let mut whole = None;
        let (chain, bytes) = read_parts(store, |part| {
            if let Some(bytes) = part.roster {
                let damaged =
                    |error| Failure::failed(format!("the users in {store} are damaged: {error}"));
                newer = Some(serde_json::from_slice(bytes).map_err(damaged)?);
            }
            scratch.push(&part)?;
            let Some(cut) = part.cut else { return Ok(true) };
            if matches!(choice, Choice::At(time) if time < cut.time) {
                too_late = Some(cut.time);
                return Ok(false);
            }
            scratch.commit();
            if !part.is_restoring {
                whole = Some(cut.number);
            }
            roster = newer.take().or(roster.take());
            times.push(cut.time);
            Ok(choice != Choice::Number(chosen.insert(cut).number))
        })?;
        let problem = match (chosen, choice, too_late) {
            (Some(cut), Choice::Number(number), _) if cut.number != number => {
                format!("has no cut {number}; its last is {}", describe(&cut))
            }
            (Some(cut), Choice::Newest | Choice::At(_), _) if whole != Some(cut.number) => {
                let earlier =
                    whole.map_or("an earlier backup".to_owned(), |it| format!("--cut {it}"));
                format!(
                    "has {}, which {AMID_RESTORE}; use {earlier}, or --cut {} to take it as it is",
                    describe(&cut),
                    cut.number
                )
            }
            (Some(cut), ..) => {
                let partial = (whole != Some(cut.number))
                    .then(|| format!("{} {AMID_RESTORE}", describe(&cut)));
                let warning = partial.or_else(|| shortfall(choice, &cut, too_late));
                if let Some(warning) = &warning {
                    note(&format!("warning: {warning}"));
                }
                scratch.finish()?;
                return Ok(Self {
                    identity: chain.identity(),
                    cut,
                    times,
                    bytes,
                    roster,
                    warning,
                    scratch,
                });
            }
            (None, _, Some(time)) => format!("begins at {}; use an earlier backup", date(time)),
            _ if bytes == 0 => "holds no backup; check the location".to_owned(),
            _ => "is incomplete: it has no cut; run `sunstar ctl backup` on it again".to_owned(),
        };
        Err(Failure::failed(format!("{store} {problem}")))
    }

    /// Rebuilds each slot once, in no fixed order. `doing` names the work in progress lines.
    pub(super) fn for_each_slot(
        &mut self,
        doing: &str,
        mut visit: impl FnMut(&SlotContent) -> Result<(), Failure>,
    ) -> Result<Totals, Failure> {
        let (mut totals, mut ticker) = (Totals { keys: 0, digest: 0 }, Ticker::new());
        let mut slots = 0;
        self.scratch.for_each_slot(&mut |content| {
            visit(content)?;
            totals.keys += content.key_count();
            totals.digest = totals.digest.wrapping_add(content.digest());
            slots += 1;
            let keys = totals.keys;
            ticker.tick(|| format!("{doing}: {slots} of {SLOT_COUNT} slots, {keys} keys"));
            Ok(())
        })?;
        assert_eq!(slots, SLOT_COUNT, "each slot is in one batch");
        Ok(totals)
    }
}

/// Says so if the backup has nothing of the time that was asked for. `next` is the time of the cut after `cut`.
fn shortfall(choice: Choice, cut: &Cut, next: Option<WallTime>) -> Option<String> {
    let Choice::At(asked) = choice else { return None };
    let behind = Duration::from_micros(asked.0 - cut.time.0);
    let place = match next {
        None if !behind.is_zero() => "after the last cut of the backup".to_owned(),
        Some(next) if behind > GAP_MIN => format!("in a gap of the backup, until {}", date(next)),
        _ => return None,
    };
    let (asked, cut, seconds) = (date(asked), describe(cut), behind.as_secs_f64());
    Some(format!("{asked} is {place}: using {cut}, which lacks the writes of {seconds:.1} s"))
}

/// What a cut holds.
pub(super) struct Totals {
    pub(super) keys: usize,
    /// The same for the same data in any cluster.
    pub(super) digest: u64,
}

impl Totals {
    pub(super) fn json(&self, cut: &Cut) -> Value {
        let digest = format!("{:016x}", self.digest);
        json!({ "cut": cut.number, "time": date(cut.time), "keys": self.keys, "digest": digest })
    }
}

impl Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys, digest {:016x}", self.keys, self.digest)
    }
}
