//! `sunstar start --join`: joins a running cluster.
//!
//! ```text
//!   settings and disk are in order
//!   ─▶ GET /map of a node of the cluster      nobody else has this id, or listens here
//!   ─▶ GET /status                            the cluster's version is served
//!   ─▶ POST /placement: add this node         again, while no leader is there to do it
//!   ─▶ GET /map until this node is in it      with the cluster's id
//!   ─▶ formats the directory, keeps the map, starts
//! ```
//!
//! Every step is idempotent, so an interrupted join is repeated at the next start. A node whose directory holds the map
//! has joined, and just starts: it fetches a newer map if the `--join` node is reachable, in case all nodes in its own
//! map are gone. Restarting a removed node does not add it again, not even after an empty directory has joined under
//! its ID.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

use sunstar_cli::failure::Failure;
use sunstar_remote::admin_request::{AdminError, PollTimer, post_json};
use sunstar_remote::http::{self, Response};
use sunstar_remote::status;

use crate::base::{ClusterId, ClusterVersion, NodeId};
use crate::io::{self, GroupError, NodeConfig, PlacementOperation, PlacementView, StoredMap};
use crate::placement::{ChangeReason, NodeInfo, ShardMap};
use crate::server::config::membership::JoinConfig;
use crate::server::config::{ClusterInfo, Config};

const JOIN_TIMEOUT: Duration = Duration::from_mins(2);
/// How long a member at new addresses waits for the shard master, whose majority may need it. It then starts, and
/// corrects the map later.
const ADDRESS_CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a node that has already joined waits for a newer shard map at startup.
const MAP_REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a test connection to one of this node's own addresses.
const SELF_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const POLLS_PER_LOG_LINE: u128 = 50;

/// Joins the cluster unless the node is already a member, and returns the configuration to start with.
///
/// # Errors
/// If the node cannot start on this machine, or the cluster does not admit it.
pub(crate) fn join(config: &Config, joining: &JoinConfig) -> Result<NodeConfig, Failure> {
    let kept = StoredMap::read(&config.settings.node.data_dir).map_err(Failure::general)?;
    let is_new = kept.is_none();
    let StoredMap { cluster, map } =
        match kept.map(|kept| refresh_map(kept, joining)).transpose()? {
            Some(kept) if kept.map.node(joining.node.id).is_none() => {
                return Err(Failure::general(format!(
                    "{} was removed from the cluster: to add it again, empty its data directory",
                    joining.node.id
                )));
            }
            Some(kept) if is_in_shard_map(&kept.map, &joining.node) => kept,
            kept => {
                let cluster = kept.as_ref().map(|kept| kept.cluster);
                io::run_preflight(&config_for_preflight_checks(config, joining, cluster)?)
                    .map_err(Failure::general)?;
                check_client_address(&config.settings.node, &joining.node)?;
                JoinAttempt {
                    config: joining,
                    cluster_id: cluster.unwrap_or_default(),
                    memory_max: config.settings.node.memory_bytes,
                    may_change_address: kept.is_some(),
                    is_node_added: false,
                }
                .run()?
            }
        };
    let mut config = config.clone();
    config.settings.node.advertised =
        Some(joining.node.clone()).filter(|me| !is_in_shard_map(&map, me));
    let mut node =
        config.node_config_for(ClusterInfo { cluster, group_count: 0, shard_map: map })?;
    if is_new {
        let seed = status::fetch_node_status(&joining.seed_address, false)?;
        node.joins_without_proofs = seed.json["security"]["peers_prove"] != true;
    }
    io::run_preflight(&node).map_err(Failure::general)?;
    Ok(node)
}

/// Rejects an advertised client address that definitely does not reach this node. Otherwise no other node could forward
/// commands to the groups that it later leads.
///
/// A name may not resolve yet, and a node behind NAT may not reach itself. So the address counts as wrong only if its
/// host refuses the connection, and accepts one at the peer address.
fn check_client_address(config: &NodeConfig, me: &NodeInfo) -> Result<(), Failure> {
    let (client, peer) = (&me.client_address, &me.peer_address);
    if *client == config.client_addr.to_string() {
        return Ok(());
    }
    let listeners = [config.client_addr, config.peer_addr].map(TcpListener::bind);
    let resolve = |name: &String| name.to_socket_addrs().into_iter().flatten().collect::<Vec<_>>();
    let (clients, peers) = (resolve(client), resolve(peer));
    let call = |address: &SocketAddr| TcpStream::connect_timeout(address, SELF_CONNECT_TIMEOUT);
    let is_client_host = |it: &SocketAddr| clients.iter().any(|other| other.ip() == it.ip());
    let is_refused = |it| call(it).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    let is_wrong = listeners.iter().all(Result::is_ok)
        && peers.iter().any(|it| is_client_host(it) && call(it).is_ok())
        && clients.iter().all(is_refused);
    if is_wrong {
        return Err(Failure::general(format!(
            "nothing answers at the client address {client} while this node listens on {}: \
             correct the second half of --join-as, or --client-addr",
            config.client_addr
        )));
    }
    Ok(())
}

