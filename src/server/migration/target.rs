//! Writes to the cluster in batches, through the native client, which retries them exactly once.

use std::fmt::Display;

use sunstar_rdb::Collection;

use super::collections;
use super::options::{Databases, Options};
use super::skipped::quoted;
use crate::base::call::call_of;
use crate::base::decimal::Decimal;
use crate::base::scope::Scope;
use crate::base::{SLOT_COUNT, Slot, SlotSet};
use crate::client::blocking::{Client, Ticket};
use crate::client::{self, Answer, Command, Reply};
use crate::server::failure::Failure;
use crate::server::remote::connection;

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

/// The writes of a batch have no order, so call [`Target::flush`] before writing a key again.
pub(super) struct Target {
    /// `None` in a dry run.
    client: Option<Client>,
    /// Submitted only when complete: a command's timeout must not run while the source is awaited.
    batch: Vec<Write>,
    batch_bytes: usize,
}

pub(super) const BATCH_KEYS_MAX: usize = 16 << 10;
pub(super) const BATCH_BYTES_MAX: usize = 4 << 20;

impl Target {
    pub(super) fn connect(options: &Options) -> Result<Self, Failure> {
        let connect = || {
            Client::connect_with(&options.target, client::Options::default(), connection::access())
        };
        let client = (!options.dry_run).then(connect).transpose().map_err(Failure::unreachable)?;
        Ok(Self { client, batch: Vec::new(), batch_bytes: 0 })
    }

    /// Refuses a cluster that has keys in these databases, unless the options say what to do with them.
    pub(super) fn check_empty(
        &mut self,
        options: &Options,
        databases: Databases,
    ) -> Result<(), Failure> {
        for database in databases.all().filter(|_| !options.flush && !options.merge) {
            if !self.occupied(database)?.is_empty() {
                return Err(Failure::failed(format!(
                    "the target already has keys in database {database}: add --flush to delete \
                     them first or, for files, --merge to keep them"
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

    /// The slots that have keys in a database.
    fn occupied(&mut self, database: u8) -> Result<Vec<Slot>, Failure> {
        let Some(client) = &mut self.client else { return Ok(Vec::new()) };
        let call = &Scope::of(database).around(&call_of(["COUNTSLOTS", &SLOT_COUNT.to_string()]));
        let (mut next, mut occupied) = (Some(Slot::default()), Vec::new());
        while let Some(slot) = next {
            let ticket = client.submit(Command::CallSlot { slot, call, reads: true });
            match reply_to(client, slot, ticket.map_err(Failure::failed)?)? {
                Reply::Array(ref parts) if let [end, _, Reply::Array(held)] = &parts[..] => {
                    occupied.extend(held.iter().filter_map(slot_in));
                    next = slot_in(end);
                }
                // Before cluster version 3 there is only database 0.
                Reply::Error(error) if error.starts_with("ERR unknown command") => break,
                other => return Err(slot_failed(slot, format!("{other:?}"))),
            }
        }
        Ok(occupied)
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
    Ok(reply.map_err(|error| slot_failed(slot, error))?.value)
}

fn slot_in(reply: &Reply) -> Option<Slot> {
    let Reply::Integer(number) = *reply else { return None };
    Slot::new(number.try_into().ok()?)
}

fn slot_failed(slot: Slot, cause: impl Display) -> Failure {
    Failure::failed(format!("slot {slot} of the target: {cause}"))
}

impl Write {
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
        let call = |client: &mut Client, call: Vec<u8>| {
            let call = &Scope::of(database).around(&call);
            client.submit(Command::Call { key, call, reads: false })
        };
        let ticket = match (&self.content, expiry_ms) {
            (Content::Collection(value), _) => {
                let mut last = None;
                for next in collections::calls(key, value, expiry_ms) {
                    last.map_or(Ok(()), |ticket| self.settle(client, ticket))?;
                    last = Some(call(client, next).map_err(|error| self.failed(error))?);
                }
                Ok(last.expect("there is at least one call"))
            }
            (Content::None, _) => call(client, call_of([&b"DEL"[..], key])),
            (Content::String(value), None) if database == 0 => {
                client.submit(Command::Put { key, value })
            }
            (Content::String(value), None) => call(client, call_of([&b"SET"[..], key, value])),
            (Content::String(value), Some(date)) => {
                // `SET` refuses dates below 1, which is just as much in the past.
                let date = Decimal::new(date.max(1));
                call(client, call_of([&b"SET"[..], key, value, b"PXAT", date.as_slice()]))
            }
        };
        ticket.map_err(|error| self.failed(error))
    }
}
