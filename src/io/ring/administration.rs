//! Handles queries from the administration port. Every query arrives on core 0.

use std::net::TcpStream;
use std::sync::Arc;

use sunstar_admin::{Detail, EncodableShardMap, HostNames, IdentityResult, MemberIdentity, Query};
use sunstar_base::collections::ColdSort;
use sunstar_base::{CoreId, Incarnation, NodeId};
use sunstar_metrics::{
    ClusterHealth, CoreMetrics, CoreReport, KeysReport, NodeReport, PeerReport, RejectedNode,
};
use sunstar_placement::ShardMap;
use sunstar_reactor::{AdminAnswer, CoreUsage, Input, MasterRequest};

use super::authentication::Requester;
use super::core::Core;
use super::letter::MeshMessage;
use super::questions::Queries;
use crate::config::RespConfig;
use crate::data_dir::{PeersFile, StoredMap};
use crate::security::Port;
use crate::system::calls;

impl Core {
    pub(super) fn serve_admin_connection(&mut self, stream: TcpStream) {
        let own = self.peering.map().node(self.node.config.node);
        let own = own.into_iter().flat_map(|node| [&node.client_address, &node.peer_address]);
        let names = HostNames::new(own.map(String::as_str));
        let security = &self.auth.security;
        let (tls, accepts_plain) = (security.tls.clone(), security.accepts_plain(Port::Admin));
        self.queries().server.serve(stream, names, tls, accepts_plain);
    }

    pub(super) fn handle_query(&mut self, query: Query) {
        match query {
            Query::Authorize(admission, asker) => self.authorize_admin_request(admission, asker),
            Query::BackupSource(asker) => asker.answer(self.export_source()),
            Query::EditUsers { author, edit, responder: asker } => {
                self.edit_users(Requester::Admin(asker), (author, edit));
            }
            Query::GetReloadJob(asker) => {
                let reloader = self.node.config.reloader.clone();
                asker.answer(Box::new(move || reloader.reload()));
            }
            Query::IsPasswordIgnored(asker) => {
                asker.answer(self.auth.acl.borrow().ignores_first_password());
            }
            Query::HandshakeFailed => self.auth.handshakes.failure_count += 1,
            Query::Status { detail, responder: asker } => {
                let ticket = self.queries().pending_reports.register((asker, Vec::new()));
                self.mesh.broadcast(|| MeshMessage::StatusRequest { ticket, detail });
                let report = self.status_report(detail);
                self.collect_report(ticket, report);
            }
            Query::Membership { group, operation, author, reply: asker } => {
                let ticket = self.queries().pending_operations.register(asker);
                if let Some(author) = author {
                    self.record_change_author(ticket, group, author);
                }
                match ShardMap::home_core(group, self.node.config.core_count()) {
                    home if home == self.id => {
                        self.step(Input::AdminGroup { ticket, group, operation });
                    }
                    home => {
                        self.mesh.send(home, MeshMessage::AdminRequest { ticket, group, operation })
                    }
                }
            }
            Query::Placement { operation, author, responder: asker } => {
                let ticket = self.queries().pending_operations.register(asker);
                self.ask_master(ticket, MasterRequest::Govern { author: Some(author), operation });
            }
            Query::Report(request, asker) => {
                let ticket = self.queries().pending_operations.register(asker);
                self.ask_master(ticket, request);
            }
            Query::ShardMap(asker) => {
                let map = ShardMap::clone(self.peering.map());
                asker.answer(Box::new(StoredMap { cluster: self.node.config.cluster, map }));
            }
            Query::Version(asker) => asker.answer(self.reactor.cluster_version()),
            Query::PublishSample { observation, encoded_digest } => {
                let nodes = observation.leader_zone();
                if nodes != self.queries().last_sample.leader_zone() {
                    self.mesh.broadcast(|| MeshMessage::LeaderZone(nodes.clone()));
                    self.step(Input::LeaderZone { nodes: &nodes });
                }
                self.queries().last_sample = observation;
                self.peering.publish_digest(encoded_digest);
            }
            Query::LatestSample(asker) => asker.answer(self.queries().last_sample.clone()),
            Query::ClusterHealth { refresh_stale, responder: asker } => {
                if refresh_stale {
                    self.peering.request_digests(self.now);
                    self.pump_peering();
                }
                asker.answer(self.cluster_health());
            }
            Query::NodeIdentity { node, new_incarnation, responder: asker } => {
                let is_other = self.peering.nodes().contains_key(&node);
                asker.answer(is_other.then(|| self.member_identity(node, new_incarnation)));
            }
        }
    }

    /// Routes the response to an admin operation via core 0 to the HTTP request or user change that awaits it.
    pub(super) fn answer_administrator(&mut self, answer: AdminAnswer) {
        if self.id != CoreId(0) {
            return self.mesh.send(CoreId(0), MeshMessage::AdminAnswer(Box::new(answer)));
        }
        self.handle_admin_answer(&answer);
        if let Some(asker) = self
            .queries
            .as_mut()
            .and_then(|it| it.pending_operations.pending.remove(&answer.ticket))
        {
            asker.answer(answer.answer);
        }
    }

    /// Drops the pending admin query `ticket`, which will never be answered.
    pub(super) fn abandon_query(&mut self, ticket: u64) {
        if self.id != CoreId(0) {
            self.mesh.send(CoreId(0), MeshMessage::AdminQueryDropped(ticket));
        } else if let Some(questions) = &mut self.queries {
            questions.pending_operations.pending.remove(&ticket);
        }
    }

