//! Runs without faults. No call may fail or wait for a timer, and nothing may be sent twice.
//!
//! A retry hides a bug from every other test, because the answer is right in the end.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use sunstar_raft::{Message, MessageBody};

use super::disk_store::disk_cluster;
use super::*;
use crate::Lease;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Setting {
    Lanes,
    FiveVoters,
    Leases,
    ShortLeases,
    MachineOnDisk,
    Regions,
    SmallLog,
    NoTrailingLog,
    LargeCommands,
    QuickHeartbeats,
}

use Setting::*;

const SETTINGS: [Setting; 10] = [
    Lanes,
    FiveVoters,
    Leases,
    ShortLeases,
    MachineOnDisk,
    Regions,
    SmallLog,
    NoTrailingLog,
    LargeCommands,
    QuickHeartbeats,
];
/// The number of consecutive seeds that together have all four combinations of every pair of settings.
const SEEDS_PER_BLOCK: u64 = 6;
/// The one-way delays between three regions, in milliseconds.
const DELAYS: [[u32; 3]; 3] = [[0, 15, 40], [15, 0, 30], [40, 30, 0]];

#[test]
fn calm_runs_have_no_timeouts_and_no_repeats() {
    let mut findings = Vec::new();
    for seed in seed_range(0..extent(1, 10) * SEEDS_PER_BLOCK) {
        let settings = settings_of(seed);
        let config = config_of(seed, &settings);
        let found = if settings.contains(&MachineOnDisk) {
            run(&disk_cluster(config), &settings)
        } else {
            run(&Cluster::with_config(config, Store::default), &settings)
        };
        if !found.is_empty() {
            let first = found[..found.len().min(4)].join("\n  ");
            findings.push(format!("seed {seed}, {settings:?}, {} in all:\n  {first}", found.len()));
        }
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

/// Each setting is flipped in another three of a block's first five seeds. Any two such triples overlap and differ.
fn settings_of(seed: u64) -> Vec<Setting> {
    let mut random = fastrand::Rng::with_seed(seed / SEEDS_PER_BLOCK);
    let mut triples: Vec<u8> = (0..32_u8).filter(|seeds| seeds.count_ones() == 3).collect();
    random.shuffle(&mut triples);
    let mut is_on = |seeds: u8| (seeds >> (seed % SEEDS_PER_BLOCK) & 1 == 1) == random.bool();
    SETTINGS.into_iter().zip(triples).filter(|it| is_on(it.1)).map(|it| it.0).collect()
}

fn config_of(seed: u64, settings: &[Setting]) -> ClusterConfig {
    let mut config = ClusterConfig::new(seed, 3);
    config.host.log_bytes = 64 << 20;
    for setting in settings {
        match setting {
            Lanes => config.lanes = 3,
            FiveVoters => config.voters = 5,
            ShortLeases => {
                config.host.lease = Some(Lease { drift_percent: 5 });
                config.host.lease_length = Some(50 * MILLISECOND);
            }
            Leases => config.host.lease = Some(Lease { drift_percent: 5 }),
            SmallLog => config.host.log_bytes = 1 << 10,
            NoTrailingLog => config.host.catch_up_bytes_max = 0,
            QuickHeartbeats => config.host.heartbeat_interval = 50 * MILLISECOND,
            MachineOnDisk | Regions | LargeCommands => {}
        }
    }
    config
}

/// What a run has found, each with its time.
#[derive(Clone)]
struct Findings(crate::testing::Simulation, Rc<RefCell<Vec<String>>>);

impl Findings {
    fn add(&self, finding: &str) {
        self.1.borrow_mut().push(format!("{:?}: {finding}", self.0.elapsed()));
    }

    async fn time<T>(
        &self,
        what: &str,
        limit: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) {
        let started = self.0.elapsed();
        let (result, took) = (call.await, self.0.elapsed().saturating_sub(started));
        match result {
            Err(error) => self.add(&format!("{what} fails: {error}")),
            Ok(_) if took > limit => self.add(&format!("{what} takes {took:?}")),
            Ok(_) => {}
        }
    }
}

fn run<M: Replicated>(cluster: &Cluster<M>, settings: &[Setting]) -> Vec<String> {
    let findings = Findings(cluster.simulation().clone(), Rc::default());
    let (learner, is_large) = (cluster.add_host(), settings.contains(&LargeCommands));
    // A round is a trip there and back, and a write of the log behind another.
    let mut round = 6 * MILLISECOND;
    if settings.contains(&Regions) {
        round += 80 * MILLISECOND;
        for (from, delays) in cluster.nodes().into_iter().zip(DELAYS.iter().cycle()) {
            for (to, &delay) in cluster.nodes().into_iter().zip(delays.iter().cycle()) {
                cluster.network().set_delay(
                    cluster.address(from),
                    cluster.address(to),
                    delay * MILLISECOND,
                );
            }
        }
    }
    // Large commands also wait for the windows of their links to grow.
    let limit = if is_large { 10 * round } else { 3 * round };
    let make_calls = async |nodes: &[NodeId]| {
        let caller =
            |&node| cluster.spawn(call(cluster.clone(), node, is_large, limit, findings.clone()));
        for task in nodes.iter().map(caller).collect::<Vec<_>>() {
            task.await;
        }
    };
    cluster.block_on(async {
        let (nodes, server) = (cluster.nodes(), cluster.server(N2).await);
        cluster.sleep(15 * SECOND).await;
        watch_messages(cluster, learner, findings.clone());
        make_calls(&nodes[..nodes.len() - 1]).await;
        findings
            .time("add_learner", 8 * round, server.add_learner(learner, cluster.address(learner)))
            .await;
        findings.time("ready", 5 * SECOND, cluster.server(learner).await.ready()).await;
        cluster.sleep(2 * SECOND).await;
        watch_messages(cluster, NodeId(0), findings.clone());
        make_calls(&nodes).await;
        findings
            .time("add_voter", 10 * round, server.add_voter(learner, cluster.address(learner)))
            .await;
        findings.time("transfer_leadership", 6 * round, server.transfer_leadership(N3)).await;
        cluster.sleep(5 * SECOND).await;
        make_calls(&nodes).await;
        for node in nodes {
            let installed = metrics(cluster, node).await.snapshots_installed;
            if installed > u64::from(node == learner) {
                findings.add(&format!("{node} has needed {installed} snapshots"));
            }
        }
    });
    findings.1.take()
}

/// Makes calls of each kind on one member, with pauses in which the group may become idle.
async fn call<M: Replicated>(
    cluster: Cluster<M>,
    node: NodeId,
    is_large: bool,
    limit: Duration,
    findings: Findings,
) {
    let server = cluster.server(node).await;
    for _ in 0..20 {
        let pause = if cluster.random(6) == 0 { 3000 } else { 10 };
        cluster.sleep(Duration::from_millis(cluster.random(pause))).await;
        let command = vec![0; if is_large && cluster.random(16) == 0 { 300_000 } else { 10 }];
        match cluster.random(3) {
            0 => findings.time(&format!("read on {node}"), limit, server.read_barrier()).await,
            1 => findings.time(&format!("enqueue on {node}"), limit, server.enqueue(command)).await,
            _ => findings.time(&format!("submit on {node}"), limit, server.submit(command)).await,
        }
    }
}

/// Reports the messages that follow a timeout or cause a retry, and the data that is sent twice. A `joiner` drops or rejects
/// the leader's first probes, so only the entries before those count for it.
fn watch_messages<M: Replicated>(cluster: &Cluster<M>, joiner: NodeId, findings: Findings) {
    let (mut sent_entries, mut sent_chunks) = (BTreeSet::new(), BTreeSet::new());
    let mut probed_indexes = BTreeMap::new();
    drop_messages(cluster, move |to, message| {
        let HostMsg::Group { body, .. } = message else { return false };
        let is_calm = match body {
            GroupMsg::Raft { lane, message: Message { to, term, body, .. } } => match body {
                MessageBody::Append { previous_index, .. }
                    if *to == joiner
                        && previous_index
                            >= probed_indexes.entry(*lane).or_insert(*previous_index) =>
                {
                    true
                }
                MessageBody::Append { entries, .. } => {
                    if let Some(entry) = entries
                        .iter()
                        .find(|it| !sent_entries.insert((*to, *lane, *term, it.index)))
                    {
                        findings
                            .add(&format!("{to} gets entry {} of lane {lane} again", entry.index));
                    }
                    true
                }
                MessageBody::PreVote { .. }
                | MessageBody::ProposeResponse { result: Err(_), .. }
                | MessageBody::ReadIndexResponse { index: None, .. } => false,
                _ => true,
            },
            GroupMsg::SnapshotChunk { sequence, .. } => {
                if !sent_chunks.insert((to.to_owned(), *sequence)) {
                    findings.add(&format!("{to} gets chunk {sequence} again"));
                }
                true
            }
            GroupMsg::AdvanceLane { .. }
            | GroupMsg::ChunkPending { .. }
            | GroupMsg::TransferEnded { .. } => false,
            _ => true,
        };
        if !is_calm {
            findings.add(&format!("{to} gets {body:?}"));
        }
        false
    });
}
