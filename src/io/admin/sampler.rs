//! The thread that samples the node at intervals, applies the health rules and keeps the recent history.
//!
//! The cores only copy their counters. Everything else, including file system calls that may block, happens here.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use flume::{Receiver, RecvTimeoutError, Sender};
use rustix::process::{Resource, getrlimit};
use sunstar_base::{Micros, NodeId, WallTime};
use sunstar_metrics::{Host, Monitor, NodeReport, RedisListener, SAMPLE_INTERVAL, Sample, Volume};

use super::query::{Inbox, Observation, Query, post};
use super::readmission;
use crate::config::NodeConfig;
use crate::data_dir::Progress;
use crate::system::{Clock, process};

const INTERVAL: Duration = Duration::from_micros(SAMPLE_INTERVAL.0);
/// How often the end of the recovery is looked for.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(20);

/// Samples until it is dropped.
pub(crate) struct Sampler {
    _running: Sender<()>,
}

struct Sampling {
    monitor: Monitor,
    host: Host,
    data_dir: PathBuf,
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
            host: Host { started, segment_bytes: config.segment_bytes, ..Host::default() },
            data_dir: config.data_dir.clone(),
            clock,
            readmission: readmission::start(inbox.clone())?,
            inbox,
        };
        let (running, stopped) = flume::bounded(0);
        thread::Builder::new().name("sampler".to_owned()).spawn(move || {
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
        let host = with_usage(Host { volume: volume_of(&self.data_dir), ..self.host });
        let digest = self.monitor.observe(now, wall, report.map(|it| Sample::new(it, host)));
        let encoded = digest.encode();
        let observation = Arc::new(Observation { digest: Arc::new(digest), host });
        self.inbox.post(Query::Publish { observation, encoded });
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