    /// Collects one core's status report, and responds once all cores have reported.
    pub(super) fn collect_report(&mut self, ticket: u64, report: CoreReport) {
        let cores = self.mesh.core_count();
        let pending = &mut self.queries().pending_reports.pending;
        let Some((asker, mut reports)) = pending.remove(&ticket) else { return };
        reports.push(report);
        if reports.len() < cores {
            pending.insert(ticket, (asker, reports));
        } else {
            reports.cold_sort_by_key(|report| report.status.core);
            asker.answer(self.node_report(reports));
        }
    }

    pub(super) fn status_report(&mut self, detail: Detail) -> CoreReport {
        let slot_usage =
            if detail == Detail::Usage { self.reactor.take_usage() } else { CoreUsage::default() };
        CoreReport {
            status: self.reactor.status(detail == Detail::Hashes),
            io_backend: self.ring.backend(),
            system_calls: calls::syscall_total(),
            connections: self.sockets.len(),
            client_buffers_bytes: self.sockets.buffers.client_bytes(),
            client_buffers_max: self.client_bytes_max,
            link_buffers_bytes: self.sockets.buffers.peer_bytes(),
            stalls: self.ticks.stall_count(),
            stall_max_ms: self.ticks.longest_gap_ms(),
            meters: CoreMetrics { slot_usage, ..self.collect_metrics() },
        }
    }

    fn node_report(&mut self, cores: Vec<CoreReport>) -> NodeReport {
        let refused = |(node, incarnation)| RejectedNode {
            node,
            incarnation,
            remedy: format!("if its old data is lost: sunstar ctl member replace {node}"),
        };
        let map = self.shared_map();
        let outlook = self.queries().last_sample.plan_status.clone();
        let keys = KeysReport::new(&map, self.queries().last_sample.forecast, outlook.as_deref());
        let config = &self.node.config;
        NodeReport {
            node: config.node,
            cluster: format!("{:016x}", config.cluster.0),
            incarnation: self.node.superblock.incarnation,
            version: env!("CARGO_PKG_VERSION"),
            smp: config.core_count(),
            version_at_hand: self.reactor.imminent_version(self.node.clock.now()),
            uptime_s: self.node.clock.uptime_seconds(),
            epoch: map.epoch,
            removed: map.node(config.node).is_none(),
            stalls: cores.iter().map(|core| core.stalls).sum(),
            stall_max_ms: cores.iter().map(|core| core.stall_max_ms).max().unwrap_or(0),
            peers: self.peer_reports().collect(),
            refused: self.peering.incarnations().refused(self.now).map(refused).collect(),
            redirects_redis: config.resp.as_ref().is_some_and(RespConfig::redirects),
            security: self.security_report(&cores),
            keys,
            outlook,
            awaits_gathering: self.reactor.awaits_packing(),
            map,
            cores,
        }
    }

    fn cluster_health(&mut self) -> ClusterHealth {
        let (map, own_digest) = (self.shared_map(), self.queries().last_sample.digest.clone());
        let plan_status = self.queries().last_sample.plan_status.clone();
        let peers = self.peer_reports().map(|peer| (peer, self.peering.digest_of(peer.node)));
        ClusterHealth {
            node: self.node.config.node,
            cluster: self.node.config.cluster,
            wall_time: self.node.clock.wall_time(self.now),
            map,
            own_digest,
            plan_status,
            peers: peers.collect(),
            is_complete: !self.peering.awaits_digests(),
        }
    }

    fn peer_reports(&self) -> impl Iterator<Item = PeerReport> {
        self.peering.nodes().iter().map(|(&node, peer)| PeerReport {
            node,
            up: peer.up,
            watched: !peer.dormant,
            incarnation: peer.incarnation,
            clock: peer.clock,
            round_trip: peer.round_trip,
            down_s: self.now.since(peer.lost_at).0 / 1_000_000,
            losses: peer.down_count,
            knows: self.reactor.version_known_by(node).map(|it| it.0),
            serves_redis: peer.resp_address.is_some(),
        })
    }

    fn shared_map(&mut self) -> Arc<ShardMap> {
        let map = self.peering.map().clone();
        self.queries().shared_map(&map)
    }

    /// Returns a node's identity. If `accept` is given, first accepts it as the node's incarnation.
    fn member_identity(&mut self, node: NodeId, accept: Option<Incarnation>) -> IdentityResult {
        if let Some(incarnation) = accept {
            let time = (self.now, self.node.clock.wall_time(self.now));
            self.peering.replace_incarnation(
                time,
                node,
                incarnation,
                &mut PeersFile(&self.node.config.data_dir),
            )?;
            self.pump_peering();
        }
        let known = self.peering.incarnations().known(node);
        let refused =
            self.peering.incarnations().refused(self.now).filter(|refused| refused.0 == node);
        let identity = MemberIdentity {
            node,
            up: self.peering.nodes().get(&node).is_some_and(|peer| peer.up),
            refused: refused.map(|refused| refused.1).collect(),
            incarnation: known.map(|known| known.incarnation),
            generation: known.map_or(0, |known| known.generation),
        };
        Ok((identity, self.peering.map().all_groups().map(|info| info.id).collect()))
    }

    fn queries(&mut self) -> &mut Queries {
        self.queries.as_mut().expect("only the administration port asks")
    }
}

impl EncodableShardMap for StoredMap {
    fn encode(&self) -> Vec<u8> {
        self.encode()
    }

    fn to_json(&self) -> serde_json::Value {
        self.to_json()
    }
}
