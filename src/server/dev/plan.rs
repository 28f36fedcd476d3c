//! The configuration files of three nodes: written the first time, read again when the folder has
//! them, so that a cluster kept with `--dir` comes back with its data and its addresses.

use std::fs;
use std::path::{Path, PathBuf};

use sunstar_cli::byte_size;
use sunstar_cli::failure::Failure;

use super::node::Plan;
use super::options::Options;
use super::ports;
use crate::base::NodeId;
use crate::placement::NodeInfo;
use crate::server::config::layers::Layers;
use crate::server::config::machine::Machine;
use crate::server::config::sources::add_file;
use crate::server::config::{Config, cluster};

/// Nodes of a development cluster: the fewest that outlive one of them.
pub(crate) const NODES: u16 = 3;

/// The first port of a plain `sunstar start`, where `put` and the like look. `ctl` looks two further on.
const USUAL_PORT: u16 = 7_400;

/// Where clients of Redis look first.
const REDIS_PORT: u16 = 6_379;

/// Where the listeners of the other mode begin, if the first are at [`REDIS_PORT`].
const SECOND_REDIS_PORT: u16 = 7_379;

/// Ports of one node: for clients, peers and administration.
const PORTS: u16 = 3;

/// The nodes of `folder`: as its files say, or new ones.
///
/// # Errors
/// If the files cannot be read or written, or say something else than the options.
pub(crate) fn plan(folder: &Path, options: &Options) -> Result<Vec<Plan>, Failure> {
    let ids: Vec<NodeId> = (1..=u64::from(NODES)).map(NodeId).collect();
    let is_new = ids.iter().all(|&id| !config_path(folder, id).exists());
    if is_new {
        write_all(folder, &ids, options)?;
    }
    ids.iter().map(|&id| read(folder, id, options)).collect()
}

fn config_path(folder: &Path, id: NodeId) -> PathBuf {
    folder.join(format!("{id}.toml"))
}

fn read(folder: &Path, id: NodeId, options: &Options) -> Result<Plan, Failure> {
    let path = config_path(folder, id);
    let mut layers = Layers::new();
    add_file(&mut layers, &path)?;
    let settings = Config::read(&layers, &Machine::look())?.settings;
    if settings.node.smp as u64 != options.smp {
        return Err(Failure::usage(format!(
            "{} was made for --smp {}: give that, or another --dir",
            path.display(),
            settings.node.smp
        )));
    }
    let groups = &layers.get("cluster.groups").text;
    if options.groups.is_some_and(|wanted| wanted.to_string() != *groups) {
        let path = path.display();
        return Err(Failure::usage(format!(
            "{path} was made for --groups {groups}: give that, or another --dir"
        )));
    }
    let lanes = layers.get("cluster.lanes").text.parse().unwrap_or(1);
    if options.lanes.is_some_and(|wanted| wanted != lanes) {
        let path = path.display();
        return Err(Failure::usage(format!(
            "{path} was made for --lanes {lanes}: give that, or another --dir"
        )));
    }
    let (resp, plain) =
        (settings.resp_addr.first().copied(), settings.resp_plain_addr.first().copied());
    let (plain_address, cluster_address) =
        if settings.resp.forward { (resp.or(plain), None) } else { (plain, resp) };
    let named_port = options.resp_port.unwrap_or(REDIS_PORT);
    let redirects_there = cluster_address.is_some_and(|address| address.port() == named_port);
    if options.resp_forward && (plain_address.is_none() || redirects_there) {
        let path = path.display();
        return Err(Failure::usage(format!(
            "{path} was made without --resp-forward: set resp.forward there, or give another --dir"
        )));
    }
    let admin = settings.node.admin_addr.ok_or_else(|| {
        Failure::usage(format!("{}: network.admin_addr is needed here", path.display()))
    })?;
    Ok(Plan {
        id,
        client_address: settings.node.client_addr.to_string(),
        admin_address: admin.to_string(),
        plain_address,
        cluster_address,
        config_path: path,
    })
}

