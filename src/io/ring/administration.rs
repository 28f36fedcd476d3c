//! Handles queries from the administration port. Every query arrives on core 0.

use std::net::TcpStream;
use std::sync::Arc;

use sunstar_admin::{
    EncodableShardMap, HostNames, MemberIdentity, NodeIdentityResult, Query, StatusDetail,
};
use sunstar_base::collections::ColdSort;
use sunstar_base::{CoreId, Incarnation, NodeId};
use sunstar_metrics::{
    ClusterHealth, CoreMetrics, CoreReport, KeyPlacementReport, NodeReport, PeerReport,
    RejectedNode,
};
use sunstar_placement::ShardMap;
use sunstar_pool::Part;
use sunstar_reactor::{AdminAnswer, CoreUsage, Input, MasterRequest};

use super::admin_state::AdminState;
use super::authentication::UserEditOrigin;
use super::core::CoreLoop;
use super::mesh_message::MeshMessage;
use crate::config::RespConfig;
use crate::data_dir::{PeersFile, StoredMap};
use crate::security::PortKind;
use crate::system::syscall_count;

impl CoreLoop {
    pub(super) fn serve_admin_connection(&mut self, stream: TcpStream) {
        let own_info = self.peering.map().node(self.node.config.node);
        let addresses = own_info.into_iter().flat_map(|it| [&it.client_address, &it.peer_address]);
        let names = HostNames::new(addresses.map(String::as_str));
        let security = &self.auth.security;
        let (tls, accepts_plain) =
            (security.tls.clone(), security.accepts_plaintext(PortKind::Admin));
        self.admin_state().server.serve(stream, names, tls, accepts_plain);
    }

    pub(super) fn handle_query(&mut self, query: Query) {
        match query {
            Query::Authorize(login, responder) => self.authorize_admin_request(login, responder),
            Query::BackupInputs(responder) => responder.answer(self.export_source()),
            Query::EditUsers { author, edit, responder } => {
                self.edit_users(UserEditOrigin::Admin(responder), author, edit);
            }
            Query::GetReloadJob(responder) => {
                let reloader = self.node.config.reloader.clone();
                responder.answer(Box::new(move || reloader.reload()));
            }
            Query::IsPasswordIgnored(responder) => {
                responder.answer(self.auth.acl.borrow().ignores_initial_password());
            }
            Query::TlsHandshakeFailed => self.auth.handshakes.failure_count += 1,
            Query::Status { detail, responder } => {
                let request_id =
                    self.admin_state().pending_reports.register((responder, Vec::new()));
                self.mesh.broadcast(|| MeshMessage::StatusRequest { request_id, detail });
                let report = self.status_report(detail);
                self.collect_report(request_id, report);
            }
            Query::Membership { group, operation, author, responder } => {
                let request_id = self.admin_state().pending_operations.register(responder);
                if let Some(author) = author {
                    self.record_change_author(request_id, group, author);
                }
                let home = ShardMap::core_of_group(group, self.node.config.core_count());
                if home == self.id {
                    self.step(Input::AdminGroup { ticket: request_id, group, operation });
                } else {
                    self.mesh
                        .send(home, MeshMessage::AdminRequest { request_id, group, operation });
                }
            }
            Query::ShardMaster { operation, author, responder } => {
                let request_id = self.admin_state().pending_operations.register(responder);
                let request = MasterRequest::Govern { author: Some(author), operation };
                self.ask_shard_master(request_id, request);
            }
            Query::ReportToShardMaster(request, responder) => {
                let request_id = self.admin_state().pending_operations.register(responder);
                self.ask_shard_master(request_id, request);
            }
            Query::ShardMap(responder) => {
                let map = ShardMap::clone(self.peering.map());
                responder.answer(Box::new(StoredMap { cluster: self.node.config.cluster, map }));
            }
            Query::ClusterVersion(responder) => responder.answer(self.reactor.cluster_version()),
            Query::PublishMetricsSample { sampler_output, encoded_digest } => {
                let nodes = sampler_output.leader_zone_nodes();
                if nodes != self.admin_state().last_sample.leader_zone_nodes() {
                    self.mesh.broadcast(|| MeshMessage::LeaderZoneNodes(nodes.clone()));
                    self.step(Input::LeaderZone { nodes: &nodes });
                }
                self.admin_state().last_sample = sampler_output;
                self.peering.publish_digest(encoded_digest);
                self.publish_readiness();
            }
            Query::LatestSample(reply) => reply.answer(self.admin_state().last_sample.clone()),
            Query::ClusterHealth { refresh_stale, responder } => {
                if refresh_stale {
                    self.peering.request_digests(self.now);
                    self.handle_peering_output();
                }
                responder.answer(self.cluster_health());
            }
            Query::NodeIdentity { node, new_incarnation, responder } => {
                let is_other = self.peering.nodes().contains_key(&node);
                responder.answer(is_other.then(|| self.accept_and_identify(node, new_incarnation)));
            }
        }
    }

