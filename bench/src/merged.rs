//! What it is worth that a group has several leaders, and what it costs.
//!
//! Three nodes are some way apart, and clients sit beside each. A cluster whose one group has one leader, and one
//! whose one group has three, run side by side and are measured in turns. With few writes under way the waits are
//! told, with many the throughput.

mod site;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::json;
use sunstar::base::GroupId;
use sunstar_testbed::Proxy;

use crate::child::{Interrupt, directory_in};
use crate::error::BenchError;
use crate::figures::{median, to_f64};
use crate::nodes::{self, Nodes, Shape};
use site::{Site, Work};

/// What to run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// How long anything takes from one node to another, and from a client to a node that it is not beside, ms.
    #[arg(long, default_value_t = 1.0)]
    distance_ms: f64,
    /// How far the nodes' clocks are apart, ms; more than 0 needs libfaketime.
    #[arg(long, value_delimiter = ',', default_value = "0,1,5")]
    skew_ms: Vec<f64>,
    /// Measurements of each cluster with few, and with many writes under way.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// Length of one.
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Writes under way beside each node while waits are measured.
    #[arg(long, default_value = "1")]
    few: NonZeroUsize,
    /// Writes under way beside each node while throughput is measured.
    #[arg(long, default_value = "256")]
    many: NonZeroUsize,
    /// Bytes of a value.
    #[arg(long, default_value_t = 16)]
    value_size: usize,
    /// Keys, of 16 bytes.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    #[command(flatten)]
    paths: nodes::Paths,
}

/// Before each measurement: connections are made, and the nearest leader is found.
const WARMUP: Duration = Duration::from_millis(500);

/// How long a group may take to get its leaders.
const PATIENCE: Duration = Duration::from_secs(30);

/// The group that all keys are in: the first to join three others.
const GROUP: GroupId = GroupId(4);

/// A cluster of one group, and what was measured of it.
struct Subject {
    leaders: usize,
    /// Held while it is measured.
    _cluster: Nodes,
    /// In front of the nodes, for clients that are not beside them.
    _relays: Vec<Proxy>,
    sites: Vec<Site>,
    /// The number of the node that leads the group, or its first lane.
    leader: u64,
    /// With few writes under way: waits beside each node, µs.
    waits: Vec<Histogram<u64>>,
    /// With many: writes answered per second, in each round.
    per_second: Vec<f64>,
}

/// Measures all of it; prints one JSON line for each cluster, and one for what they are to each other.
///
/// # Errors
/// If a write failed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let program = options.paths.program()?;
    for &skew_ms in &options.skew_ms {
        let directory = directory_in(&options.paths.dir)?;
        let shape =
            Shape { distance: ms(options.distance_ms)?, skew: ms(skew_ms)?, ..Shape::default() };
        let mut subjects = Vec::new();
        for leaders in [1, shape.nodes] {
            eprintln!("clocks {skew_ms} ms apart, {leaders} leaders");
            let directory = directory.path().join(leaders.to_string());
            std::fs::create_dir(&directory).map_err(BenchError::io("making a directory"))?;
            subjects.push(begin(&program, &directory, leaders, shape, &interrupt)?);
        }
        for round in 1..=options.rounds.get() {
            eprintln!("round {round} of {}", options.rounds);
            for subject in &mut subjects {
                interrupt.check()?;
                interrupt.explain(measure(options, round as u64, subject))?;
            }
        }
        report(skew_ms, &subjects);
    }
    Ok(())
}

fn ms(ms: f64) -> Result<Duration, BenchError> {
    Duration::try_from_secs_f64(ms / 1e3)
        .map_err(|error| BenchError::Failed(format!("{ms} ms: {error}")))
}

