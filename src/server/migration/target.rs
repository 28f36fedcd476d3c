//! Writes to the cluster in batches, through the native client, which retries them exactly once.

use std::fmt::Display;
use std::iter;

use sunstar_base::call::call_of;
use sunstar_base::decimal::Decimal;
use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_base::scope::Scope;
use sunstar_base::signal::Signal;
use sunstar_base::{ClusterVersion, SLOT_COUNT, Slot, SlotSet};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::{Client, Ticket};
use sunstar_client::{self as client, Answer, ClientError, Command, Rejection, Reply};
use sunstar_rdb::Collection;
use sunstar_remote::{connection, version};

use super::collections::{self, Calls};
use super::options::{Databases, Options};
use super::skipped::quoted;

/// The new state of a key.
pub(super) struct Write {
    pub(super) database: u8,
    pub(super) key: Vec<u8>,
    pub(super) content: Content,
    pub(super) expiry_ms: Option<i64>,
}

pub(super) enum Content {
    /// The key is deleted.
    None,
    String(Vec<u8>),
    Collection(Collection),
}

/// The keys, strings and elements that a cluster's version allows.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    /// Whether there are collections, and databases other than 0.
    pub(super) has_types: bool,
    pub(super) has_empty_key: bool,
    /// Says which types there are.
    pub(super) version: ClusterVersion,
    pub(super) key_max: usize,
    pub(super) value_max: usize,
}

impl Sizes {
    pub(super) const LONG: Self = Self {
        has_types: true,
        has_empty_key: true,
        version: ClusterVersion::NEWEST,
        key_max: LONG_KEY_MAX,
        value_max: LONG_VALUE_MAX,
    };
    /// Before cluster version 4.
    const SHORT: Self = Self {
        has_types: true,
        has_empty_key: false,
        version: ClusterVersion::THIRD,
        key_max: KEY_MAX,
        value_max: VALUE_MAX,
    };
}

/// The writes of a batch have no order, so call [`Target::flush`] before writing a key again.
pub(super) struct Target {
    /// `None` in a dry run.
    client: Option<Client>,
    /// Submitted only when complete: a command's timeout must not run while the source is awaited.
    batch: Vec<Write>,
    batch_bytes: usize,
    /// Whether the user may lack rights for keys or commands; `None` until [`Target::check`] has asked.
    is_restricted: Option<bool>,
    /// Keys and calls whose rights are still to be checked.
    trials: Vec<(Vec<u8>, Vec<u8>)>,
}

pub(super) const BATCH_KEYS_MAX: usize = 16 << 10;
pub(super) const BATCH_BYTES_MAX: usize = 4 << 20;
const TRIALS_MAX: usize = 256;

impl Target {
    pub(super) fn connect(options: &Options) -> Result<Self, Failure> {
        let access = connection::access().clone().with_cluster(options.cluster);
        let connect = || Client::connect_with(&options.target, client::Options::default(), &access);
        let client = (!options.dry_run).then(connect).transpose().map_err(Failure::unreachable)?;
        Ok(Self {
            client,
            batch: Vec::new(),
            batch_bytes: 0,
            is_restricted: None,
            trials: Vec::new(),
        })
    }

    /// If the user may not ask, a write that is too long fails later.
    pub(super) fn sizes(&mut self) -> Result<Sizes, Failure> {
        let Some(client) = &mut self.client else { return Ok(Sizes::LONG) };
        Ok(match version::probe_data_types(client)? {
            version if version.rules().has_long_values() => Sizes { version, ..Sizes::LONG },
            version => Sizes { has_types: version.rules().has_collections(), ..Sizes::SHORT },
        })
    }

    /// Fails, here or in [`Self::finish_checks`], if the user may not make this write. Its calls are sent as reads: those
    /// need the same rights, and change nothing.
    pub(super) fn check(&mut self, mut write: Write) -> Result<(), Failure> {
        let Some(client) = &mut self.client else { return Ok(()) };
        // Only a user with all commands and keys may call this.
        let ask = || client.query(b"k", &[b"SLOTHASH"]).is_err();
        if !*self.is_restricted.get_or_insert_with(ask) {
            return Ok(());
        }
        if let Content::String(value) = &mut write.content {
            value.clear();
        }
        for call in write.calls().filter(|call| call.len() <= VALUE_MAX) {
            self.trials.push((write.key.clone(), Scope::of(write.database).around(&call)));
            if self.trials.len() >= TRIALS_MAX {
                self.finish_checks()?;
            }
        }
        Ok(())
    }

    pub(super) fn finish_checks(&mut self) -> Result<(), Failure> {
        let trials = std::mem::take(&mut self.trials);
        let Some(client) = &mut self.client else { return Ok(()) };
        let tickets = trials
            .iter()
            .map(|(key, call)| client.submit(Command::Call { key, call, reads: true }));
        let tickets: Vec<_> = tickets.collect::<Result<_, _>>().map_err(Failure::failed)?;
        for ((key, _), ticket) in trials.iter().zip(tickets) {
            // That is how a denial arrives. A permitted write is rejected too, but by its group and for another reason.
            if let Err(ClientError::Rejected(Rejection::Malformed)) = client.wait(ticket) {
                return Err(Failure::failed(format!(
                    "the target would refuse {}, and is unchanged: extend the rights of its user",
                    quoted(key)
                )));
            }
        }
        Ok(())
    }

