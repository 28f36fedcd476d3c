//! Writes the three nodes' configuration files, or reuses existing ones so that a cluster kept with `--dir` restarts
//! with the same data and addresses.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use sunstar_cli::failure::Failure;
use sunstar_cli::{byte_size, errln};

use super::node::NodeSetup;
use super::options::Options;
use super::ports;
use super::tuning::Tuning;
use crate::base::NodeId;
use crate::placement::NodeInfo;
use crate::server::config::layers::Layers;
use crate::server::config::machine::MachineResources;
use crate::server::config::sources::add_file;
use crate::server::config::{Config, cluster};

/// The size of a development cluster: the smallest that survives the loss of one node.
pub(crate) const NODE_COUNT: u16 = 3;

/// The default client port of `sunstar start`, `put` and `get`. The default admin port is two higher.
const DEFAULT_CLIENT_PORT: u16 = 7_400;

const REDIS_PORT: u16 = 6_379;

/// The first port for the second kind of Redis listener (plain or cluster), if the first kind uses [`REDIS_PORT`].
const SECOND_REDIS_PORT: u16 = 7_379;

/// The number of ports per node: client, peer and admin.
const PORTS_PER_NODE: u16 = 3;

/// Reads the nodes' configuration files from `folder`, first creating them if there are none.
///
/// # Errors
/// If the files cannot be read or written, or conflict with the options.
pub(crate) fn plan_nodes(folder: &Path, options: &Options) -> Result<Vec<NodeSetup>, Failure> {
    let tuning = Tuning::collect(options)?;
    let ids: Vec<NodeId> = (1..=u64::from(NODE_COUNT)).map(NodeId).collect();
    let is_new = ids.iter().all(|&id| !config_path(folder, id).exists());
    if is_new {
        write_config_files(folder, &ids, &tuning.shape(options)?)?;
    }
    ids.iter().map(|&id| read_node_setup(folder, id, options, &tuning)).collect()
}

fn config_path(folder: &Path, id: NodeId) -> PathBuf {
    folder.join(format!("{id}.toml"))
}

fn read_node_setup(
    folder: &Path,
    id: NodeId,
    options: &Options,
    tuning: &Tuning,
) -> Result<NodeSetup, Failure> {
    let path = config_path(folder, id);
    let mut layers = Layers::new();
    add_file(&mut layers, &path)?;
    tuning.add_to(&mut layers);
    let settings = Config::from_layers(&layers, &MachineResources::detect())?.settings;
    let mismatch = |flag: &str, value: &dyn Display| {
        let path = path.display();
        Failure::usage(format!("{path} was made for {flag} {value}: give that, or another --dir"))
    };
    let groups = &layers.get("cluster.groups").text;
    if options.groups.is_some_and(|wanted| wanted.to_string() != *groups) {
        return Err(mismatch("--groups", groups));
    }
    let lanes = layers.get("cluster.lanes").text.parse().unwrap_or(1);
    if options.lanes.is_some_and(|wanted| wanted != lanes) {
        return Err(mismatch("--lanes", &lanes));
    }
    let (resp, plain) =
        (settings.resp_addr.first().copied(), settings.resp_plain_addr.first().copied());
    let (resp_plain_addr, resp_cluster_addr) =
        if settings.resp_config.forwards_commands { (resp.or(plain), None) } else { (plain, resp) };
    let named_port = options.resp_port.unwrap_or(REDIS_PORT);
    let redirects_there = resp_cluster_addr.is_some_and(|address| address.port() == named_port);
    if options.resp_forward && (resp_plain_addr.is_none() || redirects_there) {
        let path = path.display();
        return Err(Failure::usage(format!(
            "{path} was made without --resp-forward: set resp.forward there, or give another --dir"
        )));
    }
    let admin = settings.node.admin_addr.ok_or_else(|| {
        Failure::usage(format!("{}: network.admin_addr is needed here", path.display()))
    })?;
    Ok(NodeSetup {
        id,
        client_address: settings.node.client_addr.to_string(),
        admin_address: admin.to_string(),
        resp_plain_addr,
        resp_cluster_addr,
        config_path: path,
        flags: tuning.flags(),
    })
}

