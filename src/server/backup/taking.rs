//! Taking a backup: retries, pacing and following.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::ArgMatches;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use sunstar_admin::Roster;
use sunstar_backup::{
    Backup, BackupError, Cut, Host, Identity, Progress, Question, Replica, Response,
};
use sunstar_base::{Micros, SLOT_COUNT, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_placement::{RunName, UNFINISHED_RESTORE, has_ignored_suffix};
use sunstar_remote::master::Master;
use sunstar_wire::map::ClusterView;

use super::links::Links;
use super::noting::{Follower, Notes};
use super::outage::Retries;
use super::progress::{Ticker, date, note, now, size, sleep_until, wall};
use super::rate::Rate;
use super::retrying::FailedAttempt;
use super::store::Store;
use super::summary::{Summary, describe};
use super::uploads::{Order, Sink, Uploads};
use super::{arguments, reading};

/// From one cut to the next while following.
const CUT_INTERVAL: Duration = Duration::from_secs(1);

/// How a backup is taken.
pub(super) struct Job {
    pub(super) rate: Rate,
    /// How long it tries without progress.
    pub(super) timeout: Duration,
    /// Without settings, the cluster may go back to a release that reads only format 1. So that is written.
    pub(super) roster: Roster,
    /// With one, cuts are added until a signal comes.
    pub(super) follower: Option<Follower>,
}

/// `sunstar ctl backup`.
pub(super) fn take(matches: &ArgMatches) -> Result<Summary, Failure> {
    let (location, master) = (arguments::location(matches), Master::read(matches));
    let links = Links::new(&master)?;
    let roster = master.roster().unwrap_or_else(|why| {
        note(&format!("warning: the backup holds no users and settings: {}", why.text()));
        Roster::default()
    });
    let (notes, follows) = (Notes::new(master, location), matches.get_flag("follow"));
    let timeout = if follows { Duration::MAX } else { arguments::timeout(matches) };
    check_location(location, timeout)?;
    let follower = follows.then(|| notes.clone().follow());
    let (cut, written) = take_by(
        links,
        location,
        Job { rate: arguments::rate(matches), timeout, roster, follower },
    )?;
    notes.tell(&cut, written, false);
    Ok(Summary {
        text: format!(
            "{} is in {}; {} written",
            describe(&cut),
            location.trim_end_matches('/'),
            size(written)
        ),
        json: json!({ "cut": cut.number, "time": date(cut.time), "written_bytes": written }),
    })
}

/// A schedule would delete what is added to one of its backups, and a backup in its own location would hide them all.
fn check_location(location: &str, timeout: Duration) -> Result<(), Failure> {
    if has_ignored_suffix(location) {
        note(&format!("warning: the store ignores what follows ? or # in {location}"));
    }
    let is_numbered = |name: &RunName| name.serial.is_some();
    let listing = Store::look_at(location, &Retries::within(timeout))?;
    if RunName::of(location).as_ref().is_some_and(is_numbered)
        || listing.parts == 0 && listing.runs.iter().any(is_numbered)
    {
        return Err(Failure::failed(format!(
            "{location} belongs to a schedule; choose a new location"
        )));
    }
    Ok(())
}

/// Returns the last cut, and the bytes written.
fn take_by(links: Links, location: &str, job: Job) -> Result<(Cut, u64), Failure> {
    let retries = Retries::within(job.timeout);
    let uploads = Uploads::new(Store::create(location, &retries)?, Order::Strict);
    let mut run = Run { is_stopped: retries.is_stopped, ..Run::new(uploads, links, &job) };
    let mut backup = run.open()?;
    run.set_roster(&mut backup, job.roster);
    let cut = if let Some(mut follower) = job.follower {
        let cut = run.follow(&mut backup, &mut follower)?;
        follower.finish();
        cut
    } else {
        let cut = run.add_cut(&mut backup, job.timeout)?;
        backup.finish(&mut run);
        cut
    };
    Ok((cut, run.written))
}

/// Takes a new backup of one cut, which nobody will continue. Returns the cut, and the bytes written.
pub(super) fn take_into(
    mut links: Links,
    sink: impl Sink,
    job: Job,
) -> Result<(Cut, u64), Failure> {
    let cluster = links.map().map_err(Failure::unreachable)?.cluster;
    let (mut run, identity) =
        (Run::new(sink, links, &job), Identity { backup: fastrand::u64(..), cluster });
    let mut backup = Backup::create(&mut run, identity).map_err(Failure::failed)?;
    run.set_roster(&mut backup, job.roster);
    let cut = run.add_cut(&mut backup, job.timeout);
    backup.finish(&mut run);
    Ok((cut?, run.written))
}

/// One run of the command, or of a schedule.
struct Run<S> {
    sink: S,
    links: Links,
    rate: Rate,
    /// Whether parts have format 2, and the users and settings that they hold.
    packs: bool,
    roster: Roster,
    /// Whether it waits for the end of a restore, instead of failing.
    follows: bool,
    written: u64,
    /// When data last came.
    progressed: Instant,
    ticker: Ticker,
    /// Set by a signal.
    is_stopped: Arc<AtomicBool>,
}

impl Run<Uploads> {
    fn open(&mut self) -> Result<Backup, Failure> {
        let cluster = self.links.map().map_err(Failure::unreachable)?.cluster;
        let Some(chain) = reading::read_chain(&self.sink.store)? else {
            let identity = Identity { backup: fastrand::u64(..), cluster };
            return Backup::create(self, identity).map_err(Failure::failed);
        };
        let (store, other) = (&self.sink.store, chain.identity().cluster);
        if other != cluster {
            return Err(Failure::failed(format!(
                "{store} holds a backup of cluster {:016x}, but this is {:016x}; choose a new location",
                other.0, cluster.0
            )));
        }
        note(&format!("continuing the backup in {store}"));
        Ok(Backup::resume(chain))
    }

    /// Adds cuts until a signal comes. The replicas keep their images, for a restart to continue from.
    fn follow(&mut self, backup: &mut Backup, follower: &mut Follower) -> Result<Cut, Failure> {
        let (mut begun, mut written) = (now(), 0);
        let mut cut = self.add_cut(backup, Duration::MAX)?;
        self.sink.store.is_established = true;
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_default(signal, self.is_stopped.clone())
                .and_then(|_| flag::register(signal, self.is_stopped.clone()))
                .map_err(Failure::failed)?;
        }
        loop {
            note(&format!("{}: {}", describe(&cut), size(self.written - written)));
            if let Some(roster) = follower.cut_added(&cut, self.written) {
                self.set_roster(backup, roster);
            }
            sleep_until(begun + CUT_INTERVAL);
            (begun, written) = (now(), self.written);
            match self.add_cut(backup, Duration::MAX) {
                Err(_) if self.check_signals().is_err() => return Ok(cut),
                next => cut = next?,
            }
        }
    }
}

