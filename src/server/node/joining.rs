//! `sunstar start --join`: a node that joins a cluster that runs.
//!
//! ```text
//!   settings and disk are in order
//!   ─▶ GET /map of a node of the cluster      nobody else has this id, or listens here
//!   ─▶ POST /placement: add this node         again, while no leader is there to do it
//!   ─▶ GET /map until this node is in it      with the cluster's id
//!   ─▶ formats the directory, keeps the map, starts
//! ```
//!
//! What was done up to any point is done again at the next start, to the same end. A node whose directory
//! holds the map has joined, and just starts: it asks for a newer map if the other one is there, lest it
//! know only nodes that are no more, and does without if not. One that the cluster has removed is not
//! added again by being restarted, not even once an empty directory has joined under its ID.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::time::Duration;

use sunstar_cli::failure::Failure;
use sunstar_remote::asking::{Pauses, Unanswered, ask};
use sunstar_remote::http::{self, Response};
use sunstar_remote::status;

use crate::base::{ClusterId, ClusterVersion, NodeId};
use crate::io::{self, GroupReason, KeptMap, NodeConfig, PlacementOperation, PlacementView};
use crate::placement::{NodeInfo, Reason, ShardMap};
use crate::server::config::membership::Joining;
use crate::server::config::{Config, Home};

/// How long a cluster is asked to take the node in.
const JOIN_TIMEOUT: Duration = Duration::from_mins(2);
/// How long one answer may take.
const ANSWER_TIME: Duration = Duration::from_secs(12);
/// How long a newer map is waited for by a node that can do without.
const NEWS_TIME: Duration = Duration::from_secs(1);
/// How long a call to one of this node's own addresses may take.
const PROBE_TIME: Duration = Duration::from_secs(1);
/// Pauses between two lines about what is waited for.
const PAUSES_BETWEEN_LINES: u128 = 50;

/// Has the cluster take the node in, unless it has; what the node is to start with then.
///
/// # Errors
/// If the node cannot start here, or the cluster does not take it in.
pub(crate) fn join(config: &Config, joining: &Joining) -> Result<NodeConfig, Failure> {
    let kept = KeptMap::read(&config.settings.node.data_dir).map_err(Failure::failed)?;
    let home = |KeptMap { cluster, map }| Home { cluster, groups: 0, shard_map: map };
    let told = match kept.map(|kept| newest(kept, joining)).transpose()? {
        Some(kept) if kept.map.node(joining.node.id).is_none() => {
            return Err(Failure::failed(format!(
                "{} was removed from the cluster: to add it again, empty its data directory",
                joining.node.id
            )));
        }
        Some(kept) if is_settled(&kept.map, &joining.node) => kept,
        kept => {
            let cluster = kept.as_ref().map(|kept| kept.cluster);
            io::preflight(&before_joining(config, joining, cluster)?).map_err(Failure::failed)?;
            check_client_address(&config.settings.node, &joining.node)?;
            let may_move = kept.is_some();
            let memory = config.settings.node.memory;
            let cluster = cluster.unwrap_or_default();
            Asking { joining, cluster, memory, may_move, is_added: false }.carry_out()?
        }
    };
    let node = config.node_in(home(told))?;
    io::preflight(&node).map_err(Failure::failed)?;
    Ok(node)
}

/// Refuses a client address that certainly does not lead here. The node would come to lead groups, and no other node
/// could forward commands to them.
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
    let call = |address: &SocketAddr| TcpStream::connect_timeout(address, PROBE_TIME);
    let is_wrong = listeners.iter().all(Result::is_ok)
        && peers
            .iter()
            .any(|it| clients.iter().any(|other| other.ip() == it.ip()) && call(it).is_ok())
        && clients
            .iter()
            .all(|it| call(it).is_err_and(|why| why.kind() == ErrorKind::ConnectionRefused));
    if is_wrong {
        return Err(Failure::failed(format!(
            "nothing answers at the client address {client} while this node listens on {}: \
             correct the second half of --join-as, or --client-addr",
            config.client_addr
        )));
    }
    Ok(())
}

