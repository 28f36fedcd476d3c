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
use sunstar_admin::{Archiving, Detail, Inbox, Observation, Query, post, readmission};
use sunstar_base::{Micros, NodeId, Time, WallTime};
use sunstar_metrics::{Host, Monitor, NodeReport, RedisListener, SAMPLE_INTERVAL, Sample, Volume};
use sunstar_placement::{Chores, NodeState, Outlook};
use sunstar_reactor::{AdminOutcome, MasterRequest, PlacementView};

use crate::config::NodeConfig;
use crate::data_dir::Progress;
use crate::system::{Clock, cpus, process, threads};

const INTERVAL: Duration = Duration::from_micros(SAMPLE_INTERVAL.0);
/// How often the sampler checks whether the node has recovered.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(20);
/// How long a sample waits for an answer of the shard master. The next sample asks again.
const ANSWER_TIME: Duration = Duration::from_millis(250);

/// The handle of the sampling thread, which runs until this is dropped.
pub(crate) struct Sampler {
    _running: Sender<()>,
}

struct Sampling {
    node: NodeId,
    monitor: Monitor,
    host: Host,
    data_dir: PathBuf,
    cpuset: Vec<usize>,
    reports_load: bool,
    clock: Clock,
    inbox: Inbox,
    /// Passes the refused nodes to the thread that readmits them.
    readmission: Sender<Vec<(NodeId, bool)>>,
    archiving: Archiving,
    /// What the node's settings add to its state.
    settings: NodeState,
    outlook: Option<Arc<Outlook>>,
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
            node: config.node,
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
            archiving: Archiving::start(config.node, config.archiver, inbox.clone())?,
            settings: NodeState {
                zone: config.zone.clone(),
                flags: config.policy.clone(),
                cores: config.cores(),
                group_bytes_max: config.group_bytes_max,
                ..NodeState::default()
            },
            outlook: None,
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
        let answer = post(&self.inbox, |asker| Query::Status { detail: Detail::Usage, asker });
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
        let refused: Vec<_> = report.iter().flat_map(|it| &it.refused).map(|it| it.node).collect();
        let now = self.clock.now();
        let wall = self.clock.wall(now);
        self.host.idle = cpus::idle_time(&self.cpuset).unwrap_or(self.host.idle);
        let host = with_usage(Host { volume: volume_of(&self.data_dir), wall, ..self.host });
        let sample = report.map(|it| Sample::new(it, host));
        let load = sample
            .as_ref()
            .filter(|_| self.reports_load)
            .and_then(|it| self.monitor.load_until(now, it));
        let forecast = load
            .and_then(|load| self.ask(MasterRequest::Report { node: self.node, load })?.forecast);
        let is_sampled = sample.is_some();
        let digest = self.monitor.observe(now, wall, sample);
        let chores = is_sampled.then(|| self.report_state(now)).flatten().unwrap_or_default();
        if !refused.is_empty() {
            // If that thread is busy, the next sample names the refused nodes again.
            _ = self.readmission.try_send(
                refused.into_iter().map(|it| (it, chores.readmit.contains(&it))).collect(),
            );
        }
        self.archiving.begin(chores);
        let (encoded, outlook) = (digest.encode(), self.outlook.clone());
        let observation = Observation {
            digest: Arc::new(digest),
            host,
            forecast: forecast.map(|it| *it),
            outlook,
        };
        self.inbox.post(Query::Publish { observation: Arc::new(observation), encoded });
    }

    /// Reports this node's state to the shard master. Without an answer the last outlook stays: the
    /// policy seldom changes.
    fn report_state(&mut self, now: Time) -> Option<Chores> {
        let (NodeState { zone, flags, cores, group_bytes_max, .. }, backup) =
            (self.settings.clone(), self.archiving.work(now));
        let state = Box::new(NodeState {
            zone,
            flags,
            cores,
            group_bytes_max,
            backup,
            ..self.monitor.state()?
        });
        let mut outlook = *self.ask(MasterRequest::State { node: self.node, state })?.outlook?;
        let chores = std::mem::take(&mut outlook.chores);
        self.outlook = Some(Arc::new(outlook));
        Some(chores)
    }

    fn ask(&self, request: MasterRequest) -> Option<PlacementView> {
        match post(&self.inbox, |asker| Query::Report(request, asker)).recv_timeout(ANSWER_TIME) {
            Ok(AdminOutcome::Placement(answer)) => answer.ok(),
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
    resp.all_listeners()
        .map(|(door, forwards)| RedisListener::new(door.advertised.clone(), forwards))
        .collect()
}

fn volume_of(directory: &Path) -> Option<Volume> {
    let volume = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    Some(Volume { size: bytes(volume.f_blocks), available: bytes(volume.f_bavail) })
}
