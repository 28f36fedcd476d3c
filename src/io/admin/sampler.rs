//! The thread that samples the node at intervals, applies the health rules, keeps the recent history and reports the
//! load to the shard master.
//!
//! The cores only copy their counters. Everything else, including file system calls that may block, happens here.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError, Sender};
use rustix::process::{Resource, getrlimit};
use sunstar_base::{Micros, NodeId, WallTime};
use sunstar_metrics::{Host, Monitor, NodeReport, RedisListener, SAMPLE_INTERVAL, Sample, Volume};
use sunstar_placement::{Forecast, NodeLoad};
use sunstar_reactor::AdminOutcome;

use super::query::{Inbox, Observation, Query, post};
use super::readmission;
use crate::config::NodeConfig;
use crate::data_dir::Progress;
use crate::system::{Clock, cpus, process, threads};

const INTERVAL: Duration = Duration::from_micros(SAMPLE_INTERVAL.0);
/// How often the end of the recovery is looked for.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(20);
/// How long a sample waits for the shard master's forecast, which is only shown.
const FORECAST_TIME: Duration = Duration::from_millis(250);

/// Samples until it is dropped.
pub(crate) struct Sampler {
    _running: Sender<()>,
}

struct Sampling {
    monitor: Monitor,
    host: Host,
    data_dir: PathBuf,
    cpuset: Vec<usize>,
    reports_load: bool,
    clock: Clock,
    inbox: Inbox,
    /// Takes the nodes that are refused.
    readmission: Sender<Vec<NodeId>>,
}

impl Sampler {
    pub(crate) fn start(
        config: &NodeConfig,
        clock: Clock,
        recovery: Arc<Progress>,
        inbox: Inbox,
    ) -> io::Result<Self> {
        let uptime = Micros::from_secs(clock.uptime_seconds());
        let started = WallTime(clock.wall(clock.now()).0.saturating_sub(uptime.0));
        let mut sampling = Sampling {
            monitor: Monitor::new(config.node).with_redis(redis_listeners(config)),
            host: Host {
                started,
                segment_bytes: config.segment_bytes,
                cpu_quota: config.cpu_quota,
                machine: cpus::machine_id().unwrap_or_default(),
                ..Host::default()
            },
            data_dir: config.data_dir.clone(),
            cpuset: config.cpuset.clone(),
            reports_load: config.auto_placement,
            clock,
            readmission: readmission::start(inbox.clone())?,
            inbox,
        };
        let (running, stopped) = flume::bounded(0);
        threads::spawn("sampler", move || {
            let sleep = |span| stopped.recv_timeout(span) == Err(RecvTimeoutError::Timeout);
            while !recovery.is_loaded() && sleep(RECOVERY_INTERVAL) {}
            loop {
                sampling.sample(&stopped);
                if !sleep(INTERVAL) {
                    break;
                }
            }
        })?;
        Ok(Self { _running: running })
    }
}

impl Sampling {
    fn sample(&mut self, stopped: &Receiver<()>) {
        let answer = post(&self.inbox, |asker| Query::Status { with_hash: false, asker });
        // A core that hangs is asked only once, so questions do not pile up behind it.
        while !stopped.is_disconnected() {
            match answer.recv_timeout(INTERVAL) {
                Ok(report) => return self.publish(Some(report)),
                Err(RecvTimeoutError::Timeout) => self.publish(None),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn publish(&mut self, report: Option<NodeReport>) {
        if let Some(report) = report.as_ref().filter(|report| !report.refused.is_empty()) {
            // If it is busy, the next sample names them again.
            _ = self.readmission.try_send(report.refused.iter().map(|it| it.node).collect());
        }
        let now = self.clock.now();
        let wall = self.clock.wall(now);
        self.host.idle = cpus::idle_time(&self.cpuset).unwrap_or(self.host.idle);
        let host = with_usage(Host { volume: volume_of(&self.data_dir), ..self.host });
        let sample = report.map(|it| Sample::new(it, host));
        let load = sample
            .as_ref()
            .filter(|_| self.reports_load)
            .and_then(|it| self.monitor.load_until(now, it));
        let forecast = load.and_then(|load| self.report_load(load));
        let digest = self.monitor.observe(now, wall, sample);
        let encoded = digest.encode();
        let observation = Arc::new(Observation { digest: Arc::new(digest), host, forecast });
        self.inbox.post(Query::Publish { observation, encoded });
    }

    fn report_load(&self, load: NodeLoad) -> Option<Forecast> {
        match post(&self.inbox, |asker| Query::Load(load, asker)).recv_timeout(FORECAST_TIME) {
            Ok(AdminOutcome::Placement(Ok(view))) => view.forecast.map(|forecast| *forecast),
            _ => None,
        }
    }
}

/// Updates the figures that can be read without blocking.
pub(super) fn with_usage(host: Host) -> Host {
    let usage = process::usage();
    Host {
        cpu: Micros(usage.cpu_user.0 + usage.cpu_system.0),
        resident_bytes: usage.resident_bytes,
        descriptors_max: getrlimit(Resource::Nofile).current,
        ..host
    }
}

fn redis_listeners(config: &NodeConfig) -> Vec<RedisListener> {
    let Some(resp) = &config.resp else { return Vec::new() };
    resp.listeners()
        .map(|(door, forwards)| RedisListener::new(door.advertised.clone(), forwards))
        .collect()
}

fn volume_of(directory: &Path) -> Option<Volume> {
    let volume = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    Some(Volume { size: bytes(volume.f_blocks), available: bytes(volume.f_bavail) })
}