fn write_config_files(folder: &Path, ids: &[NodeId], options: &Options) -> Result<(), Failure> {
    let first = match options.base_port {
        Some(port) if port > u16::MAX - NODE_COUNT * (PORTS_PER_NODE + 1) => {
            return Err(Failure::usage(format!(
                "--base-port {port} leaves no room for nine ports"
            )));
        }
        Some(port) => port,
        None => choose_base_port(options)?,
    };
    let addresses = |position: u16| first + position * PORTS_PER_NODE;
    let node_info = |(position, &id): (u16, &NodeId)| NodeInfo {
        id,
        client_address: format!("127.0.0.1:{}", addresses(position)),
        peer_address: format!("127.0.0.1:{}", addresses(position) + 1),
    };
    let nodes: Vec<_> = (0..).zip(ids).map(node_info).collect();
    let resp = resp_base_port(options, first + NODE_COUNT * PORTS_PER_NODE);
    let second =
        options.other_resp_port.map_or_else(|| second_listener_base_port(first, resp), Ok)?;
    let (plain, cluster) = if options.resp_forward { (resp, second) } else { (second, resp) };
    let memory = MachineResources::detect().memory_bytes / 2 / u64::from(NODE_COUNT);
    for (position, node) in (0..).zip(&nodes) {
        let ports = ExtraPorts {
            admin: addresses(position) + 2,
            redis_plain: plain + position,
            redis_cluster: cluster + position,
        };
        let text = config_text(folder, node, ports, &nodes, options, memory);
        let path = config_path(folder, node.id);
        fs::write(&path, text)
            .map_err(|error| Failure::general(format!("{}: {error}", path.display())))?;
    }
    Ok(())
}

/// Chooses a base port if `--base-port` is absent. Avoids the default ports with `--resp-port`, because the user may be
/// starting several clusters, which would race for them.
fn choose_base_port(options: &Options) -> Result<u16, Failure> {
    let count = NODE_COUNT * (PORTS_PER_NODE + 1);
    let use_defaults = options.resp_port.is_none();
    if use_defaults && (DEFAULT_CLIENT_PORT..DEFAULT_CLIENT_PORT + count).all(ports::is_free) {
        return Ok(DEFAULT_CLIENT_PORT);
    }
    let first = ports::find_free_range(count, &[]).map_err(Failure::general)?;
    if use_defaults {
        errln!(
            "Port {DEFAULT_CLIENT_PORT} or one of the next is in use, so the nodes' ports begin at {first}: give `put` and `get` \
             --target {first}."
        );
    }
    Ok(first)
}

/// Returns the first of the nodes' consecutive Redis ports. Falls back to `others` if the standard ports are taken.
fn resp_base_port(options: &Options, others: u16) -> u16 {
    match options.resp_port {
        Some(port) if port > 0 => port.min(u16::MAX - NODE_COUNT),
        Some(_) => others,
        None if (REDIS_PORT..REDIS_PORT + NODE_COUNT).all(ports::is_free) => REDIS_PORT,
        None => {
            errln!(
                "Port {REDIS_PORT} or one of the next two is in use, so the Redis ports begin at {others}."
            );
            others
        }
    }
}

/// Each node has a plain and a cluster Redis listener; returns the first port for the kind that `resp` does not cover.
/// It does not just follow `base` or `resp`, since the user may have given those ports to another cluster.
fn second_listener_base_port(base: u16, resp: u16) -> Result<u16, Failure> {
    let own = base..base + NODE_COUNT * (PORTS_PER_NODE + 1);
    let is_available = |port| !own.contains(&port) && ports::is_free(port);
    if resp == REDIS_PORT && (SECOND_REDIS_PORT..SECOND_REDIS_PORT + NODE_COUNT).all(is_available) {
        return Ok(SECOND_REDIS_PORT);
    }
    ports::find_free_range(NODE_COUNT, &[own, resp..resp + NODE_COUNT]).map_err(Failure::general)
}

/// A node's admin and Redis ports, which `initial_nodes` does not list.
#[derive(Clone, Copy)]
struct ExtraPorts {
    admin: u16,
    redis_plain: u16,
    redis_cluster: u16,
}

