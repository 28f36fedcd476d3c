//! The three kinds of `SUBSCRIBE` and `UNSUBSCRIBE`, and whatever else ends a subscription.

use std::collections::BTreeSet;

use sunstar_acl::{Channel, User};
use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_wire::pubsub::{Audience, Kind};
use sunstar_wire::resp::{Protocol, Writer};

use super::PubSub;
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::keys::Unfit;
use crate::table::{Args, Called, Verdict};

/// What a subscription costs besides two copies of its name, about.
const OVERHEAD: usize = 192;

/// The commands, and the first words of their confirmations, by `Kind`.
const SUBSCRIBE: [&str; 3] = ["subscribe", "psubscribe", "ssubscribe"];
const UNSUBSCRIBE: [&str; 3] = ["unsubscribe", "punsubscribe", "sunsubscribe"];

/// A connection's subscriptions; there is at least one.
#[derive(Debug, Default)]
pub(crate) struct Subscriber {
    /// By `Kind`.
    names: [BTreeSet<Vec<u8>>; 3],
    /// When the first was made.
    pub(super) since: Time,
    /// Their memory, which counts as the connection's.
    pub(crate) bytes: usize,
}

pub(crate) fn subscribe(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let kind = kind_of(SUBSCRIBE, args);
    if kind == Kind::Shard {
        if state.is_in_exec {
            return gateway
                .refuse(state, "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client");
        }
        if let Err(verdict) = gateway.route_shard_channels(state, args.from(1)) {
            return verdict;
        }
    }
    for name in args.from(1) {
        gateway.pubsub.add(state, kind, name, gateway.now);
        state.confirm(SUBSCRIBE, kind, Some(name));
    }
    Verdict::Done
}

pub(crate) fn unsubscribe(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Verdict {
    let kind = kind_of(UNSUBSCRIBE, args);
    let names =
        if args.len() > 1 { args.from(1).map(Vec::from).collect() } else { state.names(kind) };
    if names.is_empty() {
        state.confirm(UNSUBSCRIBE, kind, None);
    }
    for name in names {
        gateway.pubsub.remove(state, kind, &name);
        state.confirm(UNSUBSCRIBE, kind, Some(&name));
    }
    Verdict::Done
}

fn kind_of(commands: [&str; 3], args: Args<'_>) -> Kind {
    Kind::ALL[commands.iter().position(|name| args.is(0, name)).expect("the table says so")]
}

impl PubSub {
    fn add(&mut self, state: &mut Connection, kind: Kind, name: &[u8], since: Time) {
        let own = state
            .subscriber
            .get_or_insert_with(|| Box::new(Subscriber { since, ..Subscriber::default() }));
        if own.names[kind as usize].insert(name.to_vec()) {
            own.bytes += 2 * name.len() + OVERHEAD;
            self.subscribers[kind as usize].entry(name.to_vec()).or_default().insert(state.id);
        }
    }

    fn remove(&mut self, state: &mut Connection, kind: Kind, name: &[u8]) {
        let Some(own) = &mut state.subscriber else { return };
        if !own.names[kind as usize].remove(name) {
            return;
        }
        own.bytes -= 2 * name.len() + OVERHEAD;
        state.subscriber.take_if(|own| own.bytes == 0);
        let all = &mut self.subscribers[kind as usize];
        if all.get_mut(name).is_some_and(|others| others.remove(&state.id) && others.is_empty()) {
            all.remove(name);
        }
    }

    /// Ends a connection's subscriptions without confirming it.
    pub(crate) fn remove_all(&mut self, state: &mut Connection) {
        for kind in Kind::ALL {
            state.names(kind).iter().for_each(|name| self.remove(state, kind, name));
        }
    }
}

impl Gateway {
    /// The nodes that serve these shard channels. Rejects the command unless this node is one of them.
    pub(super) fn route_shard_channels<'a>(
        &mut self,
        state: &mut Connection,
        channels: impl Iterator<Item = &'a [u8]>,
    ) -> Result<Audience, Verdict> {
        if self.settings.forward {
            return Ok(Audience::Cluster);
        }
        let mut slots = channels.map(Slot::of_key);
        let slot = slots.next().expect("the arity demands a channel");
        let error = if slots.any(|other| other != slot) {
            Unfit::CrossSlot.text()
        } else if self.holds(slot) {
            return Ok(Audience::Group(self.view.group_of(slot)));
        } else if let Some((host, port)) = self.view.elsewhere(slot, state.door) {
            format!("MOVED {slot} {host}:{port}").into()
        } else {
            "CLUSTERDOWN Hash slot not served".into()
        };
        Err(self.reject(state, state.last.expect("it is being carried out").command, &error))
    }

    /// Whether the map puts a replica of the slot's group on this node.
    fn holds(&self, slot: Slot) -> bool {
        let group = self.view.map.group(self.view.group_of(slot));
        group.is_some_and(|group| group.members.contains(&self.view.node))
    }

    /// Unsubscribes clients from the shard channels that have left this node. They then subscribe at the new one.
    pub(crate) fn release_shard_channels(&mut self) {
        let all = self.pubsub.subscribers[Kind::Shard as usize].iter();
        let gone =
            all.filter(|(name, _)| !self.settings.forward && !self.holds(Slot::of_key(name)));
        let gone: Vec<_> =
            gone.flat_map(|(name, ids)| ids.iter().map(|&id| (name.clone(), id))).collect();
        for (name, connection) in gone {
            let Some(state) = self.connections.get_mut(connection) else { continue };
            self.pubsub.remove(state, Kind::Shard, &name);
            state.push(state.confirmation(UNSUBSCRIBE, Kind::Shard, Some(&name)));
            self.touched.push(connection);
        }
    }

    /// Closes a connection whose user has lost the right to one of its channels.
    pub(crate) fn review_subscriptions(&mut self, id: ConnectionId) {
        if let Some(Connection { login: Some(login), subscriber: Some(own), .. }) =
            self.connections.get(id)
            && !own.is_permitted(login.user())
        {
            self.close_other(id);
        }
    }
}

