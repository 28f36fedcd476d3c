//! Addresses that cannot be so together: two listeners at one port, and a node's two addresses exchanged in the list
//! of nodes. Either would show only when nodes fail to start, or to meet.

use std::net::{IpAddr, SocketAddr};

use super::layers::{ConfigError, Layers};
use super::membership::{FirstNodes, Membership};
use super::settings::Settings;
use crate::io::NodeConfig;
use crate::placement::NodeInfo;

pub(super) fn check(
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
            return Err(layers.error(&format!("resp.advertised_{prefix}addr"), &cause));
        }
    }
    // A gateway knows its listeners by the addresses that are configured.
    if settings.resp_plain_addr.iter().any(|address| address.port() == 0) {
        return Err(layers.error("resp.plain_addr", "give a port other than 0, such as 6379"));
    }
    check_listeners(settings, layers)?;
    match membership {
        Membership::First(first) => check_list(&settings.node, first, layers),
        Membership::Joining(_) => Ok(()),
    }
}

/// Rejects listeners that exclude each other.
fn check_listeners(
    Settings { node, resp_addr, resp_plain_addr, .. }: &Settings,
    layers: &Layers,
) -> Result<(), ConfigError> {
    let mut all =
        vec![("network.client_addr", node.client_addr), ("network.peer_addr", node.peer_addr)];
    all.extend(node.admin_addr.map(|address| ("network.admin_addr", address)));
    all.extend(resp_addr.iter().map(|&address| ("resp.addr", address)));
    all.extend(resp_plain_addr.iter().map(|&address| ("resp.plain_addr", address)));
    for (at, &(name, address)) in all.iter().enumerate() {
        if let Some((other, taken)) = all[..at].iter().find(|(_, other)| excludes(*other, address))
        {
            let cause =
                format!("this node listens at {taken} already ({other}): give each its own port");
            return Err(layers.error(name, &cause));
        }
    }
    Ok(())
}

/// Rejects a list of nodes in which the client address of one stands where its peer address belongs, as far
/// as the ports tell that this node listens at.
fn check_list(node: &NodeConfig, first: &FirstNodes, layers: &Layers) -> Result<(), ConfigError> {
    let ports = (node.client_addr.port(), node.peer_addr.port());
    let own = first.nodes.iter().filter(|other| other.id == node.node);
    let Some(exchanged) = own.chain(&first.nodes).find(|node| is_exchanged(node, ports)) else {
        return Ok(());
    };
    let NodeInfo { id, client_address, peer_address } = exchanged;
    let cause = format!(
        "the addresses of {id} are exchanged: the one for other nodes comes first, then the one for \
         clients, {id}={client_address}/{peer_address}"
    );
    Err(layers.error("cluster.initial_nodes", &cause))
}

/// Whether two listeners cannot be at these addresses at the same time.
fn excludes(one: SocketAddr, other: SocketAddr) -> bool {
    // The system gives everybody another one.
    let is_same_port = one.port() == other.port() && one.port() != 0;
    is_same_port && (covers(one.ip(), other.ip()) || covers(other.ip(), one.ip()))
}

/// Whether who listens at `one` is reached at `other` too; at `::` that holds of every address.
fn covers(one: IpAddr, other: IpAddr) -> bool {
    one == other || one.is_unspecified() && (one.is_ipv6() || other.is_ipv4())
}

fn is_exchanged(node: &NodeInfo, (client, peer): (u16, u16)) -> bool {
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
            assert_eq!(excludes(one, other), excludes(other, one));
            excludes(one, other)
        };
        assert!(excludes("127.0.0.1:7400", "127.0.0.1:7400"));
        assert!(excludes("0.0.0.0:7400", "127.0.0.1:7400"));
        assert!(excludes("[::]:7400", "127.0.0.1:7400"));
        assert!(!excludes("0.0.0.0:7400", "[::1]:7400"));
        assert!(!excludes("127.0.0.1:7400", "127.0.0.2:7400"));
        assert!(!excludes("127.0.0.1:0", "127.0.0.1:0"));
    }
}