fn config_text(
    folder: &Path,
    node: &NodeInfo,
    ExtraPorts { admin, redis_plain, redis_cluster }: ExtraPorts,
    nodes: &[NodeInfo],
    &Options { smp, groups, lanes, .. }: &Options,
    memory: u64,
) -> String {
    let (smp, auto_placement) = (smp.unwrap_or(1), groups.is_none());
    // Always write the group count to the file, so that the nodes need not query each other for it.
    let groups = groups.unwrap_or(smp * nodes.len() as u64);
    let lanes = lanes.map_or_default(|lanes| format!("lanes = {lanes}\n"));
    let data_dir = toml::Value::String(folder.join(node.id.to_string()).display().to_string());
    format!(
        "# Written by `sunstar dev`.\n\
         [node]\nid = \"{}\"\ndata_dir = {data_dir}\n\n\
         [network]\nclient_addr = \"{}\"\npeer_addr = \"{}\"\nadmin_addr = \"127.0.0.1:{admin}\"\n\n\
         [resp]\nplain_addr = \"127.0.0.1:{redis_plain}\"\naddr = \"127.0.0.1:{redis_cluster}\"\n\n\
         [cluster]\nname = \"dev\"\ninitial_nodes = \"{}\"\ngroups = {groups}\n{lanes}\
         auto_placement = {auto_placement}\n\n\
         [reactor]\nsmp = {smp}\noverprovisioned = true\nmemory = \"{}\"\n",
        node.id,
        node.client_address,
        node.peer_address,
        cluster::format_nodes(nodes),
        byte_size::format(memory >> 20 << 20),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn test_options(smp: u64) -> Options {
        let (base_port, resp_port) = (Some(20_000), Some(20_100));
        Options { base_port, resp_port, smp: Some(smp), ..Options::default() }
    }

    #[test]
    fn existing_config_files_are_reused() {
        let folder = tempfile::tempdir().expect("made");
        let first = plan_nodes(folder.path(), &test_options(2)).expect("planned");
        assert_eq!(first[2].client_address, "127.0.0.1:20006");
        assert_eq!(first[2].admin_address, "127.0.0.1:20008");
        assert_eq!(first[2].resp_cluster_addr, "127.0.0.1:20102".parse().ok());
        let other_ports = Options { base_port: Some(30_000), ..test_options(2) };
        let reread = plan_nodes(folder.path(), &other_ports).expect("read");
        assert_eq!(reread[0].client_address, first[0].client_address);
        let forwarding =
            plan_nodes(folder.path(), &Options { resp_forward: true, ..test_options(2) });
        assert!(forwarding.is_err_and(|error| error.text.contains("without --resp-forward")));
    }

    #[test]
    fn resp_forward_serves_non_cluster_clients_at_resp_port() {
        let folder = tempfile::tempdir().expect("a folder");
        let options = Options { groups: None, resp_forward: true, ..test_options(1) };
        let first = &plan_nodes(folder.path(), &options).expect("read")[0];
        assert_eq!(first.resp_plain_addr, "127.0.0.1:20100".parse().ok());
        assert!(first.resp_cluster_addr.is_some());
    }

    #[test]
    fn explicit_group_count_disables_auto_placement() {
        for (groups, gathers) in [(None, true), (Some(3), false)] {
            let (folder, mut layers) = (tempfile::tempdir().expect("made"), Layers::new());
            let plans =
                plan_nodes(folder.path(), &Options { groups, ..test_options(1) }).expect("planned");
            add_file(&mut layers, &plans[0].config_path).expect("written");
            let config = Config::from_layers(&layers, &MachineResources::detect()).expect("valid");
            assert_eq!(config.settings.node.auto_placement, gathers);
        }
    }

    #[test]
    fn reused_folder_rejects_a_different_group_count() {
        let folder = tempfile::tempdir().expect("made");
        let plan_with = |groups| plan_nodes(folder.path(), &Options { groups, ..test_options(1) });
        assert!(plan_with(Some(1)).is_ok() && plan_with(None).is_ok());
        assert!(plan_with(Some(3)).is_err_and(|it| it.text.contains("was made for --groups 1")));
    }

    #[test]
    fn reused_folder_rejects_a_different_lane_count() {
        let folder = tempfile::tempdir().expect("made");
        let plan_with = |lanes| plan_nodes(folder.path(), &Options { lanes, ..test_options(1) });
        assert!(plan_with(Some(3)).is_ok() && plan_with(None).is_ok());
        assert!(plan_with(Some(1)).is_err_and(|it| it.text.contains("was made for --lanes 3")));
    }

    #[test]
    fn default_ports_match_sunstar_start() {
        let default = |setting| Layers::new().get(setting).text;
        assert_eq!(default("network.client_addr"), format!("127.0.0.1:{DEFAULT_CLIENT_PORT}"));
        assert_eq!(default("network.admin_addr"), format!("127.0.0.1:{}", DEFAULT_CLIENT_PORT + 2));
    }

    #[test]
    fn a_file_shapes_a_new_cluster_like_the_flags() {
        let written = |options: Options, file: &str| {
            let folder = tempfile::tempdir().expect("made");
            let path = folder.path().join("mine.toml");
            fs::write(&path, file).expect("writable");
            let options = Options { config: Some(path.display().to_string()), ..options };
            let nodes = plan_nodes(folder.path(), &options).expect("planned");
            let text = fs::read_to_string(&nodes[0].config_path).expect("written");
            text.split_once("groups = ").expect("it has groups").1.to_owned()
        };
        let plain = || Options { smp: None, ..test_options(1) };
        assert!(written(plain(), "reactor.smp = 2").starts_with("6\n"));
        assert_eq!(written(plain(), "reactor.smp = 2"), written(test_options(2), ""));
        assert_eq!(
            written(plain(), "cluster.groups = 4\ncluster.lanes = 2"),
            written(Options { groups: Some(4), lanes: Some(2), ..plain() }, "")
        );
    }

    #[test]
    fn a_reused_folder_takes_another_core_count() {
        let folder = tempfile::tempdir().expect("made");
        plan_nodes(folder.path(), &test_options(1)).expect("planned");
        assert_eq!(
            plan_nodes(folder.path(), &test_options(2)).expect("read")[0].flags,
            ["--smp=2"]
        );
    }

    #[test]
    fn the_printed_command_restarts_a_cluster_of_several_cores() {
        let folder = tempfile::Builder::new().prefix("it's here").tempdir().expect("made");
        let options = Options { memory: Some("600MiB".to_owned()), ..test_options(2) };
        plan_nodes(folder.path(), &options).expect("planned");
        let line = options.restart_command(folder.path());
        let script = format!("sunstar() {{ printf '%s\\n' sunstar \"$@\"; }}; {line}");
        let words = std::process::Command::new("/bin/sh").args(["-c", &script]).output();
        let words = String::from_utf8(words.expect("a shell").stdout).expect("text");
        let matches = crate::server::dev::command().get_matches_from(words.lines().skip(1));
        let again = Options::from_args(&matches);
        assert_eq!(again.dir.as_deref().map(Path::new), Some(folder.path()), "{line}");
        assert_eq!(
            plan_nodes(folder.path(), &again).expect("read")[0].flags,
            ["--smp=2", "--memory=600MiB"]
        );
    }

    #[test]
    fn a_file_tunes_all_nodes_and_its_errors_name_it() {
        let folder = tempfile::tempdir().expect("made");
        let file = folder.path().join("mine.toml");
        let plan_with = |text: &str, memory: Option<&str>| {
            fs::write(&file, text).expect("writable");
            let (config, memory) = (Some(file.display().to_string()), memory.map(str::to_owned));
            plan_nodes(folder.path(), &Options { memory, config, ..test_options(1) })
        };
        let text = "node.id = 'n9'\nreactor.memory = '1GiB'\nreactor.smp = 4\nraft.election_timeout_ms = 2000";
        let nodes = plan_with(text, Some("600MiB")).expect("planned");
        assert_eq!(nodes[2].flags, ["--smp=1", "--memory=600MiB", "--election-timeout-ms=2000"]);
        let error = |text, memory| plan_with(text, memory).err().expect("refused").text;
        assert!(error("reactor.memory = 'much'", None).contains("mine.toml"));
        assert!(error("", Some("much")).contains("flag --memory"));
    }
}
