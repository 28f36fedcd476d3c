//! The connection filters of `CLIENT LIST` and `CLIENT KILL`.
//!
//! They are those of Valkey 9, a superset of Redis'. Where the two differ in their errors, Redis' are used.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::net::{IpAddr, SocketAddr};

use sunstar_acl::Users;
use sunstar_base::Time;
use sunstar_base::decimal::read as integer;
use sunstar_base::limits::DATABASES;

use super::listing::flags_of;
use super::state::Connection;
use crate::protocol::{Args, SYNTAX_ERROR};

/// The letters of `FLAGS`, including those that no connection has here.
const FLAG_LETTERS: &str = "ABEIMNOPRSTUbcdeirtux";

/// The only capability letter that the `CAPA` filter accepts.
const CAPA_REDIRECT_LETTER: &str = "r";

/// Selects the clients that meet all of its criteria.
#[derive(Clone, Debug)]
pub(crate) struct ClientFilter {
    /// The criteria, each with whether it must hold or (`NOT-`) must not. A later one replaces an earlier one of its kind.
    criteria: Vec<(FilterCriterion, bool)>,
    /// The ID of the requesting client, if `SKIPME` applies.
    skipme_client_id: Option<u64>,
}

/// One condition on a client. `None` matches no client: it stands for a malformed address or a replication type.
#[derive(Clone, Debug)]
enum FilterCriterion {
    Ids(BTreeSet<u64>),
    IsSubscriber(Option<bool>),
    Address(Option<SocketAddr>),
    LocalAddress(Option<SocketAddr>),
    Ip(Option<IpAddr>),
    User(Vec<u8>),
    Name(Vec<u8>),
    Library(Vec<u8>),
    LibraryVersion(Vec<u8>),
    Database(u8),
    Flags(String),
    Capabilities(String),
    AgeSecondsMin(u64),
    IdleSecondsMin(u64),
}

impl ClientFilter {
    /// The filter of the old form, `CLIENT KILL address`.
    pub(crate) fn from_address(text: &str) -> Self {
        let criteria = vec![(FilterCriterion::Address(text.parse().ok()), true)];
        Self { criteria, skipme_client_id: None }
    }

    /// Parses the filter of a `CLIENT LIST` or `KILL`, which the client with the ID `me` has sent.
    pub(crate) fn parse(args: Args<'_>, me: u64, users: &Users) -> Result<Self, String> {
        let kills = args.is_word(1, "kill");
        let (mut filter, mut rest) =
            (Self { criteria: Vec::new(), skipme_client_id: kills.then_some(me) }, args.skip(2));
        while rest.len() >= 2 {
            let (option, mut length) = (rest.text(0).to_ascii_uppercase(), 2);
            let must_hold = !option.starts_with("NOT-");
            match option.as_str() {
                "SKIPME" if rest.is_word(1, "yes") => filter.skipme_client_id = Some(me),
                "SKIPME" if rest.is_word(1, "no") => filter.skipme_client_id = None,
                "ID" | "NOT-ID" => {
                    let ids = read_ids(rest.skip(1), kills || !must_hold)?;
                    length = 1 + ids.len();
                    filter
                        .set_criterion(FilterCriterion::Ids(ids.into_iter().collect()), must_hold);
                }
                _ => filter
                    .set_criterion(FilterCriterion::parse(&option, rest.at(1), users)?, must_hold),
            }
            rest = rest.skip(length);
        }
        if rest.len() == 0 { Ok(filter) } else { Err(SYNTAX_ERROR.to_owned()) }
    }

    fn set_criterion(&mut self, criterion: FilterCriterion, must_hold: bool) {
        self.criteria
            .retain(|old| (discriminant(&old.0), old.1) != (discriminant(&criterion), must_hold));
        self.criteria.push((criterion, must_hold));
    }

    pub(crate) fn has_id_or_address(&self) -> bool {
        use FilterCriterion::{Address, Ids};
        self.criteria.iter().any(|it| matches!(it, (Ids(_) | Address(_), true)))
    }

    pub(crate) fn matches(&self, connection: &Connection, now: Time) -> bool {
        !connection.is_disconnected
            && self.skipme_client_id != Some(connection.client.id)
            && self.criteria.iter().all(|(it, must_hold)| it.matches(connection, now) == *must_hold)
    }
}

