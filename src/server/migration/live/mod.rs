//! Imports from a running Redis or Redis Cluster: one thread replicates each primary, and the main thread supervises them.
//!
//! A follower loads its primary's snapshot and then reads the replication stream. It does not replay the commands.
//! Unlike a Redis replica, the target expires keys by itself, so a delayed `PEXPIREAT` or `INCR` could find its key gone.
//! Commands may also span slots or be unknown to Sunstar. The stream therefore only says which keys changed
//! (`changes.rs`). Unless a command gives a key's whole new state, that state is read from the primary (`fetch.rs`).
//!
//! **Invariant:** a key that has not changed since the applied offset is equal on both sides. Its last command
//! either gave its state, or was followed by a read. So once the primary refuses writes and its offset is reached,
//! all keys are equal. Before that, the target is not a snapshot of any one moment.
//!
//! A source that forbids replication is scanned instead, and its keyspace events say which keys changed
//! (`follower/scanning.rs`).
//!
//! With `--flush`, a failed import would destroy the target's existing keys. So every follower first reads its snapshot
//! into a temporary file, and none touches the target before all snapshots are accepted.
//!
//! Source: "Redis replication" and the pages of `PSYNC` and `CLUSTER NODES` in Redis' documentation.

mod changes;
mod connection;
mod cutover;
mod endpoint;
mod error;
mod error_code;
mod fetch;
mod flush_detector;
mod follower;
mod key_positions;
mod notifications;
pub(super) mod parsers;
mod replication;
mod replies;
mod topology;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;

use signal_hook::consts::SIGUSR1;
use sunstar_cli::errln;
use sunstar_cli::failure::Failure;

use super::libraries::LibrarySync;
use super::options::Options;
use super::report::Report;
use super::target::TargetCluster;
use cutover::PhaseOnceCaughtUp::{Finished, Following, SourceWritesBlocked};
use cutover::{MIN_REPLICAS_TO_BLOCK_WRITES, manual_cutover_hint};
use endpoint::Endpoint;
use follower::ImportPhase::CaughtUp;
use follower::{Follower, FollowerEvent, FollowerStatus, ImportJob, ImportPhase};
use topology::Topology;

const EVENT_QUEUE_CAPACITY: usize = 64;

pub(super) fn import(url: &str, options: &Options, report: &mut Report) -> Result<(), Failure> {
    if options.merge {
        return Err(Failure::usage(
            "--merge is for files: following Redis may delete any key of the target",
        ));
    }
    let (seed, database_filter) = Endpoint::parse(url, options)?;
    let topology = Topology::discover(&seed).map_err(|error| error.into_failure(&seed))?;
    let mut target = TargetCluster::connect(options)?;
    target.check_empty(options, database_filter)?;
    let finish_requested = Arc::new(AtomicBool::new(options.once));
    signal_hook::flag::register(SIGUSR1, Arc::clone(&finish_requested))
        .map_err(Failure::general)?;
    let (may_write, should_stop) = ((options.dry_run || !options.flush).into(), false.into());
    let options = options.clone();
    let job = Arc::new(ImportJob {
        options,
        databases: database_filter,
        topology,
        finish_requested,
        may_write,
        should_stop,
    });
    let (sender, events) = sync_channel(EVENT_QUEUE_CAPACITY);
    for number in 0..job.topology.shards.len() {
        let (job, sender) = (Arc::clone(&job), sender.clone());
        let follow = move || Follower::run(&job, number, &sender);
        thread::Builder::new().spawn(follow).map_err(Failure::general)?;
    }
    drop(sender);
    supervise_followers(&job, events, &mut target, report)
}

