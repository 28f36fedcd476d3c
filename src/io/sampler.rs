//! The thread that samples the node at intervals, applies the health rules, keeps the recent history and reports the
//! load and the state to the shard master.
//!
//! The cores only copy their counters. Everything else, including file system calls that may block, happens here.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError, Sender};
use rustix::process::{Resource, getrlimit};
use sunstar_admin::{
    BackupThread, Query, QuerySender, SamplerOutput, StatusDetail, readmission, submit_query,
};
use sunstar_base::{Micros, NodeId, Time, WallTime};
use sunstar_metrics::{
    DiskSpace, HealthMonitor, HostStats, NodeReport, RedisListener, SAMPLE_INTERVAL, Sample,
};
use sunstar_placement::{NodeState, NodeTasks, PlanStatus};
use sunstar_reactor::{AdminOutcome, MasterRequest, PlacementView};

use crate::config::NodeConfig;
use crate::data_dir::RecoveryProgress;
use crate::system::{Clock, MessageLog, cpus, process, threads};

const SAMPLING_PERIOD: Duration = Duration::from_micros(SAMPLE_INTERVAL.0);
const RECOVERY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout of a request to the shard master. The next sample retries the request.
const SHARD_MASTER_TIMEOUT: Duration = Duration::from_millis(250);

/// The handle of the sampling thread, which runs until this is dropped.
pub(crate) struct MetricsSamplerHandle {
    _stop_on_drop: Sender<()>,
}

struct SamplerThread {
    node: NodeId,
    monitor: HealthMonitor,
    host_stats: HostStats,
    data_dir: PathBuf,
    cpuset: Vec<usize>,
    reports_load: bool,
    clock: Clock,
    query_sender: QuerySender,
    /// Sends the nodes whose connections were rejected to the readmission thread.
    rejected_nodes_sender: Sender<Vec<(NodeId, bool)>>,
    backup_thread: BackupThread,
    /// The configured part (zone, cores, flags) of the node state that is reported to the shard master.
    base_node_report: NodeState,
    shard_master_status: Option<Arc<PlanStatus>>,
}

impl MetricsSamplerHandle {
    pub(crate) fn start(
        config: &NodeConfig,
        clock: Clock,
        recovery: Arc<RecoveryProgress>,
        query_sender: QuerySender,
    ) -> io::Result<Self> {
        let uptime = Micros::from_secs(clock.uptime_seconds());
        let started_at = WallTime(clock.wall_time(clock.now()).0.saturating_sub(uptime.0));
        let (node, open_stores, inbox) =
            (config.node, config.open_backup_stores, query_sender.clone());
        let (rejected_nodes_sender, backup_thread) = threads::start_in_background(move || {
            let readmission = readmission::spawn_thread(inbox.clone())?;
            threads::give_way_to_cores();
            Ok((readmission, BackupThread::start(node, open_stores, inbox)?))
        })?;
        let mut sampling = SamplerThread {
            node: config.node,
            monitor: HealthMonitor::new(config.node).with_redis_listeners(redis_listeners(config)),
            host_stats: HostStats {
                started_at,
                segment_bytes: config.segment_bytes,
                cpu_quota: config.cpu_quota,
                machine_id: cpus::machine_id().unwrap_or_default(),
                ..HostStats::default()
            },
            data_dir: config.data_dir.clone(),
            cpuset: config.cpuset.clone(),
            reports_load: config.auto_placement,
            clock,
            rejected_nodes_sender,
            backup_thread,
            base_node_report: NodeState {
                zone: config.zone.clone(),
                flags: config.policy_overrides.clone(),
                cores: config.core_count(),
                auto_placement: config.auto_placement,
                group_bytes_max: config.group_bytes_max,
                ..NodeState::default()
            },
            shard_master_status: None,
            query_sender,
        };
        let (running, stopped) = flume::bounded(0);
        threads::spawn("sampler", move || {
            let sleep = |span| stopped.recv_timeout(span) == Err(RecvTimeoutError::Timeout);
            while !recovery.is_loaded() && sleep(RECOVERY_POLL_INTERVAL) {}
            sampling.sample(&stopped);
            while sleep(SAMPLING_PERIOD) {
                sampling.sample(&stopped);
            }
        })?;
        Ok(Self { _stop_on_drop: running })
    }
}

