//! Sends one encoded invalidation to all `BCAST` clients that have the same prefixes.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{Change, ConnectionId};
use sunstar_wire::resp::{Protocol, Writer};

use crate::connection::{matching_prefix, write_invalidation};
use crate::context::Context;
use crate::protocol::SharedBytes;

/// Invalidates the changed keys for those of `clients` that can share the message. Returns the others.
pub(super) fn invalidate_together(
    cx: &mut Context,
    clients: &BTreeSet<ConnectionId>,
    changes: &[Change],
) -> Vec<ConnectionId> {
    let (mut by_prefixes, mut others) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    for &client in clients {
        match cx.connections.get(client).and_then(|it| it.prefixes_if_alike(changes)) {
            Some(prefixes) => by_prefixes.entry(prefixes).or_default().push(client),
            None => others.push(client),
        }
    }
    let mut messages = Vec::new();
    for (prefixes, clients) in by_prefixes {
        if clients.len() == 1 {
            others.extend(clients);
            continue;
        }
        let keys = changes.iter().filter_map(|change| match change {
            Change::Key { key, .. } => matching_prefix(prefixes, key).map(|_| key.clone()),
            _ => None,
        });
        let stale: BTreeSet<_> = keys.collect();
        if !stale.is_empty() {
            let mut bytes = Vec::new();
            write_invalidation(&Some(stale), &mut Writer::new(&mut bytes, Protocol::Resp3));
            messages.push((SharedBytes::charged_as_pushed(bytes, &cx.pool), clients));
        }
    }
    for (message, clients) in messages {
        for client in clients {
            let state = cx.connections.get_mut(client).expect("it was found above");
            state.send_shared([message.clone()]);
            cx.outbox.connections_to_flush.push(client);
        }
    }
    others
}