/// Supervises the per-primary import threads. Succeeds only after all exit, so none overwrites a client's write.
fn supervise_followers(
    job: &ImportJob,
    events: Receiver<(usize, FollowerEvent)>,
    target: &mut TargetCluster,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut registry = LibrarySync::new(&job.options);
    let mut statuses = vec![FollowerStatus::default(); job.topology.shards.len()];
    let mut has_prompted = job.options.once || job.options.dry_run;
    for (number, event) in events {
        match event {
            FollowerEvent::Failed(failure) => return Err(failure),
            FollowerEvent::ItemSkipped(skip, origin) => report.skipped.add(skip, origin)?,
            FollowerEvent::SnapshotStarted => {
                report.may_have_written_keys = true;
                report.skipped.reset_snapshot_counts(number);
            }
            FollowerEvent::FunctionLibraries(all) => {
                registry.set_libraries(number, all, &mut report.skipped)?;
            }
            FollowerEvent::Status(status) => statuses[number] = status,
        }
        report.imported_keys = statuses.iter().map(|status| status.keys).sum();
        report.change_count = statuses.iter().map(|status| status.change_count).sum();
        report.progress.show(|| describe_progress(&statuses));
        let phase = least_advanced_phase(&statuses);
        if phase == ImportPhase::AwaitingWriteApproval && !job.options.skip_unsupported {
            // Report conflicting libraries now. Otherwise they would fail the import after the target has been flushed.
            registry.report_differences(&mut report.skipped)?;
        }
        if phase == ImportPhase::AwaitingWriteApproval || phase >= ImportPhase::CatchingUp {
            report.skipped.check_skips_allowed()?;
            registry.update_target_libraries(target, &mut report.skipped)?;
            report.library_count = registry.target_library_count();
            report.skipped.check_skips_allowed()?;
        }
        if phase == ImportPhase::AwaitingWriteApproval {
            report.skipped.flush()?;
            job.may_write.store(true, Ordering::Relaxed);
        }
        if phase >= CaughtUp(Finished) {
            job.should_stop.store(true, Ordering::Relaxed);
        } else if phase == CaughtUp(Following) && !std::mem::replace(&mut has_prompted, true) {
            report.skipped.flush()?;
            let step = if statuses.iter().any(|status| status.needs_manual_cutover) {
                manual_cutover_hint()
            } else {
                format!(
                    "run this on every Redis node: CONFIG SET min-replicas-to-write {MIN_REPLICAS_TO_BLOCK_WRITES}"
                )
            };
            errln!("{}caught up. To switch, {step}", report.skipped);
        }
    }
    if least_advanced_phase(&statuses) < CaughtUp(Finished) {
        let cause = "the source changed during the switch: import again with --flush";
        return Err(Failure::general(cause).mark_has_cleanup_hint());
    }
    registry.report_differences(&mut report.skipped)?;
    report.skipped.check_skips_allowed()?;
    report.source_writes_blocked =
        Some(least_advanced_phase(&statuses) == CaughtUp(SourceWritesBlocked));
    Ok(())
}

fn least_advanced_phase(statuses: &[FollowerStatus]) -> ImportPhase {
    statuses.iter().map(|status| status.phase).min().unwrap_or_default()
}

fn describe_progress(statuses: &[FollowerStatus]) -> String {
    let sum =
        |field: fn(&FollowerStatus) -> u64| statuses.iter().map(field).fold(0, u64::saturating_add);
    match least_advanced_phase(statuses) {
        ImportPhase::Connecting => "waiting for Redis".to_owned(),
        ImportPhase::Checking | ImportPhase::AwaitingWriteApproval => {
            format!("checking: {} of about {} keys", sum(|it| it.keys), sum(|it| it.keys_expected))
        }
        ImportPhase::Copying => {
            format!("copying: {} of about {} keys", sum(|it| it.keys), sum(|it| it.keys_expected))
        }
        _ => format!(
            "following: {} writes, {} bytes behind, {} of {} primaries fenced",
            sum(|it| it.change_count),
            sum(|it| it.lag_bytes),
            sum(|it| (it.phase == CaughtUp(SourceWritesBlocked)).into()),
            statuses.len()
        ),
    }
}
