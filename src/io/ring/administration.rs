//! How cores answer the administration port. Every question arrives on core 0.

use std::net::TcpStream;
use std::sync::Arc;

use sunstar_admin::{Detail, Identified, MapCopy, MemberIdentity, Names, Query};
use sunstar_base::collections::ColdSort;
use sunstar_base::{CoreId, Incarnation, NodeId};
use sunstar_metrics::{
    CoreMeters, CoreReport, KeysReport, NodeReport, PeerReport, RefusedReport, Survey,
};
use sunstar_placement::ShardMap;
use sunstar_reactor::{AdminAnswer, CoreUsage, Input, MasterRequest};

use super::authentication::EditAsker;
use super::core::Core;
use super::letter::Letter;
use super::questions::Questions;
use crate::config::RespConfig;
use crate::data_dir::{KeptMap, PeersFile};
use crate::security::Port;
use crate::system::calls;

impl Core {
    pub(super) fn admit_administrator(&mut self, stream: TcpStream) {
        let own = self.peering.map().node(self.node.config.node);
        let own = own.into_iter().flat_map(|node| [&node.client_address, &node.peer_address]);
        let names = Names::new(own.map(String::as_str));
        let security = &self.auth.security;
        let (tls, accepts_plain) = (security.tls.clone(), security.accepts_plain(Port::Admin));
        self.questions().server.serve(stream, names, tls, accepts_plain);
    }

    pub(super) fn take_query(&mut self, query: Query) {
        match query {
            Query::Admit(admission, asker) => self.admit_request(admission, asker),
            Query::Source(asker) => asker.answer(self.source()),
            Query::EditUsers { author, edit, asker } => {
                self.edit_users(EditAsker::Admin(asker), (author, edit));
            }
            Query::Reloader(asker) => {
                let reloader = self.node.config.reloader.clone();
                asker.answer(Box::new(move || reloader.reload()));
            }
            Query::IgnoresPassword(asker) => {
                asker.answer(self.auth.guard.borrow().ignores_first_password());
            }
            Query::HandshakeFailed => self.auth.handshakes.failed += 1,
            Query::Status { detail, asker } => {
                let ticket = self.questions().reports.issue((asker, Vec::new()));
                self.mesh.broadcast(|| Letter::StatusRequest { ticket, detail });
                let report = self.report(detail);
                self.take_report(ticket, report);
            }
            Query::Group { group, operation, author, asker } => {
                let ticket = self.questions().operations.issue(asker);
                if let Some(author) = author {
                    self.attribute(ticket, group, author);
                }
                match ShardMap::home_core(group, self.node.config.cores()) {
                    home if home == self.id => {
                        self.step(Input::Administer { ticket, group, operation });
                    }
                    home => self.mesh.send(home, Letter::Administer { ticket, group, operation }),
                }
            }
            Query::Master { operation, author, asker } => {
                let ticket = self.questions().operations.issue(asker);
                self.ask_master(ticket, MasterRequest::Govern { author: Some(author), operation });
            }
            Query::Report(request, asker) => {
                let ticket = self.questions().operations.issue(asker);
                self.ask_master(ticket, request);
            }
            Query::Map(asker) => {
                let map = ShardMap::clone(self.peering.map());
                asker.answer(Box::new(KeptMap { cluster: self.node.config.cluster, map }));
            }
            Query::Version(asker) => asker.answer(self.reactor.cluster_version()),
            Query::Publish { observation, encoded } => {
                let nodes = observation.leader_zone();
                if nodes != self.questions().observation.leader_zone() {
                    self.mesh.broadcast(|| Letter::LeaderZone(nodes.clone()));
                    self.step(Input::LeaderZone { nodes: &nodes });
                }
                self.questions().observation = observation;
                self.peering.publish_digest(encoded);
            }
            Query::Observation(asker) => asker.answer(self.questions().observation.clone()),
            Query::Survey { refreshes, asker } => {
                if refreshes {
                    self.peering.request_digests(self.now);
                    self.pump_peering();
                }
                asker.answer(self.survey());
            }
            Query::Member { node, accept, asker } => {
                let is_other = self.peering.nodes().contains_key(&node);
                asker.answer(is_other.then(|| self.identify(node, accept)));
            }
        }
    }

