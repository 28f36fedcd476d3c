//! Writes to the target cluster in batches, through the native client, whose retries have exactly-once semantics.

use std::fmt::Display;
use std::iter;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use sunstar_base::call::call_of;
use sunstar_base::decimal::Decimal;
use sunstar_base::limits::VALUE_MAX;
use sunstar_base::scope::Scope;
use sunstar_base::{SLOT_COUNT, Slot, SlotSet};
use sunstar_cli::failure::Failure;
use sunstar_client::blocking::{Client, Ticket};
use sunstar_client::{self as client, Answer, ClientError, Command, Rejection, Reply};
use sunstar_rdb::Collection;
use sunstar_remote::connection;

use super::collections::{self, EncodedCommandIter};
use super::options::{DatabaseFilter, Options};
use super::skipped::quote_key;
use super::write_batch::{CommandKind, WriteBatch, write_failure};

pub(super) struct KeyWrite {
    pub(super) database: u8,
    pub(super) key: Vec<u8>,
    pub(super) content: KeyContent,
    pub(super) expiry_ms: Option<i64>,
}

pub(super) enum KeyContent {
    Deleted,
    String(Vec<u8>),
    Collection(Collection),
    /// A small collection, as a payload for `RESTORE`.
    Dump(Vec<u8>),
}

/// The cluster being imported into. Buffered writes are unordered: call [`TargetCluster::flush`] before rewriting a key.
#[derive(Default)]
pub(super) struct TargetCluster {
    /// The connection to the target. `None` in a dry run, and while the `sender` has it.
    client: Option<Client>,
    sender: Option<JoinHandle<(Client, WriteBatch, Outcome)>>,
    /// Writes not yet submitted. Submitting each at once would start its timeout while the import waits for the source.
    batch: WriteBatch,
    spare_batch: WriteBatch,
    /// Whether the target may have other clients, whom no long command should hold up.
    is_in_use: bool,
    /// Whether the user may lack permissions for some keys or commands. `None` until the first permission check.
    is_user_restricted: Option<bool>,
    /// The keys and commands whose permissions have yet to be checked.
    pending_acl_checks: Vec<(Vec<u8>, Vec<u8>)>,
}

type Outcome = Result<(), Failure>;

const PENDING_ACL_CHECKS_MAX: usize = 256;

/// Many times as long as a node takes to propose an eviction, once it has too much data.
const EVICTION_DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Counting {
    Read,
    /// The reply is stored, so it lists no slots.
    ThroughLog,
}

impl TargetCluster {
    pub(super) fn connect(options: &Options) -> Result<Self, Failure> {
        let access = connection::auth_and_tls().clone().with_cluster(options.cluster);
        let connect = || Client::connect_with(&options.target, client::Options::default(), &access);
        let client = (!options.dry_run).then(connect).transpose().map_err(Failure::no_response)?;
        Ok(Self {
            client,
            is_in_use: options.merge || options.database.is_some(),
            ..Self::default()
        })
    }

    /// Fails, here or in [`Self::finish_acl_checks`], if the user lacks permission for `write`. Its commands are sent as
    /// reads, which need the same permissions but change nothing.
    pub(super) fn check_permission(&mut self, mut write: KeyWrite) -> Result<(), Failure> {
        self.client()?;
        let Some(client) = &mut self.client else { return Ok(()) };
        // Test whether the user is restricted: the internal `SLOTHASH` command needs access to all commands and keys.
        let probe = || client.query(b"k", &[b"SLOTHASH"]).is_err();
        if !*self.is_user_restricted.get_or_insert_with(probe) {
            return Ok(());
        }
        if let KeyContent::String(value) = &mut write.content {
            value.clear();
        }
        for call in write.commands().filter(|call| call.len() <= VALUE_MAX) {
            self.pending_acl_checks
                .push((write.key.clone(), Scope::of(write.database).around(&call)));
            if self.pending_acl_checks.len() >= PENDING_ACL_CHECKS_MAX {
                self.finish_acl_checks()?;
            }
        }
        Ok(())
    }