    /// Routes the response to an admin operation via core 0 to the HTTP request or user change that awaits it.
    pub(super) fn route_admin_response(&mut self, answer: AdminAnswer) {
        if self.id != CoreId(0) {
            return self.mesh.send(CoreId(0), MeshMessage::AdminAnswer(Box::new(answer)));
        }
        self.handle_admin_answer(&answer);
        let operations = self.admin_state.as_mut().map(|it| &mut it.pending_operations);
        if let Some(responder) = operations.and_then(|it| it.pending.remove(&answer.ticket)) {
            responder.answer(answer.answer);
        }
    }

    /// Drops the pending admin query `request_id`, which will never be answered.
    pub(super) fn abandon_query(&mut self, request_id: u64) {
        if self.id != CoreId(0) {
            self.mesh.send(CoreId(0), MeshMessage::AdminQueryDropped(request_id));
        } else if let Some(state) = &mut self.admin_state {
            state.pending_operations.pending.remove(&request_id);
        }
    }

    /// Collects one core's status report, and responds once all cores have reported.
    pub(super) fn collect_report(&mut self, request_id: u64, report: CoreReport) {
        let cores = self.mesh.core_count();
        let pending = &mut self.admin_state().pending_reports.pending;
        let Some((responder, mut reports)) = pending.remove(&request_id) else { return };
        reports.push(report);
        if reports.len() < cores {
            pending.insert(request_id, (responder, reports));
        } else {
            reports.cold_sort_by_key(|report| report.status.core);
            let report = self.node_report(reports);
            self.admin_state().unready_reason = report.unready_reasons().into_iter().next();
            self.publish_readiness();
            responder.answer(report);
        }
    }

    /// Corrects the last sample's digest, so that other nodes do not contradict what this one has told its probes since.
    fn publish_readiness(&mut self) {
        let AdminState { last_sample, unready_reason, .. } = self.admin_state();
        if let Some(digest) = last_sample.health_digest.with_readiness(unready_reason.as_deref()) {
            let encoded = digest.encode();
            Arc::make_mut(last_sample).health_digest = Arc::new(digest);
            self.peering.publish_digest(encoded);
        }
    }

    pub(super) fn status_report(&mut self, detail: StatusDetail) -> CoreReport {
        let slot_usage = match detail {
            StatusDetail::SlotUsage => self.reactor.take_keyspace_usage(),
            StatusDetail::None | StatusDetail::StateHashes => CoreUsage::default(),
        };
        let pool = self.backpressure.pool.clone();
        CoreReport {
            status: self.reactor.status(detail == StatusDetail::StateHashes),
            io_backend: self.ring.backend(),
            system_calls: syscall_count::syscall_total(),
            connections: self.sockets.len(),
            pool_bytes: pool.total_used(),
            pool_max: pool.size(),
            client_buffers_bytes: pool.used(Part::Short),
            client_buffers_max: pool.short_bytes_max(),
            link_buffers_bytes: pool.link_bytes(),
            stalls: self.tick_timer.stall_count(),
            stall_max_ms: self.tick_timer.longest_gap_ms(),
            meters: CoreMetrics { slot_usage, ..self.collect_metrics() },
        }
    }

