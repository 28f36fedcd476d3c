//! Writes to the cluster in batches, through the native client, which retries them exactly once.

use std::fmt::Display;

use sunstar_rdb::Collection;

use super::collections;
use super::options::Options;
use super::skipped::quoted;
use crate::base::call::call_of;
use crate::base::decimal::Decimal;
use crate::base::{Slot, SlotSet};
use crate::client::blocking::{Client, Ticket};
use crate::client::{self, Answer, Command, Reply};
use crate::server::failure::Failure;
use crate::server::http;

/// The new state of a key.
pub(super) enum Write {
    Set { key: Vec<u8>, value: Vec<u8>, expiry_ms: Option<i64> },
    Collection { key: Vec<u8>, value: Collection, expiry_ms: Option<i64> },
    Delete { key: Vec<u8> },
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
        let connect =
            || Client::connect_with(&options.target, client::Options::default(), http::access());
        let client = (!options.dry_run).then(connect).transpose().map_err(Failure::unreachable)?;
        Ok(Self { client, batch: Vec::new(), batch_bytes: 0 })
    }

    /// Refuses a cluster that has keys, unless the options say what to do with them.
    pub(super) fn check_empty(&mut self, options: &Options) -> Result<(), Failure> {
        if options.flush || options.merge || self.occupied(&SlotSet::full())?.is_empty() {
            return Ok(());
        }
        Err(Failure::failed(
            "the target already has keys: add --flush to delete all of them first or, for files, \
             --merge to keep them",
        ))
    }

    /// Deletes all keys of these slots, and drops the batch.
    pub(super) fn clear(&mut self, slots: &SlotSet) -> Result<(), Failure> {
        (self.batch, self.batch_bytes) = (Vec::new(), 0);
        let mut occupied = self.occupied(slots)?;
        while !occupied.is_empty() {
            occupied = self.call_slots(&occupied, "FLUSHSLOT", false)?;
        }
        Ok(())
    }

    pub(super) fn push(&mut self, write: Write) -> Result<(), Failure> {
        self.batch_bytes += match &write {
            Write::Set { key, value, .. } => key.len() + value.len(),
            Write::Collection { key, value, .. } => key.len() + value.size(),
            Write::Delete { key } => key.len(),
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

    fn occupied(&mut self, slots: &SlotSet) -> Result<Vec<Slot>, Failure> {
        self.call_slots(&slots.iter().collect::<Vec<_>>(), "COUNTSLOT", true)
    }

    /// Sends each slot a call that replies with its number of keys, and returns the slots that have any.
    fn call_slots(
        &mut self,
        slots: &[Slot],
        name: &str,
        reads: bool,
    ) -> Result<Vec<Slot>, Failure> {
        let Some(client) = &mut self.client else { return Ok(Vec::new()) };
        let call = &call_of([name]);
        let submit = |&slot| client.submit(Command::CallSlot { slot, call, reads });
        let tickets: Result<Vec<_>, _> = slots.iter().map(submit).collect();
        let mut occupied = Vec::new();
        for (&slot, ticket) in slots.iter().zip(tickets.map_err(Failure::failed)?) {
            let failed = |cause| Failure::failed(format!("slot {slot} of the target: {cause}"));
            match client.wait(ticket).and_then(Answer::into_reply).map(|reply| reply.value) {
                Ok(Reply::Integer(0)) => {}
                Ok(Reply::Integer(_)) => occupied.push(slot),
                Ok(other) => return Err(failed(format!("{other:?}"))),
                Err(error) => return Err(failed(error.to_string())),
            }
        }
        Ok(occupied)
    }
}

impl Write {
    pub(super) fn key(&self) -> &[u8] {
        let (Self::Set { key, .. } | Self::Collection { key, .. } | Self::Delete { key }) = self;
        key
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
        let key = quoted(self.key());
        Failure::failed(format!("the import is incomplete; cannot write {key}: {cause}"))
    }

    /// Returns the ticket of its last command. Any before that one are complete.
    fn submit(&self, client: &mut Client) -> Result<Ticket, Failure> {
        let ticket = match self {
            Self::Collection { key, value, expiry_ms } => {
                let mut last = None;
                for call in collections::calls(key, value, *expiry_ms) {
                    last.map_or(Ok(()), |ticket| self.settle(client, ticket))?;
                    let ticket = client.submit(Command::Call { key, call: &call, reads: false });
                    last = Some(ticket.map_err(|error| self.failed(error))?);
                }
                Ok(last.expect("there is at least one call"))
            }
            Self::Delete { key } => client.submit(Command::Delete { key }),
            Self::Set { key, value, expiry_ms: None } => client.submit(Command::Put { key, value }),
            Self::Set { key, value, expiry_ms: Some(date) } => {
                // `SET` refuses dates below 1, which is just as much in the past.
                let date = Decimal::new(*date.max(&1));
                let call = &call_of([&b"SET"[..], key, value, b"PXAT", date.as_slice()]);
                client.submit(Command::Call { key, call, reads: false })
            }
        };
        ticket.map_err(|error| self.failed(error))
    }
}