    pub(super) fn finish_acl_checks(&mut self) -> Result<(), Failure> {
        let checks = std::mem::take(&mut self.pending_acl_checks);
        let Some(client) = self.client()? else { return Ok(()) };
        let commands = checks.iter().map(|(key, call)| Command::Call { key, call, reads: true });
        let tickets: Result<Vec<_>, _> = commands.map(|command| client.submit(command)).collect();
        for ((key, _), ticket) in checks.iter().zip(tickets.map_err(Failure::general)?) {
            // These writes were sent as reads, so none executes.
            if let Err(ClientError::Rejected(Rejection::Denied)) = client.wait(ticket) {
                return Err(Failure::general(format!(
                    "the target would refuse {}, and is unchanged: extend the rights of its user",
                    quote_key(key)
                )));
            }
        }
        Ok(())
    }

    /// Fails if the target has keys in `databases`, unless `--flush` or `--merge` was given.
    pub(super) fn check_empty(
        &mut self,
        options: &Options,
        databases: DatabaseFilter,
    ) -> Result<(), Failure> {
        for database in databases.databases().filter(|_| !options.merge) {
            // Count keys even with `--flush`, so that missing access to one database is found before another is emptied.
            if !self.occupied_slots(database)?.is_empty() && !options.flush {
                let merge =
                    if options.source_url().is_some() { "" } else { ", or --merge to keep them" };
                return Err(Failure::general(format!(
                    "the target already has keys in database {database}: add --flush to delete them first{merge}"
                )));
            }
        }
        Ok(())
    }

    /// Deletes all keys of `slots` in `databases`, and discards the buffered writes.
    pub(super) fn clear(
        &mut self,
        slots: &SlotSet,
        databases: impl IntoIterator<Item = u8>,
    ) -> Result<(), Failure> {
        self.batch.clear();
        for database in databases {
            let mut occupied = self.occupied_slots(database)?;
            occupied.retain(|&slot| slots.contains(slot));
            while !occupied.is_empty() {
                occupied = self.delete_some_keys(database, &occupied)?;
            }
        }
        Ok(())
    }

    pub(super) fn push(&mut self, write: &KeyWrite) -> Result<(), Failure> {
        let KeyWrite { database, ref key, ref content, expiry_ms } = *write;
        if let (KeyContent::String(value), 0, None) = (content, database, expiry_ms) {
            return self.push_command(CommandKind::Put, key, value);
        }
        if let KeyContent::Collection(value) = content
            && !self.is_in_use
            && let Some(call) = collections::whole_command(key, value, expiry_ms)
            && self.try_write(key, in_database(database, call))?
        {
            return Ok(());
        }
        let kinds = iter::once(CommandKind::Call).chain(iter::repeat(CommandKind::NextCall));
        write
            .commands()
            .zip(kinds)
            .try_for_each(|(call, kind)| self.push_command(kind, key, &in_database(database, call)))
    }

    /// Sends one write at once. Returns false if the target has refused it, as for lack of memory.
    fn try_write(&mut self, key: &[u8], call: Vec<u8>) -> Result<bool, Failure> {
        let Some(client) = self.client()? else { return Ok(true) };
        let ticket = client.submit(Command::Call { key, call: &call, reads: false });
        drop(call);
        match ticket.map_err(ClientError::from).and_then(|ticket| client.wait(ticket)) {
            Ok(answer) => Ok(!answer.value.starts_with(b"-")),
            Err(ClientError::Command(_) | ClientError::Rejected(_)) => Ok(false),
            Err(error) => Err(write_failure(key, error)),
        }
    }

    /// Lends the client to another thread with each full batch, so that the next is read while the target works.
    fn push_command(&mut self, kind: CommandKind, key: &[u8], body: &[u8]) -> Result<(), Failure> {
        self.batch.push(kind, key, body);
        if !self.batch.is_full() {
            return Ok(());
        }
        self.client()?;
        let mut batch = std::mem::replace(&mut self.batch, std::mem::take(&mut self.spare_batch));
        let Some(mut client) = self.client.take() else { return Ok(()) };
        let sender = thread::Builder::new().name("import-send".to_owned()).spawn(move || {
            let outcome = batch.send(&mut client);
            batch.clear();
            (client, batch, outcome)
        });
        let failure = |error| format!("the import is incomplete; cannot start a thread: {error}");
        self.sender = Some(sender.map_err(|error| Failure::general(failure(error)))?);
        Ok(())
    }