impl FilterCriterion {
    /// Parses one criterion. `option` is in upper case, and may begin with `NOT-`.
    fn parse(option: &str, value: &[u8], users: &Users) -> Result<Self, String> {
        let (name, text) =
            (option.strip_prefix("NOT-").unwrap_or(option), String::from_utf8_lossy(value));
        let letters = |known: &str| {
            if text.chars().all(|letter| known.contains(letter)) {
                return Ok(known.chars().filter(|&letter| text.contains(letter)).collect());
            }
            let (what, which) =
                (name.to_lowercase(), if name == option { "provided" } else { option });
            Err(format!("ERR Unknown {what} found in the {which} filter: {text}"))
        };
        Ok(match name {
            "TYPE" => Self::IsSubscriber(match text.to_ascii_lowercase().as_str() {
                "normal" => Some(false),
                "pubsub" => Some(true),
                "master" | "primary" | "replica" | "slave" => None,
                _ => return Err(format!("ERR Unknown client type '{text}'")),
            }),
            "ADDR" => Self::Address(text.parse().ok()),
            "LADDR" => Self::LocalAddress(text.parse().ok()),
            "IP" => Self::Ip(text.parse().ok()),
            "USER" if users.get(value).is_some() => Self::User(value.to_vec()),
            "USER" => return Err(format!("ERR No such user '{text}'")),
            "NAME" => Self::Name(value.to_vec()),
            "LIB-NAME" => Self::Library(value.to_vec()),
            "LIB-VER" => Self::LibraryVersion(value.to_vec()),
            "DB" => Self::Database(read_database(option, value)?),
            "FLAGS" => Self::Flags(letters(FLAG_LETTERS)?),
            "CAPA" => Self::Capabilities(letters(CAPA_REDIRECT_LETTER)?),
            "MAXAGE" if name == option => Self::AgeSecondsMin(read_seconds("maxage", value)?),
            "IDLE" if name == option => Self::IdleSecondsMin(read_seconds("idle", value)?),
            _ => return Err(SYNTAX_ERROR.to_owned()),
        })
    }

    fn matches(&self, connection: &Connection, now: Time) -> bool {
        let client = &connection.client;
        // An empty name in a filter matches no client, not even one without a name.
        let is_called = |own: &[u8], name: &[u8]| !own.is_empty() && own == name;
        match self {
            Self::Ids(ids) => ids.contains(&client.id),
            Self::IsSubscriber(wanted) => *wanted == Some(connection.subscriber.is_some()),
            Self::Address(address) => *address == Some(client.address),
            Self::LocalAddress(address) => *address == Some(client.local_address),
            Self::Ip(ip) => {
                ip.is_some_and(|ip| ip.to_canonical() == client.address.ip().to_canonical())
            }
            Self::User(name) => name == connection.user_name(),
            Self::Name(name) => is_called(&client.name, name),
            Self::Library(name) => is_called(&client.library, name),
            Self::LibraryVersion(name) => is_called(&client.library_version, name),
            Self::Database(database) => *database == connection.client_modes.database,
            Self::Flags(letters) => letters.chars().all(|it| flags_of(connection).contains(it)),
            Self::Capabilities(letters) => {
                letters != CAPA_REDIRECT_LETTER || client.supports_redirect
            }
            Self::AgeSecondsMin(seconds) => connection.age_seconds(now) >= *seconds,
            Self::IdleSecondsMin(seconds) => connection.idle_seconds(now) >= *seconds,
        }
    }
}

/// Parses the client IDs that `words` begin with. An ID that no client can have is an error only if `is_strict`.
fn read_ids(words: Args<'_>, is_strict: bool) -> Result<Vec<u64>, &'static str> {
    let ids: Vec<u64> =
        words.iter_from(0).map_while(integer).map(|id| id.try_into().unwrap_or(0)).collect();
    if is_strict && (ids.is_empty() || ids.contains(&0)) {
        Err("ERR client-id should be greater than 0")
    } else if !is_strict && (ids.is_empty() || ids.len() + 1 == words.len()) {
        // A filter has a name and a value, so a single word after the IDs is a malformed ID.
        Err("ERR Invalid client ID")
    } else {
        Ok(ids)
    }
}

fn read_number(name: &str, value: &[u8]) -> Result<i64, String> {
    integer(value).ok_or_else(|| format!("ERR {name} is not an integer or out of range"))
}

fn read_database(name: &str, value: &[u8]) -> Result<u8, String> {
    let database = u8::try_from(read_number(name, value)?).ok().filter(|&it| it < DATABASES);
    database.ok_or_else(|| format!("ERR {name} number should be between 0 and {}", DATABASES - 1))
}

fn read_seconds(name: &str, value: &[u8]) -> Result<u64, String> {
    let seconds = u64::try_from(read_number(name, value)?).ok().filter(|&seconds| seconds > 0);
    seconds.ok_or_else(|| format!("ERR {name} should be greater than 0"))
}