    /// Refuses a cluster that has keys in these databases, unless the options say what to do with them.
    pub(super) fn check_empty(
        &mut self,
        options: &Options,
        databases: Databases,
    ) -> Result<(), Failure> {
        for database in databases.all().filter(|_| !options.merge) {
            // With `--flush` too: a database that is denied must show before another one is emptied.
            if !self.occupied(database)?.is_empty() && !options.flush {
                let merge = if options.url().is_some() { "" } else { ", or --merge to keep them" };
                return Err(Failure::failed(format!(
                    "the target already has keys in database {database}: add --flush to delete them first{merge}"
                )));
            }
        }
        Ok(())
    }

    /// Deletes all keys of these slots in these databases, and drops the batch.
    pub(super) fn clear(
        &mut self,
        slots: &SlotSet,
        databases: impl IntoIterator<Item = u8>,
    ) -> Result<(), Failure> {
        (self.batch, self.batch_bytes) = (Vec::new(), 0);
        for database in databases {
            let mut occupied = self.occupied(database)?;
            occupied.retain(|&slot| slots.contains(slot));
            while !occupied.is_empty() {
                occupied = self.thin_out(database, &occupied)?;
            }
        }
        Ok(())
    }

    pub(super) fn push(&mut self, write: Write) -> Result<(), Failure> {
        self.batch_bytes += write.key.len();
        self.batch_bytes += match &write.content {
            Content::None => 0,
            Content::String(value) => value.len(),
            Content::Collection(value) => value.size(),
        };
        self.batch.push(write);
        let is_full = self.batch.len() >= BATCH_KEYS_MAX || self.batch_bytes >= BATCH_BYTES_MAX;
        if is_full { self.flush() } else { Ok(()) }
    }

    /// Returns once everything pushed so far is durable.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        let Some(client) = &mut self.client else { return Ok(()) };
        let tickets: Result<Vec<_>, _> = batch.iter().map(|write| write.submit(client)).collect();
        for (write, ticket) in batch.iter().zip(tickets?) {
            write.settle(client, ticket)?;
        }
        Ok(())
    }

    /// Calls the registry of function libraries. The inner error is the target's refusal.
    pub(super) fn change_libraries(
        &mut self,
        arguments: &[&[u8]],
    ) -> Result<Result<(), String>, Failure> {
        let Some(client) = &mut self.client else { return Ok(Ok(())) };
        let call = &call_of([&b"REGISTRY"[..]].iter().chain(arguments));
        let ticket = client.submit(Command::CallSlot { slot: Slot::default(), call, reads: false });
        let answer = ticket.map_err(ClientError::from).and_then(|ticket| client.wait(ticket));
        match answer.and_then(Answer::into_reply).map(|reply| reply.value) {
            Ok(Reply::Error(error)) => Ok(Err(error)),
            Ok(_) => Ok(Ok(())),
            Err(
                error @ (ClientError::Command(_) | ClientError::Rejected(Rejection::Malformed)),
            ) => Ok(Err(error.to_string())),
            Err(error) => Err(Failure::failed(format!(
                "the import is incomplete; cannot store a function library: {error}"
            ))),
        }
    }

    /// The keys in these databases, if the user may count them.
    pub(super) fn count(&mut self, databases: Databases) -> Option<u64> {
        databases.all().map(|it| self.census(it).ok().map(|it| it.0)).sum()
    }

    /// How many of these keys, each with its database, are certainly not there.
    pub(super) fn count_absent(&mut self, keys: &[(u8, Vec<u8>)]) -> Result<usize, Failure> {
        let Some(client) = &mut self.client else { return Ok(0) };
        let submit = |(database, key): &(u8, Vec<u8>)| {
            let call = &Scope::of(*database).around(&call_of([&b"EXISTS"[..], key]));
            client.submit(Command::Call { key, call, reads: true })
        };
        let tickets: Vec<_> =
            keys.iter().map(submit).collect::<Result<_, _>>().map_err(Failure::failed)?;
        let mut absent = 0;
        for ticket in tickets {
            match client.wait(ticket) {
                Ok(answer) => {
                    absent += usize::from(Reply::read(&answer.value) == Some(Reply::Integer(0)));
                }
                // The user may write the key, but not read it.
                Err(ClientError::Rejected(Rejection::Malformed)) => {}
                Err(error) => {
                    return Err(Failure::failed(format!(
                        "cannot check the imported keys: {error}"
                    )));
                }
            }
        }
        Ok(absent)
    }

    /// The slots that have keys in a database.
    fn occupied(&mut self, database: u8) -> Result<Vec<Slot>, Failure> {
        self.census(database).map(|it| it.1)
    }

    /// How many keys a database has, and the slots that have any.
    fn census(&mut self, database: u8) -> Result<(u64, Vec<Slot>), Failure> {
        let Some(client) = &mut self.client else { return Ok((0, Vec::new())) };
        let call = &Scope::of(database).around(&call_of(["COUNTSLOTS", &SLOT_COUNT.to_string()]));
        let (mut next, mut keys, mut occupied) = (Some(Slot::default()), 0, Vec::new());
        while let Some(slot) = next {
            let ticket = client.submit(Command::CallSlot { slot, call, reads: true });
            match reply_to(client, slot, ticket.map_err(Failure::failed)?)? {
                Reply::Array(ref parts)
                    if let [end, Reply::Integer(count), Reply::Array(held)] = &parts[..] =>
                {
                    keys += count.unsigned_abs();
                    occupied.extend(held.iter().filter_map(slot_in));
                    next = slot_in(end);
                }
                // Before cluster version 3 there is only database 0.
                Reply::Error(error)
                    if matches!(
                        Signal::read(error.as_bytes()),
                        Some(Signal::UnknownCommand { .. })
                    ) =>
                {
                    break;
                }
                other => return Err(slot_failed(slot, format!("{other:?}"))),
            }
        }
        Ok((keys, occupied))
    }

    /// Deletes keys of these slots, and returns the slots that have more.
    fn thin_out(&mut self, database: u8, slots: &[Slot]) -> Result<Vec<Slot>, Failure> {
        let Some(client) = &mut self.client else { return Ok(Vec::new()) };
        let call = &Scope::of(database).around(&call_of(["FLUSHSLOT"]));
        let submit = |&slot| client.submit(Command::CallSlot { slot, call, reads: false });
        let tickets: Result<Vec<_>, _> = slots.iter().map(submit).collect();
        let mut occupied = Vec::new();
        for (&slot, ticket) in slots.iter().zip(tickets.map_err(Failure::failed)?) {
            match reply_to(client, slot, ticket)? {
                Reply::Integer(0) => {}
                Reply::Integer(_) => occupied.push(slot),
                other => return Err(slot_failed(slot, format!("{other:?}"))),
            }
        }
        Ok(occupied)
    }
}