impl Subscriber {
    fn is_permitted(&self, user: &User) -> bool {
        Kind::ALL.into_iter().zip(&self.names).all(|(kind, names)| {
            names
                .iter()
                .all(|name| user.may_hear(Channel { name, is_pattern: kind == Kind::Pattern }))
        })
    }
}

impl Connection {
    /// The number of its subscriptions, by `Kind`.
    pub(crate) fn subscriptions(&self) -> [usize; 3] {
        self.subscriber.as_ref().map_or([0; 3], |own| own.names.each_ref().map(BTreeSet::len))
    }

    /// Whether it has subscribed in RESP2, where replies could not be told from messages.
    #[inline]
    pub(crate) fn only_listens(&self) -> bool {
        self.subscriber.is_some() && self.protocol == Protocol::Resp2
    }

    /// The error for a command that such a connection may not send.
    #[cold]
    pub(crate) fn listeners_error(&self, called: Called) -> Option<String> {
        let allowed = [SUBSCRIBE, UNSUBSCRIBE, ["ping", "quit", "reset"]];
        (!self.is_in_exec && !allowed.as_flattened().contains(&called.command.name)).then(|| {
            format!(
                "ERR Can't execute '{called}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
                 are allowed in this context"
            )
        })
    }

    fn names(&self, kind: Kind) -> Vec<Vec<u8>> {
        self.subscriber.iter().flat_map(|own| &own.names[kind as usize]).cloned().collect()
    }

    /// As in Redis, `CLIENT REPLY` does not silence it. No reply is awaited, so this is its place.
    fn confirm(&mut self, words: [&'static str; 3], kind: Kind, name: Option<&[u8]>) {
        self.confirmation(words, kind, name)(&mut Writer::new(&mut self.out, self.protocol));
    }

    fn confirmation<'a>(
        &self,
        words: [&'static str; 3],
        kind: Kind,
        name: Option<&'a [u8]>,
    ) -> impl FnOnce(&mut Writer<'_>) + use<'a> {
        let [channels, patterns, shards] = self.subscriptions();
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
