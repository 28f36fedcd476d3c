//! Sends requests to the node's other cores, and handles theirs.

use sunstar_acl::{DenialReason, EditAnswer};
use sunstar_base::Time;

use crate::commands::handle_client_request;
use crate::connection::Connection;
use crate::context::{CoreQuery, CoreReply, Message, MessageBody, Output};
use crate::gateway::Gateway;
use crate::node::NodeStats;
use crate::node_wide::Broadcast;
use crate::stats::{BlockingCounts, StatsReport};
use crate::tracking::mark_redirect_broken;

impl Gateway {
    /// Handles the answer to [`Output::EditUsers`](crate::Output::EditUsers).
    pub fn on_users_edited(&mut self, ticket: u64, answer: EditAnswer, now: Time) {
        self.cx.advance_time(now);
        self.handle_response(ticket, CoreReply::UsersEdited(answer));
    }

    /// Handles the result of an [`Output::ExportRdb`](crate::Output::ExportRdb). An error says why no byte was sent.
    pub fn on_rdb_exported(&mut self, ticket: u64, result: Result<(), String>, now: Time) {
        self.cx.advance_time(now);
        self.handle_response(ticket, CoreReply::RdbExported(result));
    }

    /// Answers another core's query, or sends one of this core's to all cores. This runs between commands, because a
    /// connection is missing from the connection table while its command runs. `stats` returns this core's statistics.
    #[cold]
    pub(super) fn process_core_request(&mut self, stats: &dyn Fn() -> NodeStats) {
        if let Some((from, request_id, query)) = self.broadcasts.incoming_requests.pop_front() {
            let response = self.run_core_query(&query, stats);
            self.cx.send_to_core(from, MessageBody::Response { request_id, response });
        } else if let Some((request_id, query)) = self.broadcasts.send_next(&mut self.cx) {
            let own = self.run_core_query(&query, stats);
            self.handle_response(request_id, own);
        }
    }

    /// Handles a message from the gateway of the core `from`.
    pub fn on_message(&mut self, from: u16, Message(content): Message, now: Time) {
        use MessageBody::{HasMonitorClients, InvalidationBarrier, Response};
        self.cx.advance_time(now);
        match content {
            MessageBody::Request { request_id, request } => {
                self.broadcasts.incoming_requests.push_back((from, request_id, request));
            }
            Response { request_id, response } => self.handle_response(request_id, response),
            HasMonitorClients(listens) => self.monitors.set_core_monitoring(from, listens),
            MessageBody::MonitorLines(lines) => self.monitors.deliver_lines(&mut self.cx, &lines),
            MessageBody::HasTrackingClients(tracks) => {
                self.tracker.set_core_tracking(&mut self.cx, from, tracks);
            }
            MessageBody::SubscriptionChanges(changes) => self.pubsub.audience.apply(changes),
            MessageBody::ChangedKeys(changes) => self.tracker.receive_changes(changes),
            InvalidationBarrier(id) => {
                self.cx.send_to_core(from, MessageBody::InvalidationBarrierAck(id));
            }
            MessageBody::InvalidationBarrierAck(id) => {
                self.invalidation_barriers.mark_caught_up(id);
            }
            MessageBody::Invalidations { source, target, stale_keys } => {
                self.tracker.deliver_redirected(&mut self.cx, from, source, target, &stale_keys);
            }
            MessageBody::TrackingRedirectBroken { source: tracking_connection, target } => {
                mark_redirect_broken(&mut self.cx, tracking_connection, target);
            }
        }
    }

    /// Records one core's response to a broadcast, and answers the command once all cores have responded.
    fn handle_response(&mut self, ticket: u64, part: CoreReply) {
        let Some(broadcast) = self.broadcasts.add_reply(ticket, part, self.cx.settings.core_count)
        else {
            return;
        };
        let Broadcast { reply, request, follow_up, mut replies, merged, reply_fn } = broadcast;
        if let (Some(follow_up), [CoreReply::UsersEdited(Ok(_))]) = (follow_up, &replies[..]) {
            return self.broadcasts.enqueue(reply, follow_up, reply_fn);
        }
        if let CoreQuery::EnableTracking(_, Some(options)) = request {
            self.tracker.finish_redirect_setup(&mut self.cx, reply.connection, options, &replies);
        }
        replies.extend(merged.map(CoreReply::ClusterWide));
        self.cx.complete_deferred(&reply, |cx, writer| reply_fn(cx, replies, writer));
    }

