//! Finds the admin ports of Sunstar's nodes, and reads from their metrics what they did during a run.
//!
//! No port is guessed, since credentials go there: each is named by the user, or by the node itself. A node that cannot be
//! read is left out in silence.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use sunstar_base::Time;
use sunstar_cli::ports;
use sunstar_client::Credentials;

use super::engine::Setup;
use super::options::{LoadOptions, Protocol};
use super::report::seconds;
use super::resp::words;

/// What a node did during a run.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeUse {
    pub(super) name: String,
    pub(super) cores: Vec<CoreUse>,
    /// The number of commands that clients sent it, and the sum of their times there.
    pub(super) commands: f64,
    pub(super) command_seconds: f64,
}

/// Times are shares of the run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CoreUse {
    pub(super) busy: f64,
    /// The time in which it had work, but no CPU.
    pub(super) queued: f64,
    /// The writes and reads that it executed in a second.
    pub(super) executed: f64,
    /// The mean number of log writes that it waited for, and their mean time.
    pub(super) writing: f64,
    pub(super) write_seconds: f64,
}

/// The values of a node's metrics, by name and labels.
type Metrics = BTreeMap<String, f64>;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the admin ports whose metrics can be read.
pub(super) fn find_admin_ports(options: &LoadOptions) -> Vec<String> {
    let (Some(get), access) = (options.http_get, &options.auth_and_tls) else { return Vec::new() };
    let of_native = |address: &String| {
        with_port(address, ports::greet(address, access, TIMEOUT).ok()?.admin_port)
    };
    let of_all = |target: &String| {
        let first = match options.protocol {
            Protocol::Native => of_native(target)?,
            _ => with_port(target, admin_port_in_info(options, target)?)?,
        };
        let map: serde_json::Value =
            serde_json::from_slice(&get(access, &first, "/map?json")?).ok()?;
        let nodes = map["nodes"].as_array()?.iter();
        let addresses: Vec<_> =
            nodes.filter_map(|it| Some(it["client_address"].as_str()?.to_owned())).collect();
        Some([vec![first], on_threads(&addresses, of_native)].concat())
    };
    let mut addresses = options.admin_addresses.clone();
    if addresses.is_empty() {
        addresses = on_threads(&options.targets[..options.targets.len().min(3)], of_all).concat();
    }
    let named = |address: &String| Some((node_name(&read(options, address)?)?, address.clone()));
    BTreeMap::from_iter(on_threads(&addresses, named)).into_values().collect()
}

fn with_port(address: &str, port: u16) -> Option<String> {
    Some(format!("{}:{port}", address.rsplit_once(':').filter(|_| port != 0)?.0))
}

fn admin_port_in_info(options: &LoadOptions, address: &str) -> Option<u16> {
    let mut request = Vec::new();
    if let Some((user, password)) =
        options.auth_and_tls.credentials.as_ref().map(Credentials::parts)
    {
        words(&[b"AUTH", user, password])(&mut request);
    }
    words(&[b"INFO", b"server"])(&mut request);
    words(&[b"QUIT"])(&mut request);
    let mut stream = ports::connect(address, &options.auth_and_tls, TIMEOUT).ok()?;
    stream.write_all(&request).and_then(|()| stream.flush()).ok()?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok).take(200);
    lines.find_map(|line| line.strip_prefix("sunstar_admin_port:")?.parse().ok())
}

/// Asks all addresses at once, so that those which do not answer cost only one timeout.
fn on_threads<T: Send>(addresses: &[String], ask: impl Fn(&String) -> Option<T> + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let ask = &ask;
        let start = |it| thread::Builder::new().spawn_scoped(scope, move || ask(it)).ok();
        let threads: Vec<_> = addresses.iter().filter_map(start).collect();
        threads.into_iter().filter_map(|it| it.join().expect("it does not panic")).collect()
    })
}

/// Calls `run`, and reads the nodes' metrics at the ends of `period`, or as much of it as the run takes.
pub(super) fn watch<T, E>(
    Setup { options, clock, .. }: Setup<'_>,
    addresses: &[String],
    period: Range<Time>,
    run: impl FnOnce() -> Result<T, E>,
) -> Result<(T, Vec<NodeUse>), E> {
    let watch_node = |address: &String, ended: Receiver<()>| {
        let runs_until = |time: Time| {
            ended.recv_timeout(time.since(clock.now()).into()) == Err(RecvTimeoutError::Timeout)
        };
        runs_until(period.start).then_some(())?;
        let (before, start) = (read(options, address)?, clock.now());
        runs_until(period.end);
        NodeUse::between(&before, &read(options, address)?, seconds(clock.now().since(start)))
    };
    thread::scope(|scope| {
        let start = |address| {
            let (running, ended) = channel();
            let watch = move || watch_node(address, ended);
            Some((running, thread::Builder::new().spawn_scoped(scope, watch).ok()?))
        };
        let (running, threads): (Vec<_>, Vec<_>) = addresses.iter().filter_map(start).unzip();
        let result = run();
        drop(running);
        let uses = threads.into_iter().filter_map(|it| it.join().expect("it does not panic"));
        Ok((result?, uses.collect()))
    })
}

fn read(options: &LoadOptions, address: &str) -> Option<Metrics> {
    let body = options.http_get?(&options.auth_and_tls, address, "/metrics")?;
    let sample = |line: &str| {
        let (series, value) = line.strip_prefix("sunstar_")?.rsplit_once(' ')?;
        Some((series.to_owned(), value.parse().ok()?))
    };
    Some(str::from_utf8(&body).ok()?.lines().filter_map(sample).collect())
}

fn node_name(metrics: &Metrics) -> Option<String> {
    let labels = metrics.keys().find_map(|it| it.strip_prefix("build_info{node=\""))?;
    Some(labels.split('"').next()?.to_owned())
}

impl NodeUse {
    /// Returns `None` if the node has restarted in between.
    fn between(before: &Metrics, after: &Metrics, span_s: f64) -> Option<Self> {
        let growth = |series: &str| Some(after.get(series)? - before.get(series).unwrap_or(&0.0));
        let sum = |name: &str| -> f64 {
            after.keys().filter(|it| it.starts_with(name)).filter_map(|it| growth(it)).sum()
        };
        let core = |number: usize| {
            let rate = |name| Some(growth(&format!("core_{name}{{core=\"{number}\"}}"))? / span_s);
            let sum = rate("log_write_duration_seconds_sum").unwrap_or(0.0);
            let count = rate("log_write_duration_seconds_count").filter(|&it| it > 0.0);
            Some(CoreUse {
                busy: rate("busy_seconds_total").filter(|&it| it >= 0.0)?,
                queued: rate("queued_seconds_total")?,
                executed: rate("applied_commands_total")? + rate("reads_total")?,
                writing: sum + rate("log_segment_wait_seconds_total")?,
                write_seconds: count.map_or(0.0, |it| sum / it),
            })
        };
        let node = Self {
            name: node_name(after)?,
            cores: (0..).map_while(core).collect(),
            commands: sum("command_duration_seconds_count{"),
            command_seconds: sum("command_duration_seconds_sum{"),
        };
        (!node.cores.is_empty()).then_some(node)
    }
}
