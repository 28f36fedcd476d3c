//! Does the protocol's jobs on the storage.

use std::future::poll_fn;
use std::rc::Rc;

use futures_channel::mpsc;
use futures_lite::StreamExt;
use sunstar_base::{GroupId, Index, Term};

use super::records::Pacer;
use crate::api::disk_machine::SnapshotId;
use crate::api::error::{Error, Reason};
use crate::parts::{SnapshotReader, SnapshotWriter, Storage, StorageError, StoredLog};
use crate::protocol::calls::Export;
use crate::protocol::image::{Contents, Header, Image};
use crate::protocol::jobs::{Job, Loaded, Pipe, Report, Wanted};
use crate::protocol::machine::{Machine, Sink, Source};

/// Does one job of one group.
pub(super) struct Worker<'a, S> {
    pub storage: &'a S,
    pub pacer: &'a Pacer<'a>,
    pub group: GroupId,
}

impl<S: Storage> Worker<'_, S> {
    pub(super) async fn perform(self, job: Job) -> Report {
        match job {
            Job::Load(machine, wanted) => Report::Load(self.load(machine, wanted).await),
            Job::Save(header, source, wanted) => {
                Report::Save(self.save(*header, source, wanted).await)
            }
            Job::Receive(header, machine, pipe) => {
                Report::Receive(self.receive(*header, machine, pipe).await)
            }
            Job::Send(taken, pipe) => Report::Send(self.send(taken, pipe).await),
            Job::Export(export, front, source, wanted) => {
                self.export(export, front, source, wanted).await
            }
            Job::Import(header, chunks) => Report::Save(self.import(*header, chunks).await),
            Job::Spill(lane, entries) => {
                let spilled = self.storage.spill(entries).await.inspect_err(|error| {
                    tracing::warn!(group = %self.group, "keeping a follower's entries in memory: {error}");
                });
                Report::Spill(lane, spilled.unwrap_or_default())
            }
            Job::Recall(lane, request, spill) => {
                let entries = spill.read(request.from).await.inspect_err(|error| {
                    tracing::warn!(group = %self.group, "a follower needs another snapshot: {error}");
                });
                Report::Recall(lane, request, entries.unwrap_or_default())
            }
            Job::Remove => {
                Report::Remove(self.storage.remove_snapshot(self.group).await.map_err(Reason::from))
            }
        }
    }

    async fn load(
        &self,
        machine: Option<(Rc<dyn Machine>, SnapshotId)>,
        wanted: Wanted,
    ) -> Result<Option<Loaded>, Reason> {
        let Self { storage, group, .. } = *self;
        let Some(mut reader) = storage.open_snapshot(group).await? else {
            // A member stores its first snapshot before it takes part in anything.
            let is_used =
                |log: StoredLog| log.hard_state.term > Term::ZERO || !log.entries.is_empty();
            let is_lost = storage.read_log(group).await?.is_some_and(is_used);
            return if is_lost {
                Err(damaged("snapshot", group, "it is missing"))
            } else {
                Ok(None)
            };
        };
        let first =
            reader.read().await?.ok_or_else(|| damaged("snapshot", group, "it is empty"))?;
        let (header, mut bytes) = (Header::decode(&first)?, first.len() as u64);
        if header.cut.newest.base() != group {
            return Err(damaged("snapshot", group, "it is another group's"));
        }
        let mut logs = Vec::new();
        if header.contents == Contents::Tombstone {
            return Ok(Some((Image { header, bytes }, logs)));
        }
        for log in header.charter.logs(group) {
            logs.push(
                storage.read_log(log).await?.ok_or_else(|| damaged("log", log, "it is missing"))?,
            );
        }
        if let Some((machine, id)) = machine
            && needs_records(&header, machine.stored())?
        {
            let get = async || {
                wanted.check()?;
                Ok(reader.read().await?.inspect(|chunk| bytes += chunk.len() as u64))
            };
            let mut sink = machine.begin_restore(id);
            self.pacer.unpack(get, &mut *sink, header.commands).await?;
            sink.install();
            if machine.stored().is_some() {
                return Ok(Some((self.note_in_machine(header).await?, logs)));
            }
        }
        Ok(Some((Image { header, bytes }, logs)))
    }

    async fn save(
        &self,
        header: Header,
        mut source: Box<dyn Source>,
        wanted: Wanted,
    ) -> Result<Image, Reason> {
        if header.contents == Contents::InMachine {
            // The sync has begun, and its error must not get lost behind one of the storage.
            self.pacer.take(source.read()).await?;
            return self.note_in_machine(header).await;
        }
        let (mut writer, mut bytes) = (self.storage.create_snapshot(self.group).await?, 0);
        let put = async |chunk: Vec<u8>| {
            wanted.check()?;
            bytes += chunk.len() as u64;
            Ok(writer.write(&chunk).await?)
        };
        self.pacer.pack(vec![header.encode()], source, put).await?;
        writer.commit().await?;
        Ok(Image { header, bytes })
    }

    async fn receive(
        &self,
        header: Header,
        (machine, id): (Rc<dyn Machine>, SnapshotId),
        pipe: Pipe,
    ) -> Result<(Image, Box<dyn Sink>), Reason> {
        let mut copy =
            if machine.stored().is_none() { Some(self.begin(&header).await?) } else { None };
        let get = async || {
            let chunk = poll_fn(|context| pipe.poll_pop(context)).await?;
            if chunk.is_empty() {
                return Ok(None);
            }
            if let Some((writer, bytes)) = &mut copy {
                *bytes += chunk.len() as u64;
                writer.write(&chunk).await?;
            }
            Ok(Some(chunk))
        };
        let mut sink = machine.begin_restore(id);
        // A snapshot that the machine cannot read must not replace one that it can.
        self.pacer.unpack(get, &mut *sink, header.commands_in_records()).await?;
        let Some((writer, bytes)) = copy else {
            return Ok((self.note_in_machine(header).await?, sink));
        };
        writer.commit().await?;
        Ok((Image { header, bytes }, sink))
    }

    async fn send(
        &self,
        taken: Option<(Box<Header>, Box<dyn Source>)>,
        pipe: Pipe,
    ) -> Result<(), Reason> {
        let put = async |chunk| {
            pipe.push(chunk);
            poll_fn(|context| pipe.poll_room(context)).await
        };
        if let Some((header, source)) = taken {
            self.pacer.pack(vec![header.encode()], source, put).await?;
        } else {
            let reader = self.storage.open_snapshot(self.group).await?;
            let mut reader =
                reader.ok_or_else(|| damaged("snapshot", self.group, "it is missing"))?;
            while let Some(chunk) = reader.read().await? {
                put(chunk).await?;
            }
        }
        pipe.push(Vec::new());
        Ok(())
    }

    async fn export(
        &self,
        Export { mut parts, done, .. }: Export,
        front: Vec<Vec<u8>>,
        source: Box<dyn Source>,
        wanted: Wanted,
    ) -> Report {
        let mut put = async |part| {
            let has_room = poll_fn(|context| {
                wanted.check()?;
                parts.poll_ready(context).map_err(|_| Reason::Stopped)
            });
            has_room.await?;
            parts.start_send(part).or(Err(Reason::Stopped))
        };
        let exporting = async {
            self.pacer.pack(front, source, &mut put).await?;
            put(Vec::new()).await
        };
        done(exporting.await.map_err(Error::Rejected));
        Report::Export
    }

    async fn import(
        &self,
        header: Header,
        mut chunks: mpsc::Receiver<Vec<u8>>,
    ) -> Result<Image, Reason> {
        let (mut writer, mut bytes) = self.begin(&header).await?;
        loop {
            let chunk = chunks.next().await.ok_or(Reason::Stopped)?;
            if chunk.is_empty() {
                writer.commit().await?;
                return Ok(Image { header, bytes });
            }
            writer.write(&chunk).await?;
            bytes += chunk.len() as u64;
        }
    }

    /// Stores a header alone, for a state that its machine has made durable.
    async fn note_in_machine(&self, header: Header) -> Result<Image, Reason> {
        let header = Header { contents: Contents::InMachine, ..header };
        let (writer, bytes) = self.begin(&header).await?;
        writer.commit().await?;
        Ok(Image { header, bytes })
    }

    /// Begins a snapshot with its header. Returns the writer, and the bytes written.
    async fn begin(&self, header: &Header) -> Result<(S::Writer, u64), Reason> {
        let (mut writer, chunk) =
            (self.storage.create_snapshot(self.group).await?, header.encode());
        writer.write(&chunk).await?;
        Ok((writer, chunk.len() as u64))
    }
}

/// Whether a machine that has `stored` so many commands must be restored from the stored snapshot.
fn needs_records(header: &Header, stored: Option<u64>) -> Result<bool, Reason> {
    let is_in_machine = header.contents == Contents::InMachine;
    let has_records = !is_in_machine && header.cut.index > Index::ZERO;
    match stored {
        None if is_in_machine => Err(Reason::Machine(
            "the group's state is in a machine on disk: use start_on_disk".to_owned(),
        )),
        None => Ok(true),
        // The snapshot was imported, or a machine in memory took it. A crash may have followed its first load.
        Some(count) if has_records && [0, header.commands].contains(&count) => Ok(true),
        Some(count) if !has_records && count >= header.commands => Ok(false),
        Some(count) => Err(Reason::Machine(format!(
            "it has applied {count} commands, but this host's log goes on after {}. Open the right data, or empty both \
             the machine and the host's copy of the group, and the other members restore them",
            header.commands
        ))),
    }
}

fn damaged(what: &str, group: GroupId, detail: &str) -> Reason {
    StorageError::damaged(format!("the {what} of {group}"), detail).into()
}