    fn run_core_query(&mut self, query: &CoreQuery, stats: &dyn Fn() -> NodeStats) -> CoreReply {
        use CoreQuery::{ResetLatencies, SlowCommands, Stats};
        let cx = &mut self.cx;
        match query {
            CoreQuery::ListClients(_) | CoreQuery::Kill(_) | CoreQuery::Unblock(..) => {
                return CoreReply::MatchedClients(handle_client_request(self, query));
            }
            Stats => return CoreReply::StatsReport(Box::new(self.stats_report(&stats()))),
            SlowCommands => return CoreReply::SlowCommands(cx.stats.slow_log.commands.clone()),
            CoreQuery::Latencies => return CoreReply::Latencies(cx.stats.latencies.clone()),
            ResetLatencies(names) => return CoreReply::Latencies(cx.stats.latencies.reset(names)),
            CoreQuery::AclLog => return CoreReply::AclLog(self.acl.acl_log_entries(cx)),
            CoreQuery::EnableTracking(core, options) => {
                self.tracker.set_core_tracking(cx, *core, true);
                let target = options.as_ref().and_then(|options| options.redirect_to);
                let is_found =
                    target.is_some_and(|id| self.tracker.register_redirect_target(cx, id));
                return CoreReply::HasRedirectTarget(is_found);
            }
            CoreQuery::PauseClients(pause) => cx.set_pause(*pause),
            CoreQuery::SetConfig(changes) => {
                for &change in changes {
                    cx.change_parameter(change);
                }
                self.acl.limit_acl_log(cx);
            }
            CoreQuery::ResetStatistics => cx.stats.statistics.reset(&stats()),
            CoreQuery::ResetSlowLog => cx.stats.slow_log.commands.clear(),
            CoreQuery::ResetAclLog => self.acl.acl.borrow_mut().denial_log.clear(),
            CoreQuery::FlushScripts => self.scripts.cache.clear(),
            CoreQuery::PurgeMemory => cx.outbox.emit(Output::PurgeMemory),
            CoreQuery::EditUsers(_) | CoreQuery::ExportRdb(_) => unreachable!("no core is asked"),
        }
        CoreReply::Done
    }

    fn stats_report(&self, stats: &NodeStats) -> StatsReport {
        let clients = || self.cx.connections.iter();
        let watched =
            || clients().map(|client| client.multi.watched.len()).filter(|&keys| keys > 0);
        let mut statistics = self.cx.stats.statistics.clone();
        statistics.expired_keys = stats.expired_keys.saturating_sub(statistics.expired_keys);
        statistics.evicted_keys = stats.evicted_keys.saturating_sub(statistics.evicted_keys);
        let mut blocking_counts = BlockingCounts::default();
        for client in clients().filter(|client| !client.is_disconnected) {
            let watchers = client.blocking.cross_group.iter().flat_map(|it| &it.key_watchers);
            let calls = watchers.filter(|it| !it.key_positions.is_empty()).map(|it| &it.command);
            for call in calls.chain(client.blocking.single_group.iter().map(|it| &it.wait.command))
            {
                blocking_counts.add_blocking_command_keys(client.client_modes.database, call);
            }
        }
        StatsReport {
            blocking_counts,
            statistics,
            node_stats: *stats,
            peak_state_bytes: self.cx.stats.peak_state_bytes,
            clients: clients().filter(|client| !client.is_disconnected).count(),
            blocked_clients: clients().filter(|client| client.is_blocked()).count(),
            client_bytes: clients().map(Connection::memory_usage).sum(),
            pool: [
                self.cx.pool.total_used(),
                self.cx.pool.size(),
                self.cx.admission.waiter_count(),
            ],
            largest_client_buffers: (
                clients().map(|client| client.input.unexecuted_bytes()).max().unwrap_or(0),
                clients().map(|client| client.replies.unread_bytes()).max().unwrap_or(0),
            ),
            watch_counts: (watched().count(), watched().sum()),
            tracking: self.tracker.counts(&self.cx),
            pubsub: self.pubsub.counts(),
            script_and_function_counts: [0; 3],
            acl_denials: [DenialReason::Command, DenialReason::Key, DenialReason::Channel]
                .map(|reason| self.acl.acl().denial_log.denial_count(reason)),
        }
    }
}
