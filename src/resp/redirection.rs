//! `CLIENT TRACKING … REDIRECT`: invalidations go to another connection, on any core of the node.

use std::collections::BTreeSet;

use sunstar_base::ConnectionId;
use sunstar_wire::resp::{Protocol, Writer};

use super::connection::Connection;
use super::gateway::Gateway;
use super::inquiry::{Content, Part};
use super::tracking::{Tracking, Wish};

pub(super) const NO_TARGET: &str = "ERR The client ID you want redirect to does not exist";

/// Keys to forget; `None` for all.
pub(super) type Stale = Option<BTreeSet<Vec<u8>>>;

/// Where a client's invalidations go.
#[derive(Debug)]
pub(super) struct Redirection {
    /// A client ID.
    pub(super) target: u64,
    /// The target was found to be gone.
    pub(super) is_broken: bool,
    /// Not passed on yet.
    pub(super) owed: Vec<Stale>,
}

/// Whether one of the cores has the target.
pub(super) fn is_found(parts: &[Part]) -> bool {
    parts.iter().any(|part| matches!(part, Part::Count(1..)))
}

/// In RESP2, an invalidation is a Pub/Sub message.
pub(super) fn write_invalidation(stale: &Stale, writer: &mut Writer<'_>) {
    if writer.protocol() == Protocol::Resp2 {
        writer.array(3);
        writer.text("message");
        writer.text("__redis__:invalidate");
    } else {
        writer.push(2);
        writer.text("invalidate");
    }
    let Some(keys) = stale else { return writer.null() };
    writer.array(keys.len());
    for key in keys {
        writer.bulk(key);
    }
}

impl Gateway {
    /// Whether this core has the client, which is then remembered as a target.
    pub(super) fn find_target(&mut self, target: u64) -> bool {
        let found = self.connections.iter().find(|it| it.client == target && !it.is_gone);
        self.targets.extend(found.map(|state| (target, state.id)));
        found.is_some()
    }

    /// All cores have looked for the target. Without one, the client stays as it was.
    pub(super) fn conclude_redirection(
        &mut self,
        state: &mut Connection,
        wish: Wish,
        parts: &[Part],
    ) {
        if is_found(parts) && !state.is_gone {
            state.tracking = Some(Box::new(Tracking::new(wish)));
            self.enrol(state);
        } else if state.tracking.is_none() {
            self.end_tracking(state.id);
        }
    }

    /// Passes a client's invalidations to the core of its target.
    pub(super) fn redirect(&mut self, source: ConnectionId, target: u64, owed: Vec<Stale>) {
        let core = u16::try_from((target - 1) % u64::from(self.settings.smp)).expect("below smp");
        if core == self.settings.core {
            self.redirected((core, source), target, &owed);
        } else {
            self.tell(core, Content::Redirected { source, target, owed });
        }
    }

    /// On the core of the target.
    pub(super) fn redirected(
        &mut self,
        (core, source): (u16, ConnectionId),
        target: u64,
        owed: &[Stale],
    ) {
        match self.targets.get(&target).and_then(|&id| self.connections.get_mut(id)) {
            Some(state) if state.protocol == Protocol::Resp3 || state.only_listens() => {
                for stale in owed {
                    state.push(|writer| write_invalidation(stale, writer));
                }
                self.touched.push(state.id);
            }
            Some(_) => {}
            None if core == self.settings.core => self.target_gone(source, target),
            None => self.tell(core, Content::TargetGone { source, target }),
        }
    }

    /// On the core of the client that redirects.
    pub(super) fn target_gone(&mut self, source: ConnectionId, target: u64) {
        let Some(state) = self.connections.get_mut(source) else { return };
        let Some(redirection) = state.redirection_mut().filter(|it| it.target == target) else {
            return;
        };
        redirection.is_broken = true;
        if state.protocol == Protocol::Resp3 {
            state.push(|writer| {
                writer.push(2);
                writer.text("tracking-redir-broken");
                writer.integer(target.cast_signed());
            });
            self.touched.push(source);
        }
    }
}

impl Connection {
    pub(super) fn redirection_mut(&mut self) -> Option<&mut Redirection> {
        self.tracking.as_mut()?.redirection.as_mut()
    }
}