    /// Passes a reactor's answer on to the administrator or the editor of users, through core 0.
    pub(super) fn answer_administrator(&mut self, answer: AdminAnswer) {
        if self.id != CoreId(0) {
            return self.mesh.send(CoreId(0), Letter::AdminAnswer(Box::new(answer)));
        }
        self.note_answer(&answer);
        if let Some(asker) =
            self.questions.as_mut().and_then(|it| it.operations.pending.remove(&answer.ticket))
        {
            asker.answer(answer.answer);
        }
    }

    /// Ends the wait for an answer that will not come.
    pub(super) fn give_up_question(&mut self, ticket: u64) {
        if self.id != CoreId(0) {
            self.mesh.send(CoreId(0), Letter::AdminUnanswered(ticket));
        } else if let Some(questions) = &mut self.questions {
            questions.operations.pending.remove(&ticket);
        }
    }

    /// Takes a core's report, and answers once all are there.
    pub(super) fn take_report(&mut self, ticket: u64, report: CoreReport) {
        let cores = self.mesh.cores();
        let pending = &mut self.questions().reports.pending;
        let Some((asker, mut reports)) = pending.remove(&ticket) else { return };
        reports.push(report);
        if reports.len() < cores {
            pending.insert(ticket, (asker, reports));
        } else {
            reports.cold_sort_by_key(|report| report.status.core);
            asker.answer(self.node_report(reports));
        }
    }

    /// This core's report for the status and the metrics.
    pub(super) fn report(&mut self, detail: Detail) -> CoreReport {
        let usage =
            if detail == Detail::Usage { self.reactor.take_usage() } else { CoreUsage::default() };
        CoreReport {
            status: self.reactor.status(detail == Detail::Hashes),
            io_backend: self.ring.backend(),
            system_calls: calls::so_far(),
            connections: self.sockets.len(),
            client_buffers_bytes: self.sockets.buffers.clients(),
            client_buffers_max: self.buffers_max,
            link_buffers_bytes: self.sockets.buffers.peers(),
            stalls: self.ticks.stalls(),
            stall_max_ms: self.ticks.longest_millis(),
            meters: CoreMeters { usage, ..self.read_meters() },
        }
    }

    fn node_report(&mut self, cores: Vec<CoreReport>) -> NodeReport {
        let refused = |(node, incarnation)| RefusedReport {
            node,
            incarnation,
            remedy: format!("if its old data is lost: sunstar ctl member replace {node}"),
        };
        let map = self.shared_map();
        let outlook = self.questions().observation.outlook.clone();
        let keys = KeysReport::new(&map, self.questions().observation.forecast, outlook.as_deref());
        let config = &self.node.config;
        NodeReport {
            node: config.node,
            cluster: format!("{:016x}", config.cluster.0),
            incarnation: self.node.superblock.incarnation,
            version: env!("CARGO_PKG_VERSION"),
            smp: config.cores(),
            version_at_hand: self.reactor.version_at_hand(self.node.clock.now()),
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
            awaits_gathering: self.reactor.awaits_gathering(),
            map,
            cores,
        }
    }

    fn survey(&mut self) -> Survey {
        let (map, own) = (self.shared_map(), self.questions().observation.digest.clone());
        let outlook = self.questions().observation.outlook.clone();
        let peers = self.peer_reports().map(|peer| (peer, self.peering.digest_of(peer.node)));
        Survey {
            node: self.node.config.node,
            cluster: self.node.config.cluster,
            wall: self.node.clock.wall(self.now),
            map,
            own,
            outlook,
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
            losses: peer.losses,
            knows: self.reactor.version_known_by(node).map(|it| it.0),
            serves_redis: peer.resp_address.is_some(),
        })
    }

    fn shared_map(&mut self) -> Arc<ShardMap> {
        let map = self.peering.map().clone();
        self.questions().share(&map)
    }

    /// Returns a node's identity, after accepting the incarnation `accept` of it if one is given.
    fn identify(&mut self, node: NodeId, accept: Option<Incarnation>) -> Identified {
        if let Some(incarnation) = accept {
            let time = (self.now, self.node.clock.wall(self.now));
            self.peering.replace(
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

    fn questions(&mut self) -> &mut Questions {
        self.questions.as_mut().expect("only the administration port asks")
    }
}

impl MapCopy for KeptMap {
    fn encode(&self) -> Vec<u8> {
        self.encode()
    }

    fn to_json(&self) -> serde_json::Value {
        self.to_json()
    }
}
