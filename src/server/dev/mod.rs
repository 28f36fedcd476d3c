//! `sunstar dev`: runs three local nodes and a short benchmark.
//!
//! ```text
//! folder ─▶ plan (n1.toml n2.toml n3.toml) ─▶ three child processes ─▶ ready ─▶ load ─▶ figures
//!                                                    └── stay until Ctrl-C ──▶ SIGTERM, wait
//! ```
//!
//! Each node is an ordinary `sunstar start --config n1.toml`, the same as in production. The nodes exit with this
//! process, however it ends.

mod benchmark;
mod folder;
mod node;
mod options;
mod plan;
mod ports;
mod signals;
mod tuning;

use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_cli::access::{PASSWORD_VARIABLE, access_from_credentials, read_password};
use sunstar_cli::errln;
use sunstar_cli::failure::Failure;
use sunstar_remote::{connection, status};

use super::config::cpu_list;
use super::config::machine::MachineResources;
use folder::ClusterDir;
use node::{Node, NodeSetup};
pub(super) use options::command;
use options::{Options, shell_word};
use signals::SignalListener;

/// Runs the development cluster. `file` is a `--config` before the subcommand. Exits with 0 only if the benchmark had no errors.
///
/// # Errors
/// If the nodes do not become ready, or the benchmark cannot run.
pub(crate) fn run(file: Option<&String>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let mut options = Options::from_args(matches);
    options.config = options.config.or_else(|| file.cloned());
    let options = &options;
    // The nodes inherit the variable, so the cluster has the password that the suggested commands will use.
    let password = read_password(None).map_err(Failure::usage)?;
    connection::set_auth_and_tls(access_from_credentials(None, password));
    if let Some(cpus) = &options.cpuset {
        apply_cpuset(cpus).map_err(|cause| Failure::usage(format!("--cpuset {cpus}: {cause}")))?;
    }
    let mut interrupt = SignalListener::listen().map_err(Failure::general)?;
    let folder = match &options.dir {
        Some(path) => ClusterDir::open_or_create(path.as_ref()),
        None => ClusterDir::temporary(options.keep),
    }
    .map_err(Failure::general)?;
    let mut nodes = Vec::new();
    let done = run_cluster(&folder, options, &mut nodes, &mut interrupt);
    node::stop_nodes(&mut nodes, &mut interrupt);
    if !folder.is_temporary() && done.is_ok() {
        let (path, command) = (folder.path().display(), options.restart_command(folder.path()));
        errln!("The data is kept in {path}; restart the cluster with `{command}`.");
    } else if !folder.is_temporary() && !nodes.is_empty() {
        errln!("The nodes' files are kept in {}.", folder.path().display());
    }
    done
}

/// Sets this process's CPU affinity to `list`. The node processes inherit it.
fn apply_cpuset(list: &str) -> Result<(), String> {
    let (machine, cpus) = (MachineResources::detect(), cpu_list::parse(list)?);
    machine.check_cpus_allowed(&cpus)?;
    machine.set_affinity(&cpus)
}

fn run_cluster(
    folder: &ClusterDir,
    options: &Options,
    nodes: &mut Vec<Node>,
    interrupt: &mut SignalListener,
) -> Result<ExitCode, Failure> {
    for plan in plan::plan_nodes(folder.path(), options)? {
        nodes.push(Node::start(plan).map_err(Failure::general)?);
    }
    await_ready(nodes, interrupt)?;
    nodes.iter_mut().try_for_each(Node::write_pid_file).map_err(|error| {
        Failure::general(format!("cannot write to {}: {error}", folder.path().display()))
    })?;
    print_addresses(nodes, folder);
    let mut code = ExitCode::SUCCESS;
    if options.duration_s > 0 {
        let targets: Vec<_> = nodes.iter().map(|node| node.setup.client_address.clone()).collect();
        code = benchmark::run_benchmark(targets.clone(), options, interrupt)?;
        print_core_use(nodes);
        let is_discarded = folder.is_temporary()
            && (options.once || interrupt.wait(benchmark::SIGNAL_POLL_TIMEOUT));
        if !is_discarded && let Err(cause) = benchmark::delete_keys(&targets, interrupt) {
            errln!("Some of the load's keys (load-*) were not deleted: {cause}");
        }
    } else {
        print_core_use(nodes);
    }
    if !options.once {
        print_suggestions(nodes);
        wait_for_signal(nodes, interrupt);
    }
    Ok(code)
}

