//! How `CLIENT LIST` describes connections, and which of them it and `CLIENT KILL` mean.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use sunstar_acl::Users;
use sunstar_base::Time;
use sunstar_base::decimal::read as integer;

use super::state::Connection;
use crate::protocol::{Args, NOT_AN_INTEGER, SYNTAX};

/// Which clients are meant: those for which all holds that is said.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    pub(crate) clients: Option<BTreeSet<u64>>,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) local: Option<SocketAddr>,
    pub(crate) user: Option<Vec<u8>>,
    /// Seconds.
    pub(crate) age_min: Option<u64>,
    /// Not this one.
    pub(crate) but: Option<u64>,
    pub(crate) is_subscriber: Option<bool>,
    /// Of a kind that there is none of.
    pub(crate) nobody: bool,
}

impl Filter {
    /// `TYPE` and a kind of client.
    fn read_kind(&mut self, kind: &str) -> Result<(), String> {
        match kind.to_ascii_lowercase().as_str() {
            "normal" => self.is_subscriber = Some(false),
            "pubsub" => self.is_subscriber = Some(true),
            "master" | "replica" | "slave" => self.nobody = true,
            _ => return Err(format!("ERR Unknown client type '{kind}'")),
        }
        Ok(())
    }

    /// What follows `CLIENT LIST`.
    pub(crate) fn of_list(args: Args<'_>) -> Result<Self, String> {
        let mut filter = Self::default();
        if args.len() == 4 && args.is(2, "type") {
            filter.read_kind(&args.text(3))?;
        } else if args.len() > 3 && args.is(2, "id") {
            let clients = args.from(3).map(|text| integer(text)?.try_into().ok());
            let clients: Option<BTreeSet<u64>> = clients.collect();
            filter.clients = Some(clients.ok_or("ERR Invalid client ID")?);
        } else if args.len() > 2 {
            return Err(SYNTAX.to_owned());
        }
        Ok(filter)
    }

    /// What follows `CLIENT KILL`, sent by the client `me`.
    pub(crate) fn of_kill(args: Args<'_>, me: u64, users: &Users) -> Result<Self, String> {
        let mut filter = Self { but: Some(me), ..Self::default() };
        if !args.len().is_multiple_of(2) {
            return Err(SYNTAX.to_owned());
        }
        for at in (2..args.len()).step_by(2) {
            let value = args.text(at + 1);
            if args.is(at, "id") {
                let client = integer(args.at(at + 1)).and_then(|id| u64::try_from(id).ok());
                let client = client.filter(|&id| id > 0);
                filter.clients =
                    Some([client.ok_or("ERR client-id should be greater than 0")?].into());
            } else if args.is(at, "addr") {
                filter.address = value.parse().ok();
                filter.nobody |= filter.address.is_none();
            } else if args.is(at, "laddr") {
                filter.local = value.parse().ok();
                filter.nobody |= filter.local.is_none();
            } else if args.is(at, "type") {
                filter.read_kind(&value)?;
            } else if args.is(at, "user") {
                let user = users
                    .get(args.at(at + 1))
                    .ok_or_else(|| format!("ERR No such user '{value}'"))?;
                filter.user = Some(user.name().to_vec());
            } else if args.is(at, "maxage") {
                let age = integer(args.at(at + 1)).and_then(|age| u64::try_from(age).ok());
                filter.age_min = Some(age.ok_or(NOT_AN_INTEGER)?);
            } else if args.is(at, "skipme") {
                match value.to_ascii_lowercase().as_str() {
                    "yes" => filter.but = Some(me),
                    "no" => filter.but = None,
                    _ => return Err(SYNTAX.to_owned()),
                }
            } else {
                return Err(SYNTAX.to_owned());
            }
        }
        Ok(filter)
    }

    pub(crate) fn takes(&self, client: &Connection, age: u64) -> bool {
        !self.nobody
            && !client.is_gone
            && self.is_subscriber.is_none_or(|wanted| wanted == client.subscriber.is_some())
            && self.but != Some(client.client.id)
            && self.clients.as_ref().is_none_or(|clients| clients.contains(&client.client.id))
            && self.address.is_none_or(|address| address == client.client.address)
            && self.local.is_none_or(|local| local == client.client.local)
            && self.user.as_ref().is_none_or(|user| user == client.user_name())
            && self.age_min.is_none_or(|min| age >= min)
    }
}

impl Connection {
    /// Seconds since the client connected.
    pub(crate) fn age(&self, now: Time) -> u64 {
        now.since(self.client.since).0 / 1_000_000
    }

    /// What `CLIENT LIST` says of a client.
    pub(crate) fn describe(&self, now: Time) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let [channels, patterns, shards] = self.subscriptions();
        let mut line = String::new();
        writeln!(
            line,
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} db={} \
             sub={channels} psub={patterns} ssub={shards} \
             multi={} qbuf={} qbuf-free={} argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={} oll=0 omem={} \
             tot-mem={} events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            self.client.id,
            self.client.address,
            self.client.local,
            text(&self.client.name),
            self.age(now),
            now.since(self.client.heard).0 / 1_000_000,
            flags_of(self),
            self.modes.database,
            self.multi.queued.as_ref().map_or(-1, |queued| queued.len().cast_signed()),
            self.input.ahead() + self.input.long.as_ref().map_or(0, |long| long.held()),
            self.input.query.capacity() - self.input.query.len(),
            self.replies.out.len(),
            self.replies.unsent + self.replies.withheld.len(),
            self.held() + size_of::<Connection>(),
            self.last.map_or("NULL", |called| called.name),
            text(self.user_name()),
            self.redirection(),
            self.replies.protocol.number(),
            text(&self.client.library),
            text(&self.client.library_version),
        )
        .expect("a string takes everything");
        line
    }
}

fn flags_of(client: &Connection) -> String {
    let flags = [
        (client.modes.monitors, 'O'),
        (client.subscriber.is_some(), 'P'),
        (client.multi.queued.is_some(), 'x'),
        (client.is_blocked(), 'b'),
        (client.tracking.is_some(), 't'),
        (client.tracking.as_ref().is_some_and(|it| it.is_broken()), 'R'),
        (client.is_listener(), 'B'),
        (client.is_closing, 'c'),
        (client.modes.read_only, 'r'),
        (client.modes.no_evict, 'e'),
        (client.modes.no_touch, 'T'),
    ];
    let set: String =
        flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    if set.is_empty() { "N".to_owned() } else { set }
}