    /// Returns the client, once the batch that is being sent is durable.
    fn client(&mut self) -> Result<Option<&mut Client>, Failure> {
        if let Some(sender) = self.sender.take() {
            let (client, batch, outcome) = sender.join().expect("sending does not panic");
            (self.client, self.spare_batch) = (Some(client), batch);
            outcome?;
        }
        Ok(self.client.as_mut())
    }

    /// Submits the buffered writes, and waits until all writes are durable.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let batch = std::mem::take(&mut self.batch);
        self.client()?.map_or(Ok(()), |client| batch.send(client))
    }

    /// Sends a command to the target's function library registry. The inner error is the target's rejection.
    pub(super) fn change_libraries(
        &mut self,
        arguments: &[&[u8]],
    ) -> Result<Result<(), String>, Failure> {
        let Some(client) = self.client()? else { return Ok(Ok(())) };
        let call = &call_of([&b"REGISTRY"[..]].iter().chain(arguments));
        let ticket = client.submit(Command::CallSlot { slot: Slot::default(), call, reads: false });
        let answer = ticket.map_err(ClientError::from).and_then(|ticket| client.wait(ticket));
        match answer.and_then(Answer::into_reply).map(|reply| reply.value) {
            Ok(Reply::Error(error)) => Ok(Err(error)),
            Ok(_) => Ok(Ok(())),
            Err(error @ (ClientError::Command(_) | ClientError::Rejected(Rejection::Denied))) => {
                Ok(Err(error.to_string()))
            }
            Err(error) => Err(Failure::general(format!(
                "the import is incomplete; cannot store a function library: {error}"
            ))),
        }
    }

    /// Waits until the target has evicted some keys, if the writes so far make it do so. It answers a write before that.
    #[expect(clippy::disallowed_methods, reason = "no reply says that an eviction is due")]
    pub(super) fn await_eviction(&mut self) {
        thread::sleep(EVICTION_DELAY_MAX);
        // A call in each group's log follows what its leader has proposed. A failure shows in the count that follows.
        _ = self.count_keys_and_slots(0, Counting::ThroughLog);
    }

    /// Returns the number of keys in `databases`, or `None` if they cannot be counted.
    pub(super) fn count_keys(&mut self, databases: DatabaseFilter) -> Option<u64> {
        databases
            .databases()
            .map(|it| self.count_keys_and_slots(it, Counting::Read).ok().map(|it| it.0))
            .sum()
    }

    /// Counts how many of the (database, key) pairs are definitely absent from the target.
    pub(super) fn count_absent_keys(&mut self, keys: &[(u8, Vec<u8>)]) -> Result<usize, Failure> {
        let Some(client) = self.client()? else { return Ok(0) };
        let submit = |(database, key): &(u8, Vec<u8>)| {
            let call = &Scope::of(*database).call_of([&b"EXISTS"[..], key]);
            client.submit(Command::Call { key, call, reads: true })
        };
        let tickets: Vec<_> =
            keys.iter().map(submit).collect::<Result<_, _>>().map_err(Failure::general)?;
        let mut absent = 0;
        for ticket in tickets {
            match client.wait(ticket) {
                Ok(answer) => {
                    absent += usize::from(Reply::read(&answer.value) == Some(Reply::Integer(0)));
                }
                // Skip a key that the user has permission to write but not to read.
                Err(ClientError::Rejected(Rejection::Denied)) => {}
                Err(error) => {
                    return Err(Failure::general(format!(
                        "cannot check the imported keys: {error}"
                    )));
                }
            }
        }
        Ok(absent)
    }

    fn occupied_slots(&mut self, database: u8) -> Result<Vec<Slot>, Failure> {
        self.count_keys_and_slots(database, Counting::Read).map(|it| it.1)
    }

    /// Returns the number of keys in a database, and the slots that hold them.
    fn count_keys_and_slots(
        &mut self,
        database: u8,
        counting: Counting,
    ) -> Result<(u64, Vec<Slot>), Failure> {
        let Some(client) = self.client()? else { return Ok((0, Vec::new())) };
        let reads = counting == Counting::Read;
        let listed = if reads { SLOT_COUNT } else { 0 };
        let call = &Scope::of(database).call_of(["COUNTSLOTS", &listed.to_string()]);
        let (mut next, mut keys, mut occupied) = (Some(Slot::default()), 0, Vec::new());
        while let Some(slot) = next {
            let ticket = client.submit(Command::CallSlot { slot, call, reads });
            match await_reply(client, slot, ticket.map_err(Failure::general)?)? {
                Reply::Array(ref parts)
                    if let [end, Reply::Integer(count), Reply::Array(held)] = &parts[..] =>
                {
                    keys += count.unsigned_abs();
                    occupied.extend(held.iter().filter_map(parse_slot));
                    next = parse_slot(end);
                }
                other => return Err(slot_error(slot, format!("{other:?}"))),
            }
        }
        Ok((keys, occupied))
    }

    /// Deletes some keys from each of `slots`, and returns the slots that still have keys.
    fn delete_some_keys(&mut self, database: u8, slots: &[Slot]) -> Result<Vec<Slot>, Failure> {
        let Some(client) = self.client()? else { return Ok(Vec::new()) };
        let call = &Scope::of(database).call_of(["FLUSHSLOT"]);
        let submit = |&slot| client.submit(Command::CallSlot { slot, call, reads: false });
        let tickets: Result<Vec<_>, _> = slots.iter().map(submit).collect();
        let mut occupied = Vec::new();
        for (&slot, ticket) in slots.iter().zip(tickets.map_err(Failure::general)?) {
            match await_reply(client, slot, ticket)? {
                Reply::Integer(0) => {}
                Reply::Integer(_) => occupied.push(slot),
                other => return Err(slot_error(slot, format!("{other:?}"))),
            }
        }
        Ok(occupied)
    }
}