impl SamplerThread {
    fn sample(&mut self, stopped: &Receiver<()>) {
        let query = |responder| Query::Status { detail: StatusDetail::SlotUsage, responder };
        let answer = submit_query(&self.query_sender, query);
        // Keep waiting for the same query, so that queries do not pile up behind a hung core.
        while !stopped.is_disconnected() {
            match answer.recv_timeout(SAMPLING_PERIOD) {
                Ok(report) => return self.publish_sample(Some(report)),
                Err(RecvTimeoutError::Timeout) => self.publish_sample(None),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn publish_sample(&mut self, report: Option<NodeReport>) {
        let refused: Vec<_> = report.iter().flat_map(|it| &it.refused).map(|it| it.node).collect();
        let now = self.clock.now();
        let wall_time = self.clock.wall_time(now);
        self.host_stats.idle_time =
            cpus::idle_time(&self.cpuset).unwrap_or(self.host_stats.idle_time);
        let disk_space = volume_space(&self.data_dir);
        let host_stats = with_process_usage(HostStats { disk_space, wall_time, ..self.host_stats });
        let sample = report.map(|it| Sample::new(it, host_stats));
        let reported = sample.as_ref().filter(|_| self.reports_load);
        let load = reported.and_then(|it| self.monitor.load_since_last_sample(now, it));
        let load_forecast = load.and_then(|load| {
            self.ask_shard_master(MasterRequest::Report { node: self.node, load })?.forecast
        });
        let is_sampled = sample.is_some();
        let health_summary = self.monitor.observe(now, wall_time, sample);
        let tasks =
            is_sampled.then(|| self.report_to_shard_master(now)).flatten().unwrap_or_default();
        if !refused.is_empty() {
            let nodes = refused.into_iter().map(|it| (it, tasks.readmit.contains(&it)));
            // A failed send is harmless: the next sample again asks the readmission thread to handle these refused peers.
            _ = self.rejected_nodes_sender.try_send(nodes.collect());
        }
        self.backup_thread.submit(tasks);
        let encoded_digest = health_summary.encode();
        let sampler_output = Arc::new(SamplerOutput {
            health_digest: Arc::new(health_summary),
            host_stats,
            load_forecast: load_forecast.map(|it| *it),
            shard_master_status: self.shard_master_status.clone(),
        });
        self.query_sender.send(Query::PublishMetricsSample { sampler_output, encoded_digest });
    }

    /// Reports this node's state to the shard master and returns the tasks that it assigns. If the master does not
    /// respond, its previous response is kept, since the policy rarely changes.
    fn report_to_shard_master(&mut self, now: Time) -> Option<NodeTasks> {
        let (NodeState { zone, flags, cores, auto_placement, group_bytes_max, .. }, backup) =
            (self.base_node_report.clone(), self.backup_thread.status(now));
        let sampled = self.monitor.node_state()?;
        let state = Box::new(NodeState {
            zone,
            flags,
            cores,
            auto_placement,
            group_bytes_max,
            backup,
            ..sampled
        });
        let mut plan_status =
            *self.ask_shard_master(MasterRequest::State { node: self.node, state })?.outlook?;
        let tasks = std::mem::take(&mut plan_status.chores);
        self.shard_master_status = Some(Arc::new(plan_status));
        Some(tasks)
    }

    fn ask_shard_master(&self, request: MasterRequest) -> Option<PlacementView> {
        let response = submit_query(&self.query_sender, |responder| {
            Query::ReportToShardMaster(request, responder)
        });
        match response.recv_timeout(SHARD_MASTER_TIMEOUT) {
            Ok(AdminOutcome::ShardMaster(answer)) => answer.ok(),
            _ => None,
        }
    }
}

/// Returns `host` with current CPU time, resident memory, descriptor limit and dropped log lines. Does not block.
pub(super) fn with_process_usage(host: HostStats) -> HostStats {
    let usage = process::resource_usage();
    HostStats {
        cpu_time: Micros(usage.cpu_user.0 + usage.cpu_system.0),
        resident_bytes: usage.resident_bytes,
        descriptors_max: getrlimit(Resource::Nofile).current,
        dropped_log_lines: MessageLog::dropped_lines(),
        ..host
    }
}

fn redis_listeners(config: &NodeConfig) -> Vec<RedisListener> {
    let Some(resp) = &config.resp else { return Vec::new() };
    resp.all_listeners()
        .map(|(listener, forwards)| RedisListener::new(listener.advertised.clone(), forwards))
        .collect()
}

fn volume_space(directory: &Path) -> Option<DiskSpace> {
    let volume = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    Some(DiskSpace { size: bytes(volume.f_blocks), available: bytes(volume.f_bavail) })
}
