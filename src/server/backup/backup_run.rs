//! Takes a backup, with retries, rate limiting and `--follow`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use clap::ArgMatches;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use sunstar_admin::UsersAndSettings;
use sunstar_backup::{
    Backup, BackupError, BackupIds, BackupIo, Keyring, PendingSummary, Progress, ReplicaId,
    Request, Response, RestorePoint, SummarizedFile,
};
use sunstar_base::{Micros, SLOT_COUNT, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_placement::{BackupName, RESTORING_ERROR};
use sunstar_remote::master::MasterClient;
use sunstar_wire::map::ClusterView;

use super::link_pool::LinkPool;
use super::progress::{
    ProgressPrinter, backoff, format_size, format_time, log, now, sleep_until, wall_time,
};
use super::rate_limit::RateLimit;
use super::reporter::{BackgroundReporter, BackupReporter};
use super::store::Store;
use super::store_retry::RetryPolicy;
use super::summary::{Summary, describe};
use super::uploads::{BackupFileSink, UploadOrdering, Uploads};
use super::{arguments, reading};

/// The interval between restore points with `--follow`.
const RESTORE_POINT_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum delay before retrying a cluster snapshot. It is longer after an attempt that blocked clients for long.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);

const EXPORT_AMID_RESTORE_ERROR: &str = "the cluster holds only a part of a restore, so it is not exported; complete \
    `sunstar ctl restore`, or delete the key sunstar:restoring to keep the data as it is";

pub(super) struct BackupOptions {
    pub(super) rate_limit: RateLimit,
    /// How long to keep retrying without progress.
    pub(super) timeout: Duration,
    /// The users and settings to back up. Without settings, backup format 1 is used.
    pub(super) metadata: UsersAndSettings,
    /// Reports new restore points to the cluster. Present only for a continuous (`--follow`) backup.
    pub(super) reporter: Option<BackgroundReporter>,
}

pub(super) fn take_backup(matches: &ArgMatches) -> Result<Summary, Failure> {
    let (location, master) =
        (&arguments::backup_location(matches), MasterClient::from_args(matches));
    let keyring = Keyring::new(arguments::read_keys(matches)?, false);
    let key_id = keyring.encryption_key().map(|it| it.id().to_string());
    let links = LinkPool::new(&master)?;
    let metadata = master.users_and_settings().unwrap_or_else(|error| {
        log(&format!("warning: the backup holds no users and settings: {}", error.text()));
        UsersAndSettings::default()
    });
    let (notes, is_continuous) =
        (BackupReporter::new(master, location), matches.get_flag("follow"));
    let timeout = if is_continuous { Duration::MAX } else { arguments::timeout_from_args(matches) };
    reject_scheduled_location(location, timeout)?;
    let reporter = is_continuous.then(|| notes.clone().spawn());
    let options =
        BackupOptions { rate_limit: arguments::rate_limit(matches), timeout, metadata, reporter };
    let (cut, written) = back_up_to(links, location, keyring, options)?;
    notes.report_restore_point(&cut, written, false);
    let (location, size) = (location.trim_end_matches('/'), format_size(written));
    let encrypted =
        key_id.as_ref().map_or(String::new(), |it| format!(", encrypted with key {it}"));
    Ok(Summary {
        text: format!("{} is in {location}; {size} written{encrypted}", describe(&cut)),
        json: json!({ "cut": cut.number, "time": format_time(cut.time), "written_bytes": written, "key_id": key_id }),
    })
}

/// Rejects locations used by scheduled backups, where a manual backup would be deleted or would hide them.
fn reject_scheduled_location(location: &str, timeout: Duration) -> Result<(), Failure> {
    let is_numbered = |name: &BackupName| name.serial.is_some();
    let listing = Store::list_location(location, &RetryPolicy::with_timeout(timeout))?;
    if BackupName::parse(location).as_ref().is_some_and(is_numbered)
        || listing.expected_file_count == 0 && listing.backups.iter().any(is_numbered)
    {
        return Err(Failure::general(format!(
            "{location} belongs to a schedule; choose a new location"
        )));
    }
    Ok(())
}

/// Creates or continues the backup at `location`. Returns the last restore point and the bytes written.
fn back_up_to(
    links: LinkPool,
    location: &str,
    keyring: Keyring,
    options: BackupOptions,
) -> Result<(RestorePoint, u64), Failure> {
    let retries = RetryPolicy::with_timeout(options.timeout);
    let store = Store::create(location, &retries)?.with_keyring(keyring);
    let uploads = Uploads::new(store, UploadOrdering::Sequential);
    let is_stop_requested = retries.is_stop_requested;
    let mut run = BackupRun { is_stop_requested, ..BackupRun::new(uploads, links, &options) };
    let mut backup = run.open()?;
    run.set_users_and_settings(&mut backup, options.metadata);
    let point = if let Some(mut follower) = options.reporter {
        let point = run.run_continuously(&mut backup, &mut follower)?;
        follower.finish();
        point
    } else {
        let point = run.add_restore_point(&mut backup, options.timeout)?;
        backup.release_snapshots(&mut run);
        point
    };
    Ok((point, run.written_bytes))
}