/// What is kept, or something newer that the other node knows at once.
///
/// # Errors
/// If the newer map has this node's ID only because another directory joined under it.
fn newest(kept: KeptMap, joining: &Joining) -> Result<KeptMap, Failure> {
    let me = joining.node.id;
    let told = match map_of(&joining.through, NEWS_TIME) {
        Ok(Ok(told)) if told.cluster == kept.cluster && told.map.epoch > kept.map.epoch => told,
        _ => return Ok(kept),
    };
    let was_removed = || kept.map.node(me).is_none() || is_removed_after(kept.map.epoch, joining);
    if told.map.node(me).is_some() && was_removed() {
        return Err(Failure::failed(format!(
            "this data directory is that of an earlier {me}, which was removed from the cluster: \
             start {me} on its present directory, or check --data-dir and --node-id"
        )));
    }
    Ok(told)
}

/// Whether the shard master says at once that a later epoch has removed this node's ID.
fn is_removed_after(epoch: u64, joining: &Joining) -> bool {
    let operation = PlacementOperation::History { last: usize::MAX };
    let body = serde_json::to_string(&operation).expect("an operation is plain data");
    let removal = Reason::RemoveNode(joining.node.id).to_string();
    ask::<PlacementView>(&joining.through, "/placement", &body, NEWS_TIME)
        .is_ok_and(|view| view.history.iter().any(|it| it.epoch > epoch && it.what == removal))
}

/// Whether there is nothing to ask the cluster for: the map has this node where it is.
fn is_settled(map: &ShardMap, me: &NodeInfo) -> bool {
    map.node(me.id).is_some_and(|listed| is_same(listed, me))
}

fn is_same(one: &NodeInfo, other: &NodeInfo) -> bool {
    (&one.client_address, &one.peer_address) == (&other.client_address, &other.peer_address)
}

/// Enough of the node to check that it could start here, before the cluster hears of it.
pub(super) fn before_joining(
    config: &Config,
    joining: &Joining,
    cluster: Option<ClusterId>,
) -> Result<NodeConfig, Failure> {
    let found =
        io::identity_of(&config.settings.node.data_dir).map(|superblock| superblock.cluster);
    let shard_map = ShardMap::initial(vec![joining.node.clone()], 1).map_err(Failure::usage)?;
    let cluster = cluster.or(found).unwrap_or(ClusterId(1));
    config.node_in(Home { cluster, groups: 0, shard_map })
}

/// A node that asks to be taken in.
struct Asking<'a> {
    joining: &'a Joining,
    /// The cluster of the data directory, or else the first that has answered; zero before that.
    cluster: ClusterId,
    /// The node's `--memory`.
    memory: u64,
    /// It was there before, and may be elsewhere now.
    may_move: bool,
    /// The shard master has said so.
    is_added: bool,
}

