//! Runs two power failure trials in parallel, because a trial mostly waits for nodes to start and agree.
//!
//! Each parallel runner (a lane) has its own disk, nodes and network namespace. All lanes use the same node
//! IDs and addresses, because the recorded data belongs to those.

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use fastrand::Rng;
use sunstar_disks::network::Network;
use sunstar_testbed::{Cluster, NodeConfig, Testbed};

use super::crash_points::CrashPoint;
use super::recording::{Recording, link_data};
use super::room::Room;
use super::trial::{Found, Trials};

/// A runner that performs its share of the power failures sequentially.
pub(crate) struct Lane<'a> {
    /// The lane's network namespace; `None` for the first lane, which uses the default one.
    network: Option<Network>,
    trials: Trials<'a>,
    /// The lane's crash points, in write log order.
    points: Vec<CrashPoint>,
}

/// Distributes `points` round-robin over new lanes. `cluster` is the recorded cluster.
///
/// # Errors
/// If disks or networks cannot be made.
pub(crate) fn lay<'a>(
    testbed: &Testbed,
    recording: &'a Recording,
    room: &Room,
    cluster: Cluster,
    points: &[CrashPoint],
    rng: &mut Rng,
) -> Result<Vec<Lane<'a>>, Box<dyn Error>> {
    let mut clusters = vec![(cluster, room.mounted(), None)];
    for number in 1..LANES {
        let mounted = room.path().join(format!("mounted-{number}"));
        let network = Network::create(&format!("sunstar-{}-{number}", std::process::id()))?;
        clusters.push((twin(testbed, &clusters[0].0, &mounted), mounted, Some(network)));
    }
    let lanes = (0..).zip(clusters).map(|(number, (cluster, mounted, network))| {
        let directory = room.path().join(format!("lane-{number}"));
        std::fs::create_dir(&directory)?;
        let places = (&*room.formatted(), &*directory, &*mounted);
        let trials = Trials::new(recording, places, cluster, rng.fork())?;
        let points = points.iter().skip(number).step_by(LANES).copied().collect();
        Ok(Lane { network, trials, points })
    });
    lanes.collect()
}

/// Returns a copy of `cluster` whose data lies under `mounted`.
fn twin(testbed: &Testbed, cluster: &Cluster, mounted: &Path) -> Cluster {
    let directory = testbed.new_directory();
    let moved = |config: &NodeConfig| NodeConfig {
        data_dir: directory.path().join(config.name()),
        log: directory.path().join(format!("{}.log", config.name())),
        ..config.clone()
    };
    let twin = Cluster::of(cluster.configs().map(moved), directory.path()).owning(directory);
    twin.all().iter().for_each(|node| link_data(node, mounted));
    twin
}

/// Runs all trials, and returns their results. Stops at the first result that `judge` rejects.
///
/// # Errors
/// The first failure, with its point.
///
/// # Panics
/// If a node does not start or a cluster does not serve.
pub(crate) fn perform(
    lanes: Vec<Lane<'_>>,
    judge: impl Fn(&CrashPoint, &Found) -> Result<(), String> + Sync,
) -> Result<Vec<(CrashPoint, Found)>, String> {
    let (stop, judge) = (AtomicBool::new(false), &judge);
    thread::scope(|scope| {
        let lanes: Vec<_> =
            lanes.into_iter().map(|lane| scope.spawn(|| lane.run(judge, &stop))).collect();
        let mut all = Vec::new();
        for lane in lanes {
            all.extend(lane.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(all)
    })
}

impl Lane<'_> {
    fn run(
        mut self,
        judge: &impl Fn(&CrashPoint, &Found) -> Result<(), String>,
        stop: &AtomicBool,
    ) -> Result<Vec<(CrashPoint, Found)>, String> {
        let mut attempt = Attempt { point: None, stop };
        if let Some(network) = &self.network {
            network.enter().map_err(|error| error.to_string())?;
        }
        let mut all = Vec::new();
        for point in std::mem::take(&mut self.points) {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            attempt.point = Some(point);
            let found = self.trials.perform(&point).map_err(|error| error.to_string())?;
            judge(&point, &found)?;
            all.push((point, found));
        }
        attempt.point = None;
        Ok(all)
    }
}

/// A guard that prints the current crash point and stops the other lanes if a trial fails.
struct Attempt<'a> {
    point: Option<CrashPoint>,
    stop: &'a AtomicBool,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(point) = self.point {
            eprintln!("{point:?}");
            self.stop.store(true, Ordering::Relaxed);
        }
    }
}

/// The number of parallel lanes. More would only compete on two CPUs.
const LANES: usize = 2;
