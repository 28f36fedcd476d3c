//! Parses and formats the list of a cluster's initial nodes and their addresses.

use sunstar_base::collections::ColdSort;
use sunstar_cli::with_default_host;

use crate::base::NodeId;
use crate::base::limits::NODES_MAX;
use crate::placement::NodeInfo;

/// Parses `n1=PEER/CLIENT,n2=…` into nodes sorted by ID.
///
/// # Errors
/// A message that names the invalid part and the expected format.
pub(crate) fn parse_initial_nodes(text: &str) -> Result<Vec<NodeInfo>, String> {
    let mut nodes = text.split(',').map(parse_node).collect::<Result<Vec<_>, _>>()?;
    nodes.cold_sort_by_key(|node| node.id);
    if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
        return Err(format!("{} is named twice: every node has one entry", pair[0].id));
    }
    if nodes.len() > NODES_MAX {
        return Err(format!("{} nodes, at most {NODES_MAX} are possible", nodes.len()));
    }
    Ok(nodes)
}

/// Formats nodes as `n1=peer/client,…`, the input format of [`parse_initial_nodes`].
pub(crate) fn format_nodes(nodes: &[NodeInfo]) -> String {
    let text = |it: &NodeInfo| format!("{}={}/{}", it.id, it.peer_address, it.client_address);
    nodes.iter().map(text).collect::<Vec<_>>().join(",")
}

fn parse_node(text: &str) -> Result<NodeInfo, String> {
    let wrong = |problem: &str| {
        format!(
            "`{text}`: {problem}; write each node as n1=host:7401/host:7400 (peer/client address)"
        )
    };
    let (id, addresses) = text.trim().split_once('=').ok_or_else(|| wrong("no `=`"))?;
    let id: NodeId = id.parse().map_err(|error| wrong(&format!("{error}")))?;
    let (peer_address, client_address) =
        parse_address_pair(addresses).map_err(|cause| wrong(&cause))?;
    Ok(NodeInfo { id, client_address, peer_address })
}

/// Parses a `PEER/CLIENT` address pair.
///
/// # Errors
/// A message that names the invalid part and the expected format.
pub(crate) fn parse_peer_and_client(text: &str) -> Result<(String, String), String> {
    parse_address_pair(text.trim()).map_err(|cause| {
        format!("`{text}`: {cause}; write host:7401/host:7400 (peer/client address)")
    })
}

fn parse_address_pair(text: &str) -> Result<(String, String), String> {
    let (peer, client) = text.split_once('/').ok_or("no client address after a `/`")?;
    Ok((parse_address(peer)?, parse_address(client)?))
}

/// Returns whether the host of `address` is `0.0.0.0` or `[::]`.
pub(crate) fn is_wildcard(address: &str) -> bool {
    matches!(address.rsplit_once(':'), Some(("0.0.0.0" | "[::]", _)))
}

/// Parses a `host:port` that other nodes can connect to, or a bare port.
pub(crate) fn parse_address(text: &str) -> Result<String, String> {
    let address = with_default_host(text);
    let (host, port) =
        address.rsplit_once(':').ok_or_else(|| format!("`{address}` has no port"))?;
    match port.parse::<u16>() {
        Ok(port) if port > 0 => {}
        _ => return Err(format!("`{port}` is not a port from 1 to 65535")),
    }
    if host.is_empty() {
        return Err(format!("`{address}` has no host"));
    }
    if is_wildcard(&address) {
        return Err(format!("`{host}` is where a node listens, not where others reach it"));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initial_nodes_read_in_any_order() {
        let nodes = parse_initial_nodes("n2=b:1/b:2, n1=[::1]:1/a.example:2").expect("valid");
        assert_eq!(nodes[0].id, NodeId(1));
        assert_eq!(nodes[0].peer_address, "[::1]:1");
        assert_eq!(nodes[0].client_address, "a.example:2");
        assert_eq!(nodes[1].id, NodeId(2));
    }

    #[test]
    fn invalid_node_list_error_names_the_bad_part() {
        for (text, cause) in [
            ("", "no `=`"),
            ("n1", "no `=`"),
            ("n1=a:1", "no client address"),
            ("n1=a:1/a", "`a` has no port"),
            ("n1=a:0/a:1", "`0` is not a port"),
            ("n1=:1/a:1", "has no host"),
            ("n0=a:1/a:2", "not a node id"),
            ("n1=0.0.0.0:1/a:2", "where a node listens"),
            ("n1=a:1/a:2,1=b:1/b:2", "n1 is named twice"),
        ] {
            let error = parse_initial_nodes(text).expect_err(text);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