impl Asking<'_> {
    /// Asks until the node is in the map.
    fn carry_out(mut self) -> Result<KeptMap, Failure> {
        let mut pauses = Pauses::within(JOIN_TIMEOUT);
        loop {
            let waits_for = match self.step()? {
                Ok(map) => return Ok(map),
                Err(waits_for) => waits_for,
            };
            if pauses.left().is_multiple_of(PAUSES_BETWEEN_LINES) {
                tracing::info!(through = self.joining.through, "joining: {waits_for}");
            }
            if !pauses.take_one() {
                return Err(Failure::unreachable(format!(
                    "{waits_for}: the cluster has not taken the node in for {} s. Check --join; a \
                     majority of the nodes that hold the shard master (g0) must be up",
                    JOIN_TIMEOUT.as_secs()
                )));
            }
        }
    }

    /// Does what can be done now: the map with this node in it, or what is waited for.
    fn step(&mut self) -> Result<Result<KeptMap, String>, Failure> {
        let told = match map_of(&self.joining.through, ANSWER_TIME)? {
            Ok(told) => told,
            Err(cause) => return Ok(Err(cause)),
        };
        if !self.cluster.accepts(told.cluster) {
            return Err(Failure::failed(format!(
                "cluster {:016x} answers at {}, but this node belongs to cluster {:016x}: check --join and --data-dir",
                told.cluster.0, self.joining.through, self.cluster.0
            )));
        }
        self.cluster = told.cluster;
        let me = &self.joining.node;
        if !self.is_added {
            self.check_free(&told.map)?;
        }
        if told.map.node(me.id).is_some_and(|listed| is_same(listed, me)) {
            return Ok(Ok(told));
        }
        if self.is_added {
            return Ok(Err("the node that was asked does not know yet of this one".to_owned()));
        }
        let waits_for = match self.add() {
            Ok(_) => None,
            Err(Unanswered::Silent(cause) | Unanswered::Starting(cause)) => Some(cause),
            Err(Unanswered::Refused(refusal)) => match refusal.reason {
                GroupReason::NoChange => None,
                GroupReason::NoLeader | GroupReason::NotReady => Some(refusal.message),
                _ => return Err(Failure::failed(Unanswered::Refused(refusal).text())),
            },
        };
        self.is_added = waits_for.is_none();
        Ok(Err(waits_for.unwrap_or_else(|| "it was added".to_owned())))
    }

    /// Has the shard master list this node.
    fn add(&self) -> Result<PlacementView, Unanswered> {
        let NodeInfo { id, client_address, peer_address } = self.joining.node.clone();
        let zone = self.joining.zone.clone();
        let status = status::ask(&self.joining.through, false)?;
        let memory = status
            .version()
            .is_none_or(|it| it.rules().takes_memory_of_new_nodes())
            .then_some(self.memory);
        let operation =
            PlacementOperation::AddNode { node: id, client_address, peer_address, zone, memory };
        let body = serde_json::to_string(&operation).expect("an operation is plain data");
        let path = format!("/placement?supports={}", ClusterVersion::NEWEST.0);
        ask(&self.joining.through, &path, &body, ANSWER_TIME)
    }

    /// That no other node is called so, or listens here.
    fn check_free(&self, map: &ShardMap) -> Result<(), Failure> {
        let (me, through) = (&self.joining.node, &self.joining.through);
        let taken = |other: &&NodeInfo| {
            other.id != me.id
                && (other.peer_address == me.peer_address
                    || other.client_address == me.client_address)
        };
        if let Some(other) = map.nodes.iter().find(taken) {
            return Err(Failure::failed(format!(
                "{} has one of the addresses {} and {} already: check --node-id and the addresses",
                other.id, me.peer_address, me.client_address
            )));
        }
        let Some(listed) = map.node(me.id) else { return Ok(()) };
        let (node, peer, client) = (me.id, &listed.peer_address, &listed.client_address);
        if is_up(node, through)? {
            return Err(Failure::failed(format!(
                "{node} is in the cluster already, at {peer} and {client}, and up: take another \
                 --node-id, or stop that one first"
            )));
        }
        if self.may_move || is_same(listed, me) {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "{node} is in the cluster already, at {peer} and {client}, and this data directory is not \
             its: take another --node-id, or check --data-dir. If its data is lost, start it where it \
             was, and let it in with `sunstar ctl member replace {node}`"
        )))
    }
}

/// Whether a node is up, as another one sees it.
fn is_up(node: NodeId, through: &str) -> Result<bool, Failure> {
    let status = status::ask(through, false).map_err(|why| Failure::unreachable(why.cause()))?;
    let is_it = |json: &serde_json::Value| json["node"].as_u64() == Some(node.0);
    let is_up = |peer: &serde_json::Value| is_it(peer) && peer["up"].as_bool() == Some(true);
    Ok(is_it(&status.json) || status.peers().any(is_up))
}

/// The map that a node goes by, or what to wait for.
///
/// # Errors
/// If this node's password or certificate is refused: waiting would not help.
fn map_of(address: &str, timeout: Duration) -> Result<Result<KeptMap, String>, Failure> {
    let (is_refused, cause) = match http::get(address, "/map", timeout) {
        Ok(Response { code: 200, body }) => {
            return Ok(KeptMap::decode(&body)
                .map_err(|error| format!("{address} sent no valid shard map: {error}")));
        }
        Ok(response) => (
            matches!(response.code, 400..=403),
            format!("{address} answers {}: {}", response.code, response.complaint()),
        ),
        Err(error) => (error.kind() == ErrorKind::PermissionDenied, format!("{address}: {error}")),
    };
    if is_refused { Err(Failure::failed(cause)) } else { Ok(Err(cause)) }
}
