//! Detects two listeners on one port, and swapped peer and client addresses in `--initial-nodes`. Either mistake would
//! otherwise surface only when nodes fail to start or to connect.

use std::net::{IpAddr, SocketAddr};

use super::layers::{ConfigError, Layers};
use super::membership::{InitialCluster, Membership};
use super::settings::Settings;
use crate::io::{NodeConfig, StoredMap};
use crate::placement::NodeInfo;

pub(super) fn check_addresses(
    settings: &Settings,
    membership: &Membership,
    layers: &Layers,
) -> Result<(), ConfigError> {
    for (prefix, advertised, count) in [
        ("", settings.resp_advertised.len(), settings.resp_addr.len()),
        ("plain_", settings.resp_plain_advertised.len(), settings.resp_plain_addr.len()),
    ] {
        if advertised != 0 && advertised != count {
            let cause =
                format!("{advertised} for {count} addresses of resp.{prefix}addr: write one each");
            return Err(layers.value_error(&format!("resp.advertised_{prefix}addr"), &cause));
        }
    }
    // Port 0 is not allowed, because the gateway identifies its listeners by their configured addresses.
    if settings.resp_plain_addr.iter().any(|address| address.port() == 0) {
        return Err(layers.value_error("resp.plain_addr", "give a port other than 0, such as 6379"));
    }
    check_core_ports(settings).map_err(|cause| layers.value_error("resp.core_ports", &cause))?;
    check_listeners(settings, layers)?;
    match membership {
        Membership::Initial(first) => check_ports_not_swapped(&settings.node, first, layers),
        Membership::Joining(_) => Ok(()),
    }
}

/// Returns the number of consecutive ports that each of `resp.addr` takes.
fn ports_per_listener(settings: &Settings) -> u16 {
    let cores = u16::try_from(settings.node.smp).unwrap_or(u16::MAX);
    if settings.resp_config.has_core_ports { cores } else { 1 }
}

fn check_core_ports(settings: &Settings) -> Result<(), String> {
    let Settings { resp_config, resp_addr, resp_advertised, .. } = settings;
    if !resp_config.has_core_ports {
        return Ok(());
    }
    if resp_addr.is_empty() || resp_config.forwards_commands {
        return Err(
            "it is for clients of Redis Cluster: set resp.addr, without resp.forward".into()
        );
    }
    let count = ports_per_listener(settings);
    let advertised = resp_advertised.iter().filter_map(|it| it.rsplit_once(':')?.1.parse().ok());
    let mut ports = resp_addr.iter().map(SocketAddr::port).chain(advertised);
    let last = u16::MAX - count.saturating_sub(1);
    ports.find(|port| !(1..=last).contains(port)).map_or(Ok(()), |port| {
        Err(format!(
            "{count} cores cannot count their ports from {port}: give one from 1 to {last}"
        ))
    })
}

fn check_listeners(settings: &Settings, layers: &Layers) -> Result<(), ConfigError> {
    let Settings { node, resp_addr, resp_plain_addr, .. } = settings;
    let mut all =
        vec![("network.client_addr", node.client_addr), ("network.peer_addr", node.peer_addr)];
    all.extend(node.admin_addr.map(|address| ("network.admin_addr", address)));
    for core in 0..ports_per_listener(settings) {
        let name = if core == 0 { "resp.addr" } else { "resp.core_ports" };
        all.extend(resp_addr.iter().map(|it| (name, SocketAddr::new(it.ip(), it.port() + core))));
    }
    all.extend(resp_plain_addr.iter().map(|&address| ("resp.plain_addr", address)));
    for (at, &(name, address)) in all.iter().enumerate() {
        if let Some((other, taken)) =
            all[..at].iter().find(|(_, other)| addresses_conflict(*other, address))
        {
            let cause =
                format!("this node listens at {taken} already ({other}): give each its own port");
            return Err(layers.value_error(name, &cause));
        }
    }
    Ok(())
}

/// Rejects an `--initial-nodes` entry with swapped client and peer addresses, judging by this node's own ports.
fn check_ports_not_swapped(
    node: &NodeConfig,
    first: &InitialCluster,
    layers: &Layers,
) -> Result<(), ConfigError> {
    let own = first.nodes.iter().filter(|other| other.id == node.node);
    let Some(exchanged) = own.chain(&first.nodes).find(|it| swaps_client_and_peer_ports(it, node))
    else {
        return Ok(());
    };
    let NodeInfo { id, client_address, peer_address } = exchanged;
    let cause = format!(
        "the addresses of {id} are exchanged: the one for other nodes comes first, then the one for \
         clients, {id}={client_address}/{peer_address}"
    );
    Err(layers.value_error("cluster.initial_nodes", &cause))
}

/// Returns an IP address that the shard map has for this node, that the node does not listen on, and that it will not
/// correct. Either the node has moved, or the address is translated.
pub(crate) fn unserved_address(node: &NodeConfig) -> Option<SocketAddr> {
    let stored = StoredMap::read(&node.data_dir).ok().flatten();
    let map = stored.as_ref().map_or(&node.shard_map, |it| &it.map);
    let listed = map.node(node.node).filter(|_| node.advertised.is_none())?;
    let pairs =
        [(&listed.peer_address, node.peer_addr), (&listed.client_address, node.client_addr)];
    pairs.into_iter().find_map(|(address, listener)| {
        address.parse().ok().filter(|&address| !addresses_conflict(listener, address))
    })
}

/// Returns whether two listeners cannot bind these addresses at the same time.
fn addresses_conflict(one: SocketAddr, other: SocketAddr) -> bool {
    // Port 0 never conflicts, because the kernel assigns each listener a different port.
    let is_same_port = one.port() == other.port() && one.port() != 0;
    is_same_port && (ip_covers(one.ip(), other.ip()) || ip_covers(other.ip(), one.ip()))
}

/// Returns whether a listener bound to `one` also accepts connections to `other`. `::` covers every address.
fn ip_covers(one: IpAddr, other: IpAddr) -> bool {
    one == other || one.is_unspecified() && (one.is_ipv6() || other.is_ipv4())
}

fn swaps_client_and_peer_ports(node: &NodeInfo, config: &NodeConfig) -> bool {
    let (client, peer) = (config.client_addr.port(), config.peer_addr.port());
    let port = |address: &str| address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    client != peer
        && port(&node.peer_address) == Some(client)
        && port(&node.client_address) == Some(peer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_takes_the_port_of_all_addresses() {
        let excludes = |one: &str, other: &str| {
            let [one, other] = [one, other].map(|text| text.parse().expect("an address"));
            assert_eq!(addresses_conflict(one, other), addresses_conflict(other, one));
            addresses_conflict(one, other)
        };
        assert!(excludes("127.0.0.1:7400", "127.0.0.1:7400"));
        assert!(excludes("0.0.0.0:7400", "127.0.0.1:7400"));
        assert!(excludes("[::]:7400", "127.0.0.1:7400"));
        assert!(!excludes("0.0.0.0:7400", "[::1]:7400"));
        assert!(!excludes("127.0.0.1:7400", "127.0.0.2:7400"));
        assert!(!excludes("127.0.0.1:0", "127.0.0.1:0"));
    }
}