fn in_database(database: u8, call: Vec<u8>) -> Vec<u8> {
    if database == 0 { call } else { Scope::of(database).around(&call) }
}

fn await_reply(client: &mut Client, slot: Slot, ticket: Ticket) -> Result<Reply, Failure> {
    let reply = client.wait(ticket).and_then(Answer::into_reply);
    reply.map(|it| it.value).map_err(|error| match error {
        ClientError::Rejected(Rejection::Denied) => Failure::general(
            "the target refuses to count or delete keys: extend the rights of its user. One that is restricted \
             needs +dbsize, +flushall and --database 0",
        ),
        error => slot_error(slot, error),
    })
}

pub(super) fn parse_slot(reply: &Reply) -> Option<Slot> {
    let Reply::Integer(number) = *reply else { return None };
    Slot::new(number.try_into().ok()?)
}

fn slot_error(slot: Slot, cause: impl Display) -> Failure {
    Failure::general(format!("slot {slot} of the target: {cause}"))
}

impl KeyWrite {
    /// Returns the commands that perform this write, to be executed in order in its database.
    pub(super) fn commands(&self) -> EncodedCommandIter<'_> {
        let key = &self.key[..];
        Box::new(iter::once(match (&self.content, self.expiry_ms) {
            (KeyContent::Collection(value), expiry) => {
                return collections::to_commands(key, value, expiry);
            }
            (KeyContent::Dump(payload), expiry) => {
                collections::restore_command(key, payload, expiry)
            }
            (KeyContent::Deleted, _) => call_of([b"DEL", key]),
            (KeyContent::String(value), None) => call_of([b"SET", key, value]),
            (KeyContent::String(value), Some(expiry)) => {
                // `SET` rejects expiry times below 1, so use 1, which is also in the past.
                call_of([b"SET", key, value, b"PXAT", Decimal::new(expiry.max(1)).as_slice()])
            }
        }))
    }
}