/// Returns the stored shard map, or a newer one if the `--join` node provides it promptly.
///
/// # Errors
/// If the newer map has this node's ID only because a node with another data directory joined under that ID.
fn refresh_map(kept: StoredMap, joining: &JoinConfig) -> Result<StoredMap, Failure> {
    let me = joining.node.id;
    let told = match fetch_map(&joining.seed_address, MAP_REFRESH_TIMEOUT) {
        Ok(Ok(told)) if told.cluster == kept.cluster && told.map.epoch > kept.map.epoch => told,
        _ => return Ok(kept),
    };
    let was_removed =
        || kept.map.node(me).is_none() || is_removed_after_epoch(kept.map.epoch, joining);
    if told.map.node(me).is_some() && was_removed() {
        return Err(Failure::general(format!(
            "this data directory is that of an earlier {me}, which was removed from the cluster: \
             start {me} on its present directory, or check --data-dir and --node-id"
        )));
    }
    Ok(told)
}

/// Returns whether the shard master promptly confirms that this node's ID was removed after `epoch`.
fn is_removed_after_epoch(epoch: u64, joining: &JoinConfig) -> bool {
    let operation = PlacementOperation::History { last: usize::MAX };
    let body = serde_json::to_string(&operation).expect("an operation is plain data");
    let removal = ChangeReason::RemoveNode(joining.node.id).to_string();
    post_json::<PlacementView>(&joining.seed_address, "/placement", &body, MAP_REFRESH_TIMEOUT)
        .is_ok_and(|view| view.history.iter().any(|it| it.epoch > epoch && it.what == removal))
}

/// Returns whether `map` already lists this node with its current addresses.
fn is_in_shard_map(map: &ShardMap, me: &NodeInfo) -> bool {
    map.node(me.id).is_some_and(|listed| has_same_addresses(listed, me))
}

fn has_same_addresses(one: &NodeInfo, other: &NodeInfo) -> bool {
    (&one.client_address, &one.peer_address) == (&other.client_address, &other.peer_address)
}

/// Builds a provisional configuration for the preflight checks that run before the node contacts the cluster.
pub(super) fn config_for_preflight_checks(
    config: &Config,
    joining: &JoinConfig,
    cluster: Option<ClusterId>,
) -> Result<NodeConfig, Failure> {
    let found =
        io::read_identity(&config.settings.node.data_dir).map(|superblock| superblock.cluster);
    let shard_map = ShardMap::initial(vec![joining.node.clone()], 1).map_err(Failure::usage)?;
    let cluster = cluster.or(found).unwrap_or(ClusterId(1));
    config.node_config_for(ClusterInfo { cluster, group_count: 0, shard_map })
}

struct JoinAttempt<'a> {
    config: &'a JoinConfig,
    /// The cluster ID from the data directory, or else from the first response. Zero until one is known.
    cluster_id: ClusterId,
    /// The node's `--memory`.
    memory_max: u64,
    /// Whether the node was a member before, in which case it may change its addresses.
    may_change_address: bool,
    is_node_added: bool,
}