/// Writes a new, non-resumable backup to `sink`. Returns its only restore point and the bytes written.
pub(super) fn back_up_to_sink(
    mut links: LinkPool,
    sink: impl BackupFileSink,
    options: BackupOptions,
) -> Result<(RestorePoint, u64), Failure> {
    let cluster = links.fetch_map().map_err(Failure::no_response)?.cluster;
    let mut run = BackupRun::new(sink, links, &options);
    let identity = BackupIds { backup_id: fastrand::u64(..), cluster };
    let mut backup = Backup::create(&mut run, identity).map_err(Failure::general)?;
    run.set_users_and_settings(&mut backup, options.metadata);
    let point = run.add_restore_point(&mut backup, options.timeout);
    // Release this backup's snapshots even on failure: a group holds at most four, and would keep each for two minutes.
    backup.release_snapshots(&mut run);
    Ok((point?, run.written_bytes))
}

struct BackupRun<S> {
    sink: S,
    link_pool: LinkPool,
    rate_limit: RateLimit,
    /// Whether backup files are written in format 2, which is compressed and holds the users and settings.
    is_compressed: bool,
    users_and_settings: UsersAndSettings,
    /// Whether `--follow` is set, in which case a running restore is waited for instead of causing a failure.
    is_continuous: bool,
    written_bytes: u64,
    /// For the restore point that is being added: its bytes so far before compression, and the slots that it began with.
    copied_bytes: u64,
    slots_to_copy: u64,
    last_progress_at: Instant,
    /// How long the nodes took to answer the latest requests.
    exchange_time: Duration,
    progress: ProgressPrinter,
    /// Set by `SIGINT` or `SIGTERM`.
    is_stop_requested: Arc<AtomicBool>,
}

impl BackupRun<Uploads> {
    fn open(&mut self) -> Result<Backup, Failure> {
        let cluster = self.link_pool.fetch_map().map_err(Failure::no_response)?.cluster;
        let Some(chain) = reading::verify_for_resume(&self.sink.store)? else {
            let identity = BackupIds { backup_id: fastrand::u64(..), cluster };
            return Backup::create(self, identity).map_err(Failure::general);
        };
        let (store, other) = (&self.sink.store, chain.backup_ids().cluster);
        if other != cluster {
            return Err(Failure::general(format!(
                "{store} holds a backup of cluster {:016x}, but this is {:016x}; choose a new location",
                other.0, cluster.0
            )));
        }
        log(&format!("continuing the backup in {store}"));
        Ok(Backup::resume(chain))
    }

    /// Adds restore points until a signal arrives. The replicas keep the backup's snapshots, so a rerun can resume.
    fn run_continuously(
        &mut self,
        backup: &mut Backup,
        follower: &mut BackgroundReporter,
    ) -> Result<RestorePoint, Failure> {
        let (mut started, mut written) = (now(), 0);
        let mut point = self.add_restore_point(backup, Duration::MAX)?;
        self.sink.store.has_restore_point = true;
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_default(signal, self.is_stop_requested.clone())
                .and_then(|_| flag::register(signal, self.is_stop_requested.clone()))
                .map_err(Failure::general)?;
        }
        loop {
            log(&format!("{}: {}", describe(&point), format_size(self.written_bytes - written)));
            if let Some(metadata) = follower.on_restore_point(&point, self.written_bytes) {
                self.set_users_and_settings(backup, metadata);
            }
            sleep_until(started + RESTORE_POINT_INTERVAL);
            (started, written) = (now(), self.written_bytes);
            match self.add_restore_point(backup, Duration::MAX) {
                Err(_) if self.check_signals().is_err() => return Ok(point),
                next => point = next?,
            }
        }
    }
}

impl<S: BackupFileSink> BackupRun<S> {
    fn new(sink: S, link_pool: LinkPool, options: &BackupOptions) -> Self {
        Self {
            sink,
            link_pool,
            rate_limit: options.rate_limit,
            is_compressed: options.metadata.settings.is_some(),
            users_and_settings: UsersAndSettings::default(),
            is_continuous: options.reporter.is_some(),
            written_bytes: 0,
            copied_bytes: 0,
            slots_to_copy: 0,
            last_progress_at: now(),
            exchange_time: Duration::ZERO,
            progress: ProgressPrinter::new(),
            is_stop_requested: Arc::default(),
        }
    }

    fn set_users_and_settings(&mut self, backup: &mut Backup, metadata: UsersAndSettings) {
        if metadata.settings.is_some() && metadata != self.users_and_settings {
            backup.set_settings(&serde_json::to_vec(&metadata).expect("plain data"));
            (self.is_compressed, self.users_and_settings) = (true, metadata);
        }
    }