fn write_all(folder: &Path, ids: &[NodeId], options: &Options) -> Result<(), Failure> {
    let first = match options.base_port {
        Some(port) if port > u16::MAX - NODES * (PORTS + 1) => {
            return Err(Failure::usage(format!(
                "--base-port {port} leaves no room for nine ports"
            )));
        }
        Some(port) => port,
        None => base_port(options)?,
    };
    let addresses = |position: u16| first + position * PORTS;
    let nodes: Vec<NodeInfo> = (0..)
        .zip(ids)
        .map(|(position, &id)| NodeInfo {
            id,
            client_address: format!("127.0.0.1:{}", addresses(position)),
            peer_address: format!("127.0.0.1:{}", addresses(position) + 1),
        })
        .collect();
    let resp = resp_ports(options, first + NODES * PORTS);
    let second = second_resp_ports(first, resp)?;
    let (plain, cluster) = if options.resp_forward { (resp, second) } else { (second, resp) };
    let memory = Machine::look().memory / 2 / u64::from(NODES);
    for (position, node) in (0..).zip(&nodes) {
        let ports = OwnPorts {
            admin: addresses(position) + 2,
            plain: plain + position,
            cluster: cluster + position,
        };
        let text = file_text(folder, node, ports, &nodes, options, memory);
        let path = config_path(folder, node.id);
        fs::write(&path, text)
            .map_err(|error| Failure::failed(format!("{}: {error}", path.display())))?;
    }
    Ok(())
}

/// The first of the nodes' ports, if nobody has named it. Whoever names other Redis ports may run several clusters, which
/// must not race for the usual ports.
fn base_port(options: &Options) -> Result<u16, Failure> {
    let count = NODES * (PORTS + 1);
    let wants_usual = options.resp_port.is_none();
    if wants_usual && (USUAL_PORT..USUAL_PORT + count).all(ports::is_free) {
        return Ok(USUAL_PORT);
    }
    let first = ports::free(count, &[]).map_err(Failure::failed)?;
    if wants_usual {
        eprintln!(
            "Port {USUAL_PORT} or one of the next is in use, so the nodes' ports begin at {first}: give `put` and `get` \
             --target {first}."
        );
    }
    Ok(first)
}

/// The first of the ports for clients of Redis; `others`, if those that they look at first are taken.
fn resp_ports(options: &Options, others: u16) -> u16 {
    match options.resp_port {
        Some(port) if port > 0 => port.min(u16::MAX - NODES),
        Some(_) => others,
        None if (REDIS_PORT..REDIS_PORT + NODES).all(ports::is_free) => REDIS_PORT,
        None => {
            eprintln!(
                "Port {REDIS_PORT} or one of the next two is in use, so the Redis ports begin at {others}."
            );
            others
        }
    }
}

/// The first of the ports for the other kind of Redis client. They do not follow `base` or `resp`, because whoever names
/// those may have given the next ones to another cluster.
fn second_resp_ports(base: u16, resp: u16) -> Result<u16, Failure> {
    let own = base..base + NODES * (PORTS + 1);
    let is_available = |port| !own.contains(&port) && ports::is_free(port);
    if resp == REDIS_PORT && (SECOND_REDIS_PORT..SECOND_REDIS_PORT + NODES).all(is_available) {
        return Ok(SECOND_REDIS_PORT);
    }
    ports::free(NODES, &[own, resp..resp + NODES]).map_err(Failure::failed)
}

/// The ports of a node that the list of nodes does not name.
#[derive(Clone, Copy)]
struct OwnPorts {
    admin: u16,
    plain: u16,
    cluster: u16,
}