/// Starts a cluster and gives all slots to one group with so many leaders.
fn begin(
    program: &Path,
    directory: &Path,
    leaders: usize,
    shape: Shape,
    interrupt: &Interrupt,
) -> Result<Subject, BenchError> {
    let cluster = Nodes::start_shaped(program, directory, shape, interrupt)?;
    if leaders == 1 {
        cluster.ctl(&["join", "--groups", "1", "--wait"])?;
    } else {
        cluster.ctl(&["join", "--lanes", &leaders.to_string(), "--wait"])?;
    }
    cluster.ctl(&["leave", "g1,g2,g3", "--wait"])?;
    interrupt.wait_until("each lane has a leader of its own", PATIENCE, || {
        let found: BTreeSet<u64> = leaders_of(&cluster)?.into_values().collect();
        Ok(found.len() == leaders)
    })?;
    let leader = leaders_of(&cluster)?[&GROUP];
    let targets = cluster.targets();
    let nodes: Vec<&str> = targets.split(',').collect();
    let relay = |address: &&str| {
        let address = address.parse().expect("an address as it was printed");
        Proxy::delaying(address, shape.distance)
    };
    let relays: Vec<Proxy> = nodes.iter().map(relay).collect();
    let beside = |near: &&str| {
        let others = nodes.iter().zip(&relays).filter(|(node, _)| *node != near);
        let far = others.map(|(node, relay)| (node.to_string(), relay.address().to_string()));
        Site { near: near.to_string(), far: far.collect() }
    };
    let sites: Vec<Site> = nodes.iter().map(beside).collect();
    let waits = vec![site::no_waits(); sites.len()];
    let per_second = Vec::new();
    Ok(Subject { leaders, _cluster: cluster, _relays: relays, sites, leader, waits, per_second })
}

/// The leader of each lane of the group.
fn leaders_of(cluster: &Nodes) -> Result<BTreeMap<GroupId, u64>, BenchError> {
    let cores = cluster.cores()?;
    let groups = cores.iter().flat_map(|core| &core.groups);
    let leaders = groups.filter_map(|group| Some((GroupId(group.number), group.leader?)));
    Ok(leaders.filter(|(lane, _)| lane.base() == GROUP).collect())
}

fn measure(options: &Options, round: u64, subject: &mut Subject) -> Result<(), BenchError> {
    let window = Duration::from_secs_f64(options.seconds);
    let Options { value_size, keys, .. } = *options;
    let (warmup, seed) = (WARMUP, round);
    let few = Work { outstanding: options.few.get(), value_size, keys, warmup, window, seed };
    for (all, waits) in subject.waits.iter_mut().zip(at_once(&subject.sites, &few)?) {
        all.add(waits).expect("the same bounds");
    }
    let many = Work { outstanding: options.many.get(), ..few };
    let answered: u64 = at_once(&subject.sites, &many)?.iter().map(Histogram::len).sum();
    subject.per_second.push(to_f64(answered) / options.seconds);
    Ok(())
}

/// Does the work beside each node, all at the same time.
fn at_once(sites: &[Site], work: &Work) -> Result<Vec<Histogram<u64>>, BenchError> {
    std::thread::scope(|scope| {
        let clients = sites.iter().zip(0..).map(|(site, number)| {
            let work = Work { seed: work.seed * sites.len() as u64 + number, ..*work };
            scope.spawn(move || site.measure(&work))
        });
        let clients: Vec<_> = clients.collect();
        clients.into_iter().map(|client| client.join().expect("clients do not panic")).collect()
    })
}

fn report(skew_ms: f64, subjects: &[Subject]) {
    for Subject { leaders, leader, waits, per_second, .. } in subjects {
        let beside = waits.iter().zip(1..).map(|(waits, node)| {
            let [p50, p99] = [0.5, 0.99].map(|quantile| waits.value_at_quantile(quantile));
            json!({ "node": node, "p50_us": p50, "p99_us": p99 })
        });
        println!(
            "{}",
            json!({
                "skew_ms": skew_ms,
                "leaders": leaders,
                "first_leader": leader,
                "beside": beside.collect::<Vec<_>>(),
                "ops_per_s": median(per_second.iter().copied()),
            })
        );
    }
    let [one, several] = subjects else { return };
    // The middle wait of the clients that are beside the one leader, or of those that are not.
    let p50 = |subject: &Subject, beside_leader: bool| {
        let mut all = site::no_waits();
        let sites = subject.waits.iter().zip(1..);
        for (waits, _) in sites.filter(|(_, node)| (*node == one.leader) == beside_leader) {
            all.add(waits).expect("the same bounds");
        }
        to_f64(all.value_at_quantile(0.5))
    };
    let rounds = several.per_second.iter().zip(&one.per_second);
    println!(
        "{}",
        json!({
            "skew_ms": skew_ms,
            "ratio_p50_beside_followers": p50(several, false) / p50(one, false),
            "ratio_p50_beside_leader": p50(several, true) / p50(one, true),
            "merging_costs_beside_leader_us": p50(several, true) - p50(one, true),
            "ratio_throughput": median(rounds.map(|(several, one)| several / one)),
        })
    );
}