impl JoinAttempt<'_> {
    /// Retries until the shard map lists this node, and returns that map.
    fn run(mut self) -> Result<StoredMap, Failure> {
        let mut timer = PollTimer::with_timeout(JOIN_TIMEOUT);
        loop {
            let wait_reason = match self.step(JOIN_TIMEOUT.saturating_sub(timer.time_left()))? {
                Ok(map) => return Ok(map),
                Err(wait_reason) => wait_reason,
            };
            if timer.polls_left().is_multiple_of(POLLS_PER_LOG_LINE) {
                tracing::info!(through = self.config.seed_address, "joining: {wait_reason}");
            }
            if !timer.wait() {
                return Err(Failure::no_response(format!(
                    "{wait_reason}: the cluster has not taken the node in for {} s. Check --join; a \
                     majority of the nodes that hold the shard master (g0) must be up",
                    JOIN_TIMEOUT.as_secs()
                )));
            }
        }
    }

    /// Advances the join. Returns the shard map once it lists this node, or else the reason for waiting.
    fn step(&mut self, waited: Duration) -> Result<Result<StoredMap, String>, Failure> {
        let fetched = match fetch_map(&self.config.seed_address, REQUEST_TIMEOUT)? {
            Ok(fetched) => fetched,
            Err(cause) => return Ok(Err(cause)),
        };
        if !self.cluster_id.accepts(fetched.cluster) {
            return Err(Failure::general(format!(
                "cluster {:016x} answers at {}, but this node belongs to cluster {:016x}: check --join and --data-dir",
                fetched.cluster.0, self.config.seed_address, self.cluster_id.0
            )));
        }
        self.cluster_id = fetched.cluster;
        let me = &self.config.node;
        if !self.is_node_added {
            self.check_no_conflict(&fetched.map)?;
        }
        if is_in_shard_map(&fetched.map, me) {
            return Ok(Ok(fetched));
        }
        if self.is_node_added {
            return Ok(Err("the node that was asked does not know yet of this one".to_owned()));
        }
        if fetched.map.node(me.id).is_none()
            && let Err(cause) = check_version_served(&self.config.seed_address)
        {
            return Ok(Err(cause));
        }
        let wait_reason = match self.request_add_node() {
            Ok(_) => None,
            Err(error) if error.has_reason(GroupError::NoChange) => None,
            Err(error) if error.is_no_response() || error.can_retry() => {
                Some(error.cause().to_owned())
            }
            Err(error) => return Err(error.into()),
        };
        self.is_node_added = wait_reason.is_none();
        if !self.is_node_added && self.may_change_address && waited >= ADDRESS_CHANGE_TIMEOUT {
            return Ok(Ok(fetched));
        }
        Ok(Err(wait_reason.unwrap_or_else(|| "it was added".to_owned())))
    }

    fn request_add_node(&self) -> Result<PlacementView, AdminError> {
        let NodeInfo { id, client_address, peer_address } = self.config.node.clone();
        let zone = self.config.zone.clone();
        let memory = Some(self.memory_max);
        let operation =
            PlacementOperation::AddNode { node: id, client_address, peer_address, zone, memory };
        let body = serde_json::to_string(&operation).expect("an operation is plain data");
        let path = format!("/placement?supports={}", ClusterVersion::NEWEST.0);
        post_json(&self.config.seed_address, &path, &body, REQUEST_TIMEOUT)
    }

    /// Checks that no other node has this node's ID or addresses.
    fn check_no_conflict(&self, map: &ShardMap) -> Result<(), Failure> {
        let (me, seed) = (&self.config.node, &self.config.seed_address);
        let taken = |other: &&NodeInfo| {
            other.id != me.id
                && (other.peer_address == me.peer_address
                    || other.client_address == me.client_address)
        };
        if let Some(other) = map.nodes.iter().find(taken) {
            return Err(Failure::general(format!(
                "{} has one of the addresses {} and {} already: check --node-id and the addresses",
                other.id, me.peer_address, me.client_address
            )));
        }
        let Some(listed) = map.node(me.id) else { return Ok(()) };
        let (node, peer, client) = (me.id, &listed.peer_address, &listed.client_address);
        if is_node_up(node, seed)? {
            return Err(Failure::general(format!(
                "{node} is in the cluster already, at {peer} and {client}, and up: take another \
                 --node-id, or stop that one first"
            )));
        }
        if self.may_change_address || has_same_addresses(listed, me) {
            return Ok(());
        }
        Err(Failure::general(format!(
            "{node} is in the cluster already, at {peer} and {client}, and this data directory is not \
             its: take another --node-id, or check --data-dir. If its data is lost, start it where it \
             was, and let it in with `sunstar ctl member replace {node}`"
        )))
    }
}

/// Checks that the cluster at `seed` has a version that this program serves. An older one would give this node replicas, and
/// wait for them for ever. A cluster that has just started passes a moment later.
fn check_version_served(seed: &str) -> Result<(), String> {
    let status = status::fetch_node_status(seed, false).map_err(|it| it.cause().to_owned())?;
    status.cluster_version().filter(|it| !it.is_served()).map_or(Ok(()), |version| {
        Err(format!(
            "the cluster is at version {version}, which this release does not serve. Unless it has just started, \
             upgrade it first (docs/upgrades.md)"
        ))
    })
}

/// Returns whether `node` is up, according to the node at the address `seed`.
fn is_node_up(node: NodeId, seed: &str) -> Result<bool, Failure> {
    let status = status::fetch_node_status(seed, false)
        .map_err(|error| Failure::no_response(error.cause()))?;
    let is_node = |json: &serde_json::Value| json["node"].as_u64() == Some(node.0);
    let is_up = |peer: &serde_json::Value| is_node(peer) && peer["up"].as_bool() == Some(true);
    Ok(is_node(&status.json) || status.peers().any(is_up))
}

/// Fetches the shard map from `address`. The inner error is transient and worth a retry.
///
/// # Errors
/// If this node's password or certificate is refused: waiting would not help.
fn fetch_map(address: &str, timeout: Duration) -> Result<Result<StoredMap, String>, Failure> {
    let (is_refused, cause) = match http::get(address, "/map", timeout) {
        Ok(Response { code: 200, body }) => {
            return Ok(StoredMap::decode(&body)
                .map_err(|error| format!("{address} sent no valid shard map: {error}")));
        }
        Ok(response) => (
            matches!(response.code, 400..=403),
            format!("{address} answers {}: {}", response.code, response.error_message()),
        ),
        Err(error) => (error.kind() == ErrorKind::PermissionDenied, format!("{address}: {error}")),
    };
    if is_refused { Err(Failure::general(cause)) } else { Ok(Err(cause)) }
}