    /// Adds a restore point, retrying until `timeout` has passed without progress. Each retry fetches the shard map
    /// from another node.
    fn add_restore_point(
        &mut self,
        backup: &mut Backup,
        timeout: Duration,
    ) -> Result<RestorePoint, Failure> {
        (self.last_progress_at, self.progress) = (now(), ProgressPrinter::new());
        (self.copied_bytes, self.slots_to_copy) = (0, 0);
        loop {
            let started_at = now();
            let cause = match self.check_signals().and_then(|()| backup.add_restore_point(self)) {
                Ok(point) => return Ok(point),
                Err(BackupError::Fatal(cause)) => return Err(Failure::general(cause)),
                Err(BackupError::Transient(cause)) => cause,
            };
            if self.last_progress_at.elapsed() >= timeout {
                return Err(Failure::no_response(format!(
                    "no progress for {} s: {cause}; see `sunstar ctl health`, then run the command again",
                    timeout.as_secs()
                )));
            }
            self.progress.print_if_due(|| format!("retrying: {cause}"));
            self.link_pool.switch_shard_map_node();
            let least = RETRY_DELAY_MIN.max(4 * started_at.max(self.last_progress_at).elapsed());
            sleep_until(now() + backoff(self.last_progress_at.elapsed(), least));
        }
    }

    fn check_signals(&self) -> Result<(), BackupError> {
        let is_stopped = self.is_stop_requested.load(Ordering::Relaxed);
        if is_stopped { Err(BackupError::Fatal("interrupted".to_owned())) } else { Ok(()) }
    }
}

impl<S: BackupFileSink> BackupIo for BackupRun<S> {
    fn now(&self) -> WallTime {
        wall_time()
    }

    fn map(&mut self) -> Result<ClusterView, BackupError> {
        self.link_pool.fetch_map().map_err(|cause| {
            if !S::IS_EXPORT && self.link_pool.is_cluster_replaced() {
                let text = "another cluster runs at these addresses, as after a rebuild; keep this backup, and choose a new location";
                return BackupError::Fatal(text.to_owned());
            }
            BackupError::Transient(cause)
        })
    }

    fn exchange(&mut self, requests: &[(ReplicaId, Request)]) -> Vec<Result<Response, String>> {
        let started_at = now();
        let responses = self.link_pool.request_all(requests);
        self.exchange_time = started_at.elapsed();
        responses
    }

    fn exchange_bytes_max(&self) -> usize {
        self.rate_limit.bytes_per_fetch_max()
    }

    fn node_bytes_max(&self) -> usize {
        self.rate_limit.node_bytes_per_fetch_max(self.exchange_time)
    }

    fn repeat(&mut self, requests: &[(ReplicaId, Request)], limit: Micros) {
        self.link_pool.resend_in_background(requests, limit);
    }

    fn wants_single_cut(&self) -> bool {
        !self.is_continuous
    }

    fn refusal_amid_restore(&self) -> Option<BackupError> {
        let kind = if self.is_continuous { BackupError::Transient } else { BackupError::Fatal };
        let text = if S::IS_EXPORT { EXPORT_AMID_RESTORE_ERROR } else { RESTORING_ERROR };
        Some(kind(text.to_owned()))
    }

    fn summarize(&mut self, bytes: Vec<u8>) -> Result<Box<dyn PendingSummary>, BackupError> {
        let builder = thread::Builder::new().name("backup-hash".to_owned());
        let spawned = builder.spawn(|| SummarizedFile::new(bytes));
        let failure = |error| BackupError::Fatal(format!("cannot start a thread: {error}"));
        Ok(Box::new(HashingThread(spawned.map_err(failure)?)))
    }

    fn store(&mut self, number: u64, bytes: Vec<u8>) -> Result<(), BackupError> {
        self.copied_bytes += bytes.len() as u64;
        // A write error is fatal, because this backup file is already finalized and a retry could not replace it.
        self.written_bytes +=
            self.sink.write(number, bytes, self.is_compressed).map_err(BackupError::Fatal)?;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), BackupError> {
        let stored = self.sink.sync().map_err(BackupError::Fatal)?;
        self.written_bytes += stored;
        if stored > 0 {
            self.last_progress_at = now();
        }
        Ok(())
    }

    fn progress(&mut self, progress: Progress) -> Result<(), BackupError> {
        let transfer_time = self.rate_limit.min_transfer_time(progress, self.exchange_time);
        sleep_until(self.last_progress_at + transfer_time);
        self.last_progress_at = now();
        // Slots that the backup already has take no time, and so count for nothing in the estimate.
        let (left, copied) = (progress.slots_left as u64, self.copied_bytes);
        self.slots_to_copy = self.slots_to_copy.max(left);
        self.progress.print_pace(self.slots_to_copy - left, self.slots_to_copy, |pace| {
            let (done, size) = (u64::from(SLOT_COUNT) - left, format_size(copied));
            format!("copying: {done} of {SLOT_COUNT} slots, {size}, {}", pace.of_bytes(copied))
        });
        self.check_signals()
    }
}

struct HashingThread(JoinHandle<SummarizedFile>);

impl PendingSummary for HashingThread {
    fn is_ready(&self) -> bool {
        self.0.is_finished()
    }

    fn wait(self: Box<Self>) -> SummarizedFile {
        self.0.join().expect("hashing does not panic")
    }
}
