//! Adds and removes subscriptions to channels, patterns and shard channels.

use sunstar_base::Slot;
use sunstar_commands::{Command, Id};
use sunstar_wire::pubsub::{Kind, Recipients};
use sunstar_wire::resp::Writer;

use super::state::PubSub;
use crate::connection::{Connection, Subscriber};
use crate::context::Context;
use crate::protocol::{KeyError, Verdict};

/// The subscribe commands' names, by kind of subscription. Each is also the first word of its confirmation.
pub(super) const SUBSCRIBE_NAMES: [&str; 3] = ["subscribe", "psubscribe", "ssubscribe"];

pub(crate) const UNSUBSCRIBE_NAMES: [&str; 3] = ["unsubscribe", "punsubscribe", "sunsubscribe"];

impl PubSub {
    pub(super) fn add_subscription(
        &mut self,
        state: &mut Connection,
        kind: Kind,
        name: &[u8],
        cx: &Context,
    ) {
        let other_core_count = usize::from(cx.settings.core_count) - 1;
        let new_subscriber = || {
            Box::new(Subscriber {
                subscribed_at: cx.now,
                other_core_count,
                ..Subscriber::default()
            })
        };
        let own = state.subscriber.get_or_insert_with(new_subscriber);
        if own.subscriptions[kind as usize].insert(name.to_vec()) {
            own.memory_bytes += own.bytes_of(kind, name);
        }
        if state.auth.login.is_some()
            && self.subscribers[kind as usize].entry(name.to_vec()).or_default().insert(state.id)
        {
            self.audience.record(kind, name, 1);
        }
    }

    pub(crate) fn remove_subscription(&mut self, state: &mut Connection, kind: Kind, name: &[u8]) {
        let Some(own) = &mut state.subscriber else { return };
        if !own.subscriptions[kind as usize].remove(name) {
            return;
        }
        own.memory_bytes -= own.bytes_of(kind, name);
        state.subscriber.take_if(|own| own.memory_bytes == 0);
        let all = &mut self.subscribers[kind as usize];
        let Some(others) = all.get_mut(name) else { return };
        if others.remove(&state.id) {
            self.audience.record(kind, name, -1);
        }
        if others.is_empty() {
            all.remove(name);
        }
    }

    /// Removes all of a connection's subscriptions, without sending confirmations.
    pub(crate) fn unsubscribe_all(&mut self, state: &mut Connection) {
        for kind in Kind::ALL {
            for name in state.subscribed_names(kind) {
                self.remove_subscription(state, kind, &name);
            }
        }
    }

    /// Unsubscribes cluster clients from the shard channels that have left this node. They then subscribe at the new one.
    pub(crate) fn release_shard_channels(&mut self, cx: &mut Context) {
        let all = self.subscribers[Kind::Shard as usize].iter();
        let gone = all.filter(|(name, _)| !has_local_replica(cx, Slot::of_key(name)));
        let gone: Vec<_> =
            gone.flat_map(|(name, ids)| ids.iter().map(|&id| (name.clone(), id))).collect();
        for (name, connection) in gone {
            let state = cx.connections.get_mut(connection).filter(|it| !it.mode().proxies());
            let Some(state) = state else { continue };
            self.remove_subscription(state, Kind::Shard, &name);
            state.push(state.confirmation_writer(UNSUBSCRIBE_NAMES, Kind::Shard, Some(&name)));
            cx.outbox.connections_to_flush.push(connection);
        }
        self.audience.share_changes(cx);
    }
}

/// The nodes that serve these shard channels. Rejects the command unless this node is one of them.
pub(crate) fn route_shard_channels<'a>(
    cx: &mut Context,
    state: &mut Connection,
    channels: impl Iterator<Item = &'a [u8]>,
) -> Result<Recipients, Verdict> {
    if state.mode().proxies() {
        return Ok(Recipients::Cluster);
    }
    let mut slots = channels.map(Slot::of_key);
    let slot = slots.next().expect("the arity demands a channel");
    let error = if slots.any(|other| other != slot) {
        KeyError::CrossSlot.text()
    } else if has_local_replica(cx, slot) {
        // Non-cluster clients may subscribe on any node, so if they are served, the slot's group is not enough.
        let group = Recipients::GroupMembers(cx.topology.group_of(slot));
        return Ok(if cx.listeners.has_plain_listener() { Recipients::Cluster } else { group });
    } else if let Some((host, port)) =
        cx.topology.redirect_address(slot, state.client.listener.index)
    {
        format!("MOVED {slot} {host}:{port}").into()
    } else {
        "CLUSTERDOWN Hash slot not served".into()
    };
    Err(cx.reject(state, state.command().container(), &error))
}

fn has_local_replica(cx: &Context, slot: Slot) -> bool {
    cx.topology.members(cx.topology.group_of(slot)).contains(&cx.topology.node)
}

impl Connection {
    /// The error for a command that a RESP2 subscriber may not send; `None` if it may.
    #[cold]
    pub(crate) fn subscribe_mode_error(&self, command: &'static Command) -> Option<String> {
        let is_allowed = matches!(command.id, Id::SUBSCRIBE | Id::PSUBSCRIBE | Id::SSUBSCRIBE)
            || matches!(command.id, Id::PING | Id::QUIT | Id::RESET)
            || command.unsubscribes();
        (!self.multi.is_in_exec && !is_allowed).then(|| {
            format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
                 are allowed in this context", command.name
            )
        })
    }

    pub(crate) fn subscribed_names(&self, kind: Kind) -> Vec<Vec<u8>> {
        self.subscriber.iter().flat_map(|own| &own.subscriptions[kind as usize]).cloned().collect()
    }

    /// Writes a subscribe or unsubscribe confirmation; no reply may be pending. As in Redis, `CLIENT REPLY` is ignored.
    pub(crate) fn write_ack(&mut self, words: [&'static str; 3], kind: Kind, name: Option<&[u8]>) {
        let write = self.confirmation_writer(words, kind, name);
        write(&mut Writer::new(&mut self.replies.out, self.replies.protocol));
    }

    fn confirmation_writer<'a>(
        &self,
        words: [&'static str; 3],
        kind: Kind,
        name: Option<&'a [u8]>,
    ) -> impl FnOnce(&mut Writer<'_>) + use<'a> {
        let [channels, patterns, shards] = self.subscription_counts();
        move |writer| {
            writer.push(3);
            writer.text(words[kind as usize]);
            match name {
                Some(name) => writer.bulk(name),
                None => writer.null(),
            }
            writer.amount(if kind == Kind::Shard { shards } else { channels + patterns });
        }
    }
}