fn reply_to(client: &mut Client, slot: Slot, ticket: Ticket) -> Result<Reply, Failure> {
    let reply = client.wait(ticket).and_then(Answer::into_reply);
    reply.map(|it| it.value).map_err(|error| match error {
        ClientError::Rejected(Rejection::Malformed) => Failure::failed(
            "the target refuses to count or delete keys: extend the rights of its user. One that is restricted \
             needs +dbsize, +flushall and --database 0",
        ),
        error => slot_failed(slot, error),
    })
}

pub(super) fn slot_in(reply: &Reply) -> Option<Slot> {
    let Reply::Integer(number) = *reply else { return None };
    Slot::new(number.try_into().ok()?)
}

fn slot_failed(slot: Slot, cause: impl Display) -> Failure {
    Failure::failed(format!("slot {slot} of the target: {cause}"))
}

impl Write {
    /// The calls that make it, one after another, in its database.
    pub(super) fn calls(&self) -> Calls<'_> {
        let key = &self.key[..];
        Box::new(iter::once(match (&self.content, self.expiry_ms) {
            (Content::Collection(value), date) => return collections::calls(key, value, date),
            (Content::None, _) => call_of([b"DEL", key]),
            (Content::String(value), None) => call_of([b"SET", key, value]),
            (Content::String(value), Some(date)) => {
                // `SET` refuses dates below 1, which is just as much in the past.
                call_of([b"SET", key, value, b"PXAT", Decimal::new(date.max(1)).as_slice()])
            }
        }))
    }

    fn settle(&self, client: &mut Client, ticket: Ticket) -> Result<(), Failure> {
        let reply = client.wait(ticket).map_err(|error| self.failed(error))?.value;
        if reply.starts_with(b"-") {
            Err(self.failed(reply.trim_ascii().escape_ascii()))
        } else {
            Ok(())
        }
    }

    fn failed(&self, cause: impl Display) -> Failure {
        let key = quoted(&self.key);
        Failure::failed(format!("the import is incomplete; cannot write {key}: {cause}"))
    }

    /// Returns the ticket of its last command. Any before that one are complete.
    fn submit(&self, client: &mut Client) -> Result<Ticket, Failure> {
        let Self { database, ref key, expiry_ms, .. } = *self;
        if let (Content::String(value), 0, None) = (&self.content, database, expiry_ms) {
            return client.submit(Command::Put { key, value }).map_err(|error| self.failed(error));
        }
        let mut last = None;
        for mut call in self.calls() {
            last.map_or(Ok(()), |ticket| self.settle(client, ticket))?;
            if database != 0 {
                call = Scope::of(database).around(&call);
            }
            let ticket = client.submit(Command::Call { key, call: &call, reads: false });
            last = Some(ticket.map_err(|error| self.failed(error))?);
        }
        Ok(last.expect("there is at least one call"))
    }
}
