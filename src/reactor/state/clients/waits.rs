//! The connections of clients that wait for an element or a lock.
//!
//! Waiters are part of a group's state. Only the route to each one's client is kept here, by the
//! replica that answered its last call. If the route is lost, the client learns its result with its
//! next renewal.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::arguments_of;
use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, CoreId, GroupId, Micros, SessionId, Slot, WallTime};
use sunstar_kv::{self as kv, Machine};
use sunstar_txn::envelope::waiter_id;
use sunstar_wire::client::WriteBatch;

use crate::messages::requests::Origin;

/// Marks the frames by which a leader suspends waiters. No client is ever given this session.
pub(crate) const SUSPENDING: SessionId = SessionId(u64::MAX);

/// How long a route is kept without renewal. After that its wait has ended or gone elsewhere.
const KEPT_FOR: Micros = Micros::from_secs(5);

#[derive(Default)]
pub(crate) struct Waits {
    routes: VecMap<GroupId, Routes>,
    /// The other cores to which each open socket has sent writes. Any of them may have its waiters.
    relayed: BTreeMap<ConnectionId, BTreeSet<CoreId>>,
}

#[derive(Default)]
struct Routes {
    by_token: BTreeMap<u64, Route>,
    /// When old routes were last removed.
    swept: WallTime,
}

pub(crate) struct Route {
    origin: Origin,
    pub slot: Slot,
    pub id: Vec<u8>,
    renewed: WallTime,
}

impl Waits {
    /// Records the connection of the call that left the waiter `token` waiting, at log time `now`.
    /// Returns false if the call is no wait: a script can reply anything.
    pub(super) fn add(
        &mut self,
        group: GroupId,
        token: u64,
        origin: Origin,
        operation: kv::Operation<'_>,
        now: WallTime,
    ) -> bool {
        let kv::Operation::Call { slot, call } = operation else { return false };
        let Some(id) = id_in(call) else { return false };
        let Routes { by_token, swept } = self.routes.entry(group).or_default();
        by_token.insert(token, Route { origin, slot, id: id.to_vec(), renewed: now });
        if now.0.abs_diff(swept.0) > KEPT_FOR.0 {
            by_token.retain(|_, route| now.0.abs_diff(route.renewed.0) <= KEPT_FOR.0);
            *swept = now;
        }
        true
    }

    /// Where to send the reply of a waiter that was served.
    pub(super) fn take(&mut self, group: GroupId, token: u64) -> Option<Origin> {
        self.routes.get_mut(&group)?.by_token.remove(&token).map(|route| route.origin)
    }

    pub(crate) fn note_relayed(&mut self, connection: ConnectionId, to: CoreId) {
        self.relayed.entry(connection).or_default().insert(to);
    }

    /// The cores that must learn that `connection` is closed.
    pub(crate) fn take_relayed(&mut self, connection: ConnectionId) -> BTreeSet<CoreId> {
        self.relayed.remove(&connection).unwrap_or_default()
    }

    pub(crate) fn take_all_of(&mut self, origin: Origin) -> Vec<(GroupId, Route)> {
        let all = self.routes.iter_mut().flat_map(|(&group, routes)| {
            let own = routes.by_token.extract_if(.., move |_, route| route.origin == origin);
            own.map(move |(_, route)| (group, route))
        });
        all.collect()
    }
}

/// Applies a frame of the session [`SUSPENDING`].
#[cold]
pub(super) fn suspend(machine: &mut Machine, batch: &WriteBatch<'_>) {
    for operation in batch.operations() {
        if let Some((slot, id)) = operation.slot().zip(id_in(operation.value)) {
            machine.suspend_waiter(slot, id);
        }
    }
}

fn id_in(call: &[u8]) -> Option<&[u8]> {
    waiter_id(&arguments_of(call)?)
}
