//! `CLIENT TRACKING … REDIRECT`: invalidations go to another connection, on any core of the node.

use sunstar_base::ConnectionId;
use sunstar_wire::resp::Protocol;

use super::tracker::KeyTracker;
use crate::connection::{StaleKeys, Tracking, TrackingOptions, write_invalidation};
use crate::context::{Context, CoreReply, MessageBody};

pub(crate) fn is_target_found(parts: &[CoreReply]) -> bool {
    parts.iter().any(|part| matches!(part, CoreReply::HasRedirectTarget(true)))
}

impl KeyTracker {
    /// Whether the client with the ID `target` is on this core. If so, records it as a `REDIRECT` target.
    pub(crate) fn register_redirect_target(&mut self, cx: &mut Context, target: u64) -> bool {
        let found = cx.connections.iter().find(|it| it.client.id == target && !it.is_disconnected);
        self.redirect_targets.extend(found.map(|state| (target, state.id)));
        found.is_some()
    }

    pub(crate) fn remove_redirect_target(&mut self, target: u64) {
        self.redirect_targets.remove(&target);
    }

    /// Turns tracking on once all cores have looked for the `REDIRECT` client. If none has it, nothing changes.
    pub(crate) fn finish_redirect_setup(
        &mut self,
        cx: &mut Context,
        connection: ConnectionId,
        requested: TrackingOptions,
        parts: &[CoreReply],
    ) {
        let Some(state) = cx.connections.get_mut(connection) else { return };
        if is_target_found(parts) && !state.is_disconnected {
            state.tracking = Some(Box::new(Tracking::new(requested)));
            self.add_client(state);
        } else if state.tracking.is_none() {
            self.end_tracking(cx, connection);
        }
    }

    /// Passes a client's invalidations to the core of its target.
    pub(crate) fn redirect_invalidations(
        &mut self,
        cx: &mut Context,
        source: ConnectionId,
        target: u64,
        stale_keys: Vec<StaleKeys>,
    ) {
        let core = cx.core_of_client(target);
        if core == cx.settings.core {
            self.deliver_redirected(cx, core, source, target, &stale_keys);
        } else {
            cx.send_to_core(core, MessageBody::Invalidations { source, target, stale_keys });
        }
    }

    /// Sends redirected invalidations to their target, which is a client of this core.
    pub(crate) fn deliver_redirected(
        &mut self,
        cx: &mut Context,
        core: u16,
        source: ConnectionId,
        target: u64,
        invalidations: &[StaleKeys],
    ) {
        use Protocol::Resp3;
        match self.redirect_targets.get(&target).and_then(|&id| cx.connections.get_mut(id)) {
            Some(state) if state.replies.protocol == Resp3 || state.is_resp2_subscriber() => {
                for stale in invalidations {
                    state.push(|writer| write_invalidation(stale, writer));
                }
                cx.outbox.connections_to_flush.push(state.id);
            }
            Some(_) => {}
            None if core == cx.settings.core => {
                mark_redirect_broken(cx, source, target);
            }
            None => cx.send_to_core(core, MessageBody::TrackingRedirectBroken { source, target }),
        }
    }
}

/// Marks the redirection of this core's connection `source` as broken, because its target is gone.
pub(crate) fn mark_redirect_broken(cx: &mut Context, source: ConnectionId, target: u64) {
    let Some(state) = cx.connections.get_mut(source) else { return };
    let Some(redirection) = state.tracking_redirect_mut().filter(|it| it.target == target) else {
        return;
    };
    redirection.is_broken = true;
    if state.replies.protocol == Protocol::Resp3 {
        state.push(|writer| {
            writer.push(2);
            writer.text("tracking-redir-broken");
            writer.integer(target.cast_signed());
        });
        cx.outbox.connections_to_flush.push(source);
    }
}