impl<S: Sink> Run<S> {
    fn new(sink: S, links: Links, job: &Job) -> Self {
        Self {
            sink,
            links,
            rate: job.rate,
            packs: job.roster.settings.is_some(),
            roster: Roster::default(),
            follows: job.follower.is_some(),
            written: 0,
            progressed: now(),
            ticker: Ticker::new(),
            is_stopped: Arc::default(),
        }
    }

    fn set_roster(&mut self, backup: &mut Backup, roster: Roster) {
        if roster.settings.is_some() && roster != self.roster {
            backup.set_roster(&serde_json::to_vec(&roster).expect("plain data"));
            (self.packs, self.roster) = (true, roster);
        }
    }

    /// Tries until `timeout` has passed without progress.
    fn add_cut(&mut self, backup: &mut Backup, timeout: Duration) -> Result<Cut, Failure> {
        (self.progressed, self.ticker) = (now(), Ticker::new());
        loop {
            let begun = now();
            let error = match self.check_signals().and_then(|()| backup.add_cut(self)) {
                Ok(cut) => return Ok(cut),
                Err(error) => error,
            };
            let attempt = FailedAttempt { error, begun, progressed: self.progressed };
            attempt.rest(timeout, &mut self.links, &mut self.ticker)?;
        }
    }

    fn check_signals(&self) -> Result<(), BackupError> {
        let is_stopped = self.is_stopped.load(Ordering::Relaxed);
        if is_stopped { Err(BackupError::Fatal("interrupted".to_owned())) } else { Ok(()) }
    }
}

impl<S: Sink> Host for Run<S> {
    fn now(&self) -> WallTime {
        wall()
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        self.links.map().map_err(|cause| {
            if self.links.is_cluster_replaced() {
                let text = "another cluster runs at these addresses, as after a rebuild; keep this backup, and choose a new location";
                return BackupError::Fatal(text.to_owned());
            }
            BackupError::Transient(cause)
        })
    }

    fn exchange(&mut self, questions: &[(Replica, Question)]) -> Vec<Result<Response, String>> {
        self.links.exchange(questions)
    }

    fn exchange_bytes_max(&self) -> usize {
        self.rate.exchange_bytes_max()
    }

    fn repeat(&mut self, questions: &[(Replica, Question)], limit: Micros) {
        self.links.repeat(questions, limit);
    }

    fn refusal_amid_restore(&self) -> Option<BackupError> {
        let kind = if self.follows { BackupError::Transient } else { BackupError::Fatal };
        Some(kind(UNFINISHED_RESTORE.to_owned()))
    }

    fn store(&mut self, number: u64, bytes: Vec<u8>) -> Result<(), BackupError> {
        // The part is sealed, so no later attempt at a cut could make up for it.
        self.written += self.sink.write(number, bytes, self.packs).map_err(BackupError::Fatal)?;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), BackupError> {
        self.written += self.sink.sync().map_err(BackupError::Fatal)?;
        Ok(())
    }

    fn progress(&mut self, progress: Progress) -> Result<(), BackupError> {
        sleep_until(self.progressed + self.rate.time_for(progress));
        self.progressed = now();
        let (done, written) = (usize::from(SLOT_COUNT) - progress.slots_left, self.written);
        self.ticker.tick(|| format!("copying: {done} of {SLOT_COUNT} slots, {}", size(written)));
        self.check_signals()
    }
}