    fn node_report(&mut self, cores: Vec<CoreReport>) -> NodeReport {
        let refused = |(node, incarnation)| RejectedNode {
            node,
            incarnation,
            remedy: format!("if its old data is lost: sunstar ctl member replace {node}"),
        };
        let map = self.cached_shard_map();
        let sample = self.admin_state().last_sample.clone();
        let config = &self.node.config;
        let master_status = sample.shard_master_status.as_deref();
        NodeReport {
            node: config.node,
            cluster: format!("{:016x}", config.cluster.0),
            incarnation: self.node.superblock.incarnation,
            version: env!("CARGO_PKG_VERSION"),
            smp: config.core_count(),
            uptime_s: self.node.clock.uptime_seconds(),
            epoch: map.epoch,
            removed: map.node(config.node).is_none(),
            stalls: cores.iter().map(|core| core.stalls).sum(),
            stall_max_ms: cores.iter().map(|core| core.stall_max_ms).max().unwrap_or(0),
            peers: self.peer_status_reports().collect(),
            refused: self.peering.incarnations().refused(self.now).map(refused).collect(),
            redirects_redis: config.resp.as_ref().is_some_and(RespConfig::redirects_clients),
            security: self.security_report(&cores),
            keys: KeyPlacementReport::new(&map, sample.load_forecast, master_status),
            outlook: sample.shard_master_status.clone(),
            awaits_gathering: self.reactor.awaits_initial_slot_layout(),
            map,
            cores,
        }
    }

    fn cluster_health(&mut self) -> ClusterHealth {
        let (map, sample) = (self.cached_shard_map(), self.admin_state().last_sample.clone());
        let peers =
            self.peer_status_reports().map(|peer| (peer, self.peering.digest_of(peer.node)));
        ClusterHealth {
            node: self.node.config.node,
            cluster_id: self.node.config.cluster,
            wall_time: self.node.clock.wall_time(self.now),
            map,
            own_health_digest: sample.health_digest.clone(),
            shard_master_status: sample.shard_master_status.clone(),
            peer_digests: peers.collect(),
            is_complete: !self.peering.awaits_digests(),
        }
    }

    fn peer_status_reports(&self) -> impl Iterator<Item = PeerReport> {
        self.peering.nodes().iter().map(|(&node, peer)| PeerReport {
            node,
            up: peer.up,
            watched: !peer.is_unmonitored,
            incarnation: peer.incarnation,
            clock: peer.clock_offset,
            round_trip: peer.round_trip,
            down_s: self.now.since(peer.down_since).0 / 1_000_000,
            losses: peer.down_count,
            knows: self.reactor.version_supported_by(node).map(|it| it.0),
            serves_redis: peer.resp_addresses.cluster.is_some(),
        })
    }

    fn cached_shard_map(&mut self) -> Arc<ShardMap> {
        let map = self.peering.map().clone();
        let cached = &mut self.admin_state().shard_map;
        if cached.epoch != map.epoch {
            *cached = Arc::new(ShardMap::clone(&map));
        }
        cached.clone()
    }

    /// Accepts the data directory ID `accept` for `node`, if given. Returns the node's accepted and rejected IDs.
    fn accept_and_identify(
        &mut self,
        node: NodeId,
        accept: Option<Incarnation>,
    ) -> NodeIdentityResult {
        if let Some(incarnation) = accept {
            let time = (self.now, self.node.clock.wall_time(self.now));
            let mut peers_file = PeersFile(&self.node.config.data_dir);
            self.peering.replace_incarnation(time, node, incarnation, &mut peers_file)?;
            self.handle_peering_output();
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

    fn admin_state(&mut self) -> &mut AdminState {
        self.admin_state.as_mut().expect("only the administration port asks")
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
