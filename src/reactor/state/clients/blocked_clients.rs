//! The connections of blocked clients, which wait for an element or a lock.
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

use crate::messages::requests::ClientOrigin;

/// The session ID of the internal requests with which a leader suspends blocking commands. No client is given it.
pub(crate) const SUSPEND_REQUEST_SESSION_ID: SessionId = SessionId(u64::MAX);

/// How long the route to a blocked client is kept without renewal. By then its wait has ended or moved elsewhere.
const ROUTE_TTL: Micros = Micros::from_secs(5);

#[derive(Default)]
pub(crate) struct BlockedClients {
    routes_by_group: VecMap<GroupId, ClientRoutes>,
    /// The other cores to which each open connection has sent writes, and which may hold its blocked commands.
    cores_by_connection: BTreeMap<ConnectionId, BTreeSet<CoreId>>,
}

#[derive(Default)]
struct ClientRoutes {
    by_wakeup_token: BTreeMap<u64, BlockedClientRoute>,
    /// When the expired records of blocked clients' connections were last removed.
    swept_at: WallTime,
}

pub(crate) struct BlockedClientRoute {
    origin: ClientOrigin,
    pub slot: Slot,
    pub waiter_id: Vec<u8>,
    renewed_at: WallTime,
}

impl BlockedClients {
    /// Remembers which connection to notify when the blocked command `token` is woken. `now` is log time. Returns false
    /// if `operation` is not a blocking command: a script may return a reply that only looks like "blocked".
    pub(super) fn add(
        &mut self,
        group: GroupId,
        token: u64,
        origin: ClientOrigin,
        operation: kv::Operation<'_>,
        now: WallTime,
    ) -> bool {
        let kv::Operation::Call { slot, args } = operation else { return false };
        let Some(id) = waiter_id_of(args) else { return false };
        let ClientRoutes { by_wakeup_token, swept_at } =
            self.routes_by_group.entry(group).or_default();
        by_wakeup_token.insert(
            token,
            BlockedClientRoute { origin, slot, waiter_id: id.to_vec(), renewed_at: now },
        );
        if now.0.abs_diff(swept_at.0) > ROUTE_TTL.0 {
            by_wakeup_token.retain(|_, route| now.0.abs_diff(route.renewed_at.0) <= ROUTE_TTL.0);
            *swept_at = now;
        }
        true
    }

    /// Removes and returns the connection of a blocked command that has been served.
    pub(super) fn take_client_origin(
        &mut self,
        group: GroupId,
        token: u64,
    ) -> Option<ClientOrigin> {
        Some(self.routes_by_group.get_mut(&group)?.by_wakeup_token.remove(&token)?.origin)
    }

    /// Returns the tokens of the clients that are blocked on slots which `machine` no longer serves.
    pub(super) fn stranded_tokens(
        &self,
        group: GroupId,
        machine: &Machine,
    ) -> impl Iterator<Item = u64> {
        let routes =
            self.routes_by_group.get(&group).into_iter().flat_map(|it| &it.by_wakeup_token);
        routes.filter(|(_, it)| !machine.served_slots().contains(it.slot)).map(|(&token, _)| token)
    }

    pub(crate) fn record_forwarded(&mut self, connection: ConnectionId, to: CoreId) {
        self.cores_by_connection.entry(connection).or_default().insert(to);
    }

    /// Removes and returns the cores that got writes from `connection`, and so must be notified when it closes.
    pub(crate) fn take_forwarded_cores(&mut self, connection: ConnectionId) -> BTreeSet<CoreId> {
        self.cores_by_connection.remove(&connection).unwrap_or_default()
    }

    pub(crate) fn take_connection_routes(
        &mut self,
        origin: ClientOrigin,
    ) -> Vec<(GroupId, BlockedClientRoute)> {
        let all = self.routes_by_group.iter_mut().flat_map(|(&group, routes)| {
            let own = routes.by_wakeup_token.extract_if(.., move |_, route| route.origin == origin);
            own.map(move |(_, route)| (group, route))
        });
        all.collect()
    }
}

/// Stops serving the blocked clients listed in `batch`, which a leader has logged under [`SUSPEND_REQUEST_SESSION_ID`].
#[cold]
pub(super) fn suspend_blocked(machine: &mut Machine, batch: &WriteBatch<'_>) {
    for operation in batch.operations() {
        if let Some((slot, id)) = operation.slot().zip(waiter_id_of(operation.value)) {
            machine.suspend_waiter(slot, id);
        }
    }
}

fn waiter_id_of(call: &[u8]) -> Option<&[u8]> {
    waiter_id(&arguments_of(call)?)
}