/// Waits until every node is ready.
fn await_ready(nodes: &mut [Node], interrupt: &mut SignalListener) -> Result<(), Failure> {
    let mut last = Vec::new();
    for _ in 0..READY_POLLS_MAX {
        for node in nodes.iter_mut() {
            if let Some(end) = node.take_exit_status() {
                return Err(Failure::general(format!(
                    "{} ended before it was ready ({end}); the end of {}:\n{}",
                    node.setup.id,
                    node.log_path.display(),
                    node.log_tail(LOG_TAIL_LINES)
                )));
            }
        }
        last = nodes.iter().filter_map(not_ready_reason).collect();
        if last.is_empty() {
            return Ok(());
        }
        if interrupt.wait(READY_POLL_INTERVAL) {
            return Err(Failure::general("stopped by a signal"));
        }
    }
    Err(Failure::general(format!("not ready after a minute: {}", last.join("; "))))
}

/// Returns why `node` is not ready, or `None` if it is.
fn not_ready_reason(node: &Node) -> Option<String> {
    match status::fetch_node_status(&node.setup.admin_address, false) {
        Ok(status) => (!status.is_ready).then(|| format!("{}: {}", node.setup.id, status.reason)),
        Err(error) => Some(format!("{}: {}", node.setup.id, error.cause())),
    }
}

fn print_addresses(nodes: &[Node], folder: &ClusterDir) {
    errln!("Three nodes are ready; their data and logs are in {}", folder.path().display());
    for node in nodes {
        let pid = node.pid().map_or("gone".to_owned(), |pid| pid.to_string());
        let NodeSetup {
            id, client_address, admin_address, resp_plain_addr, resp_cluster_addr, ..
        } = &node.setup;
        let [plain, cluster] = [resp_plain_addr, resp_cluster_addr]
            .map(|address| address.map_or("none".to_owned(), |it| it.to_string()));
        errln!(
            "  {id}  clients {client_address}  plain redis {plain}  redis cluster {cluster}  \
             admin http://{admin_address}/  pid {pid}"
        );
    }
    if status::fetch_node_status(&nodes[0].setup.admin_address, false)
        .is_ok_and(|it| it.cores_on_epoll() > 0)
    {
        errln!("They run on epoll, not io_uring; their logs say why.");
    }
}

fn print_core_use(nodes: &[Node]) {
    if let Ok(overview) = status::fetch_overview(&nodes[0].setup.admin_address) {
        errln!("\n{}", status::describe_core_use(&overview).trim_end());
    }
}

fn print_suggestions(nodes: &[Node]) {
    let join =
        |address_of: fn(&Node) -> &str| nodes.iter().map(address_of).collect::<Vec<_>>().join(",");
    let program = std::env::args().next().unwrap_or_else(|| "sunstar".to_owned());
    errln!("\nThe nodes run until Ctrl-C. In another terminal, try:");
    let target = &nodes[0].setup.client_address;
    errln!("  {program} put greeting hello --target {target}");
    errln!("  {program} get greeting --target {target}");
    errln!("  {program} ctl status --admin-addr {}", join(|node| &node.setup.admin_address));
    if connection::auth_and_tls().credentials.is_some() {
        errln!("  export REDISCLI_AUTH=\"${PASSWORD_VARIABLE}\"");
    }
    if let Some(port) = nodes[0].setup.resp_plain_addr.map(|it| it.port()) {
        errln!("  redis-cli -p {port} mset a 1 b 2            # like a single Redis");
    }
    if let Some(port) = nodes[0].setup.resp_cluster_addr.map(|it| it.port()) {
        errln!("  redis-cli -c -p {port} set greeting hello   # like Redis Cluster");
    }
    let targets = join(|node| &node.setup.client_address);
    errln!("  {program} bench --target {targets} --duration 30s");
    let running = nodes.iter().rev().find_map(|node| Some((node, node.pid()?)));
    if let Some((node, pid)) = running {
        errln!("Kill a node under that load, and bring it back:");
        errln!("  kill -9 {pid}");
        let file = node.setup.config_path.display().to_string();
        let words = std::iter::once(&file).chain(&node.setup.flags).map(|it| shell_word(it));
        errln!("  {program} start --config {}", words.collect::<Vec<_>>().join(" "));
    }
}

/// Blocks until a signal arrives, and reports any node that exits meanwhile.
fn wait_for_signal(nodes: &mut [Node], interrupt: &mut SignalListener) {
    while !interrupt.wait(EXIT_POLL_INTERVAL) {
        for node in nodes.iter_mut() {
            if let Some(end) = node.take_exit_status() {
                errln!("{} ended ({end}); its log: {}", node.setup.id, node.log_path.display());
            }
        }
    }
}

const READY_POLL_INTERVAL: Duration = Duration::from_millis(50);

const READY_POLLS_MAX: u32 = 1_200;

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The number of log lines shown for a node that failed to start.
const LOG_TAIL_LINES: usize = 20;