fn file_text(
    folder: &Path,
    node: &NodeInfo,
    OwnPorts { admin, plain, cluster }: OwnPorts,
    nodes: &[NodeInfo],
    &Options { smp, groups, lanes, .. }: &Options,
    memory: u64,
) -> String {
    let auto_placement = groups.is_none();
    // Said, they need not ask each other for it.
    let groups = groups.unwrap_or(smp * nodes.len() as u64);
    let lanes = lanes.map(|lanes| format!("lanes = {lanes}\n")).unwrap_or_default();
    let data_dir = toml::Value::String(folder.join(node.id.to_string()).display().to_string());
    format!(
        "# Written by `sunstar dev`.\n\
         [node]\nid = \"{}\"\ndata_dir = {data_dir}\n\n\
         [network]\nclient_addr = \"{}\"\npeer_addr = \"{}\"\nadmin_addr = \"127.0.0.1:{admin}\"\n\n\
         [resp]\nplain_addr = \"127.0.0.1:{plain}\"\naddr = \"127.0.0.1:{cluster}\"\n\n\
         [cluster]\nname = \"dev\"\ninitial_nodes = \"{}\"\ngroups = {groups}\n{lanes}\
         auto_placement = {auto_placement}\n\n\
         [security]\nprotected_mode = true\n\n\
         [reactor]\nsmp = {smp}\noverprovisioned = true\nmemory = \"{}\"\n",
        node.id,
        node.client_address,
        node.peer_address,
        cluster::nodes_text(nodes),
        byte_size::format(memory >> 20 << 20),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(smp: u64) -> Options {
        let (base_port, resp_port) = (Some(20_000), Some(20_100));
        Options { base_port, resp_port, smp, ..Options::default() }
    }

    #[test]
    fn what_is_written_once_is_found_again() {
        let folder = tempfile::tempdir().expect("made");
        let first = plan(folder.path(), &options(2)).expect("planned");
        assert_eq!(first[2].client_address, "127.0.0.1:20006");
        assert_eq!(first[2].admin_address, "127.0.0.1:20008");
        assert_eq!(first[2].cluster_address, "127.0.0.1:20102".parse().ok());
        let elsewhere = Options { base_port: Some(30_000), ..options(2) };
        let again = plan(folder.path(), &elsewhere).expect("read");
        assert_eq!(again[0].client_address, first[0].client_address);
        let forwarding = plan(folder.path(), &Options { resp_forward: true, ..options(2) });
        assert!(forwarding.is_err_and(|error| error.text.contains("without --resp-forward")));
    }

    #[test]
    fn a_forwarding_cluster_has_plain_clients_at_the_named_ports() {
        let folder = tempfile::tempdir().expect("a folder");
        let with =
            |groups| plan(folder.path(), &Options { groups, resp_forward: true, ..options(1) });
        let first = &with(None).expect("read")[0];
        assert_eq!(first.plain_address, "127.0.0.1:20100".parse().ok());
        assert!(first.cluster_address.is_some());
    }

    #[test]
    fn keys_are_gathered_unless_groups_are_asked_for() {
        for (groups, gathers) in [(None, true), (Some(3), false)] {
            let (folder, mut layers) = (tempfile::tempdir().expect("made"), Layers::new());
            let plans = plan(folder.path(), &Options { groups, ..options(1) }).expect("planned");
            add_file(&mut layers, &plans[0].config_path).expect("written");
            let config = Config::read(&layers, &Machine::look()).expect("valid");
            assert_eq!(config.settings.node.auto_placement, gathers);
        }
    }

    #[test]
    fn the_number_of_groups_is_that_of_the_first_run() {
        let folder = tempfile::tempdir().expect("made");
        let with = |groups| plan(folder.path(), &Options { groups, ..options(1) });
        assert!(with(Some(1)).is_ok() && with(None).is_ok());
        assert!(with(Some(3)).is_err_and(|error| error.text.contains("was made for --groups 1")));
    }

    #[test]
    fn the_number_of_lanes_is_that_of_the_first_run() {
        let folder = tempfile::tempdir().expect("made");
        let with = |lanes| plan(folder.path(), &Options { lanes, ..options(1) });
        assert!(with(Some(3)).is_ok() && with(None).is_ok());
        assert!(with(Some(1)).is_err_and(|error| error.text.contains("was made for --lanes 3")));
    }

    #[test]
    fn the_usual_ports_are_those_of_a_plain_start() {
        for (setting, port) in
            [("network.client_addr", USUAL_PORT), ("network.admin_addr", USUAL_PORT + 2)]
        {
            assert_eq!(Layers::new().get(setting).text, format!("127.0.0.1:{port}"));
        }
    }

    #[test]
    fn another_number_of_cores_is_refused() {
        let folder = tempfile::tempdir().expect("made");
        plan(folder.path(), &options(1)).expect("planned");
        let error = plan(folder.path(), &options(2)).err().expect("refused");
        assert!(error.text.contains("was made for --smp 1"), "{}", error.text);
    }
}
