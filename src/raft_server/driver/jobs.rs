//! Does the protocol's jobs on the storage.

use std::future::poll_fn;
use std::rc::Rc;

use sunstar_base::{GroupId, Term};

use crate::api::error::Reason;
use crate::parts::{SnapshotReader, SnapshotWriter, Storage, StorageError, StoredLog};
use crate::protocol::image::{Header, Image, Packer, Unpacker};
use crate::protocol::jobs::{Job, Pipe, Report, Wanted};
use crate::protocol::machine::{Machine, Records, Restoring};

impl From<StorageError> for Reason {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

pub(super) async fn perform(storage: &impl Storage, group: GroupId, job: Job) -> Report {
    match job {
        Job::Load(machine, wanted) => Report::Load(load(storage, group, machine, wanted).await),
        Job::Save(header, records, wanted) => {
            Report::Save(save(storage, group, *header, records, wanted).await)
        }
        Job::Receive(header, machine, pipe) => {
            Report::Receive(receive(storage, group, *header, machine, pipe).await)
        }
        Job::Send(pipe) => Report::Send(send(storage, group, pipe).await),
        Job::Remove => Report::Remove(storage.remove_snapshot(group).await.map_err(Reason::from)),
    }
}

async fn load(
    storage: &impl Storage,
    group: GroupId,
    machine: Rc<dyn Machine>,
    wanted: Wanted,
) -> Result<Option<(Image, Vec<StoredLog>)>, Reason> {
    let Some(mut reader) = storage.open_snapshot(group).await? else {
        // A member stores its first snapshot before it takes part in anything.
        let is_used = |log: StoredLog| log.hard_state.term > Term::ZERO || !log.entries.is_empty();
        let is_lost = storage.read_log(group).await?.is_some_and(is_used);
        return if is_lost { Err(damaged("snapshot", group, "it is missing")) } else { Ok(None) };
    };
    let first = reader.read().await?.ok_or_else(|| damaged("snapshot", group, "it is empty"))?;
    let (header, mut bytes) = (Header::decode(&first)?, first.len() as u64);
    if header.cut.newest.base() != group {
        return Err(damaged("snapshot", group, "it is another group's"));
    }
    let mut unpacker = Unpacker::new(machine.begin_restore());
    while let Some(chunk) = reader.read().await? {
        wanted.check()?;
        unpacker.feed(&chunk)?;
        bytes += chunk.len() as u64;
    }
    let mut logs = Vec::new();
    for log in header.charter.logs(group) {
        logs.push(
            storage.read_log(log).await?.ok_or_else(|| damaged("log", log, "it is missing"))?,
        );
    }
    unpacker.finish()?.install();
    Ok(Some((Image { header, bytes }, logs)))
}

async fn save(
    storage: &impl Storage,
    group: GroupId,
    header: Header,
    records: Records,
    wanted: Wanted,
) -> Result<Image, Reason> {
    let mut writer = storage.create_snapshot(group).await?;
    let (mut packer, mut chunk, mut bytes) = (Packer::new(records), header.encode(), 0);
    loop {
        wanted.check()?;
        writer.write(&chunk).await?;
        bytes += chunk.len() as u64;
        if !packer.fill(&mut chunk) {
            break;
        }
    }
    writer.commit().await?;
    Ok(Image { header, bytes })
}

async fn receive(
    storage: &impl Storage,
    group: GroupId,
    header: Header,
    machine: Box<dyn Restoring>,
    pipe: Pipe,
) -> Result<(Image, Box<dyn Restoring>), Reason> {
    let mut writer = storage.create_snapshot(group).await?;
    let (mut unpacker, mut chunk, mut bytes) = (Unpacker::new(machine), header.encode(), 0);
    while !chunk.is_empty() {
        writer.write(&chunk).await?;
        bytes += chunk.len() as u64;
        chunk = poll_fn(|context| pipe.poll_pop(context)).await?;
        unpacker.feed(&chunk)?;
    }
    // A snapshot that the machine cannot read must not replace one that it can.
    let machine = unpacker.finish()?;
    writer.commit().await?;
    Ok((Image { header, bytes }, machine))
}

async fn send(storage: &impl Storage, group: GroupId, pipe: Pipe) -> Result<(), Reason> {
    let reader = storage.open_snapshot(group).await?;
    let mut reader = reader.ok_or_else(|| damaged("snapshot", group, "it is missing"))?;
    loop {
        poll_fn(|context| pipe.poll_room(context)).await?;
        let Some(chunk) = reader.read().await? else { break };
        pipe.push(chunk);
    }
    pipe.push(Vec::new());
    Ok(())
}

fn damaged(what: &str, group: GroupId, detail: &str) -> Reason {
    StorageError::damaged(format!("the {what} of {group}"), detail).into()
}
