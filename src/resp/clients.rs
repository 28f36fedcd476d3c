//! `CLIENT LIST`, `CLIENT INFO` and `CLIENT KILL`: the clients of all cores of the node.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use sunstar_acl::Users;

use super::connection::Connection;
use super::data::{NOT_AN_INTEGER, integer};
use super::gateway::Gateway;
use super::inquiry::{Part, Question};
use super::table::{Args, Verdict};

const SYNTAX: &str = "ERR syntax error";

/// Which clients are meant: those for which all holds that is said.
#[derive(Clone, Debug, Default)]
pub(super) struct Filter {
    clients: Option<BTreeSet<u64>>,
    address: Option<SocketAddr>,
    local: Option<SocketAddr>,
    user: Option<Vec<u8>>,
    /// Seconds.
    age_min: Option<u64>,
    /// Not this one.
    but: Option<u64>,
    is_subscriber: Option<bool>,
    /// Of a kind that there is none of.
    nobody: bool,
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
    fn of_list(args: Args<'_>) -> Result<Self, String> {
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
    fn of_kill(args: Args<'_>, me: u64, users: &Users) -> Result<Self, String> {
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

    fn takes(&self, client: &Connection, age: u64) -> bool {
        !self.nobody
            && !client.is_gone
            && self.is_subscriber.is_none_or(|wanted| wanted == client.subscriber.is_some())
            && self.but != Some(client.client)
            && self.clients.as_ref().is_none_or(|clients| clients.contains(&client.client))
            && self.address.is_none_or(|address| address == client.address)
            && self.local.is_none_or(|local| local == client.local)
            && self.user.as_ref().is_none_or(|user| user == client.user_name())
            && self.age_min.is_none_or(|min| age >= min)
    }
}

pub(super) fn info(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let text = gateway.line_of(state);
    state.reply(|writer| writer.verbatim(&text));
    Verdict::Done
}

pub(super) fn list(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let filter = match Filter::of_list(args) {
        Ok(filter) => filter,
        Err(error) => return gateway.refuse(state, &error),
    };
    gateway.ask(state, Question::Clients(filter), |_, parts, writer| {
        let lines = parts.into_iter().flat_map(|part| match part {
            Part::Clients(lines) => lines,
            _ => Vec::new(),
        });
        let mut lines: Vec<_> = lines.collect();
        lines.sort_by_key(|&(client, _)| client);
        let texts: Vec<String> = lines.into_iter().map(|(_, line)| line).collect();
        writer.verbatim(&texts.concat());
    })
}

pub(super) fn kill(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let is_old_form = args.len() == 3;
    let filter = if is_old_form {
        let address = args.text(2).parse().ok();
        Ok(Filter { address, nobody: address.is_none(), ..Filter::default() })
    } else {
        Filter::of_kill(args, state.client, gateway.guard().users())
    };
    let filter = match filter {
        Ok(filter) => filter,
        Err(error) => return gateway.refuse(state, &error),
    };
    gateway.ask(state, Question::Kill(filter), move |_, parts, writer| {
        let counts =
            parts.iter().map(|part| if let Part::Count(count) = part { *count } else { 0 });
        match counts.sum() {
            0 if is_old_form => writer.error("ERR No such client"),
            _ if is_old_form => writer.ok(),
            count => writer.amount(count),
        }
    })
}

impl Gateway {
    /// A line for each client of this core that is meant.
    pub(super) fn lines_of(&self, filter: &Filter) -> Vec<(u64, String)> {
        let clients = self.connections.iter();
        let meant = clients.filter(|client| filter.takes(client, self.age_of(client)));
        meant.map(|client| (client.client, self.line_of(client))).collect()
    }

    /// Closes the clients of this core that are meant, each once it has the answers to what it sent.
    pub(super) fn kill(&mut self, filter: &Filter) -> usize {
        let clients = self.connections.iter();
        let meant = clients.filter(|client| filter.takes(client, self.age_of(client)));
        let doomed: Vec<_> = meant.map(|client| client.id).collect();
        for &client in &doomed {
            self.close_other(client);
        }
        doomed.len()
    }

    /// Seconds since the client connected.
    fn age_of(&self, client: &Connection) -> u64 {
        self.now.since(client.since).0 / 1_000_000
    }

    /// What `CLIENT LIST` says of a client.
    pub(super) fn line_of(&self, client: &Connection) -> String {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let [channels, patterns, shards] = client.subscriptions();
        let mut line = String::new();
        writeln!(
            line,
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={} db={} \
             sub={channels} psub={patterns} ssub={shards} \
             multi={} qbuf={} qbuf-free={} argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={} oll=0 omem={} \
             tot-mem={} events=r cmd={} user={} redir={} resp={} lib-name={} lib-ver={}",
            client.client,
            client.address,
            client.local,
            text(&client.name),
            self.age_of(client),
            self.now.since(client.heard).0 / 1_000_000,
            flags_of(client),
            client.database,
            client.transaction.as_ref().map_or(-1, |queued| queued.len().cast_signed()),
            client.query.len(),
            client.query.capacity() - client.query.len(),
            client.out.len(),
            client.unsent,
            client.held() + size_of::<Connection>(),
            client.last.map_or_else(|| "NULL".to_owned(), |called| called.to_string()),
            text(client.user_name()),
            client.redirection(),
            client.protocol.number(),
            text(&client.library),
            text(&client.library_version),
        )
        .expect("a string takes everything");
        line
    }
}

fn flags_of(client: &Connection) -> String {
    let flags = [
        (client.monitors, 'O'),
        (client.subscriber.is_some(), 'P'),
        (client.transaction.is_some(), 'x'),
        (client.is_blocked(), 'b'),
        (client.tracking.is_some(), 't'),
        (client.tracking.as_ref().is_some_and(|it| it.is_broken()), 'R'),
        (client.is_listener(), 'B'),
        (client.is_closing, 'c'),
        (client.read_only, 'r'),
        (client.no_evict, 'e'),
        (client.no_touch, 'T'),
    ];
    let set: String =
        flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)).collect();
    if set.is_empty() { "N".to_owned() } else { set }
}
