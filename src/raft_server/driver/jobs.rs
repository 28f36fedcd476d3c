//! Runs the protocol's background jobs against the storage.

use std::future::poll_fn;
use std::rc::Rc;

use futures_channel::mpsc;
use futures_lite::StreamExt;
use sunstar_base::{GroupId, Index, Term};

use super::records::JobPacer;
use super::trail;
use crate::api::disk_machine::SnapshotId;
use crate::api::error::{Error, Reason};
use crate::parts::{SnapshotReader, SnapshotWriter, Storage, StorageError, StoredLog};
use crate::protocol::calls::ExportRequest;
use crate::protocol::jobs::{CancelToken, Job, JobResult, LoadedGroup, SnapshotChunkPipe};
use crate::protocol::machine::{Machine, RecordSink, RecordSource};
use crate::protocol::snapshot::{SnapshotBodyKind, SnapshotHeader, StoredSnapshot};

/// Runs one background job of one group.
pub(super) struct JobWorker<'a, S> {
    pub storage: &'a S,
    pub pacer: &'a JobPacer<'a>,
    pub group: GroupId,
}

impl<S: Storage> JobWorker<'_, S> {
    pub(super) async fn run_job(self, job: Job) -> JobResult {
        match job {
            Job::LoadGroup(machine, wanted) => {
                JobResult::LoadGroup(self.load_group(machine, wanted).await)
            }
            Job::SaveSnapshot(header, source, wanted) => {
                JobResult::SaveSnapshot(self.save_snapshot(*header, source, wanted).await)
            }
            Job::ReceiveSnapshot(header, (machine, id), pipe) => {
                JobResult::ReceiveSnapshot(self.receive_snapshot(*header, machine, id, pipe).await)
            }
            Job::SendSnapshot(taken, pipe) => {
                JobResult::SendSnapshot(self.send_snapshot(taken, pipe).await)
            }
            Job::Export(export, front, source, wanted) => {
                self.export(export, front, source, wanted).await
            }
            Job::ImportSnapshot(header, chunks) => {
                JobResult::SaveSnapshot(self.import_snapshot(*header, chunks).await)
            }
            Job::WriteTrail { lane, name, entries, may_spill } => JobResult::WriteTrail(
                lane,
                trail::write(self.storage, name, entries, may_spill).await,
            ),
            Job::ReadTrail(lane, request, part) => {
                let entries = trail::read(self.storage, part, request.from).await;
                JobResult::ReadTrail(lane, request, entries)
            }
            Job::RemoveTrail(lane, parts) => {
                trail::remove(self.storage, parts).await;
                JobResult::RemoveTrail(lane)
            }
            Job::RemoveSnapshot => {
                self.remove_trails().await;
                let removed = self.storage.remove_snapshot(self.group).await;
                JobResult::RemoveSnapshot(removed.map_err(Reason::from))
            }
        }
    }

    async fn remove_trails(&self) {
        trail::remove(self.storage, trail::list(self.storage, self.group).await).await;
    }

    async fn load_group(
        &self,
        machine: Option<(Rc<dyn Machine>, SnapshotId)>,
        wanted: CancelToken,
    ) -> Result<Option<LoadedGroup>, Reason> {
        let Self { storage, group, .. } = *self;
        let Some(mut reader) = storage.open_snapshot(group).await? else {
            // A member stores a snapshot before it logs a term or entry, so either without a snapshot means lost data.
            let is_used =
                |log: StoredLog| log.hard_state.term > Term::ZERO || !log.entries.is_empty();
            if storage.read_log(group).await?.is_some_and(is_used) {
                return Err(damage_error("snapshot", group, "it is missing"));
            }
            return Ok(None);
        };
        let first =
            reader.read().await?.ok_or_else(|| damage_error("snapshot", group, "it is empty"))?;
        let (header, mut bytes) = (SnapshotHeader::decode(&first)?, first.len() as u64);
        if header.cut.newest.base() != group {
            return Err(damage_error("snapshot", group, "it is another group's"));
        }
        let mut logs = Vec::new();
        if header.body_kind == SnapshotBodyKind::Tombstone {
            return Ok(Some((StoredSnapshot { header, bytes }, logs, Vec::new())));
        }
        for log in header.founding_record.raft_log_ids(group) {
            let stored_log = storage.read_log(log).await?;
            logs.push(stored_log.ok_or_else(|| damage_error("log", log, "it is missing"))?);
        }
        let parts = trail::list(storage, group).await;
        if let Some((machine, id)) = machine
            && needs_restore(&header, machine.stored())?
        {
            let get = async || {
                wanted.check_cancelled()?;
                Ok(reader.read().await?.inspect(|chunk| bytes += chunk.len() as u64))
            };
            let mut sink = machine.begin_restore(id, header.disk_session_rows());
            self.pacer.unpack_records(get, &mut *sink, header.command_count).await?;
            sink.install();
            if machine.stored().is_some() {
                return Ok(Some((self.save_header_only_snapshot(header).await?, logs, parts)));
            }
        }
        Ok(Some((StoredSnapshot { header, bytes }, logs, parts)))
    }

    async fn save_snapshot(
        &self,
        header: SnapshotHeader,
        mut source: Box<dyn RecordSource>,
        wanted: CancelToken,
    ) -> Result<StoredSnapshot, Reason> {
        if header.body_kind == SnapshotBodyKind::KeptByOnDiskMachine {
            // This read waits for the state machine's disk sync. Do it first, so no storage error masks its failure.
            self.pacer.run_step(source.read()).await?;
            return self.save_header_only_snapshot(header).await;
        }
        if header.body_kind == SnapshotBodyKind::Tombstone {
            self.remove_trails().await;
        }
        let (mut writer, mut bytes) = (self.storage.create_snapshot(self.group).await?, 0);
        let put = async |chunk: Vec<u8>| {
            wanted.check_cancelled()?;
            bytes += chunk.len() as u64;
            Ok(writer.write(&chunk).await?)
        };
        self.pacer.pack_records(vec![header.encode()], source, put).await?;
        writer.commit().await?;
        Ok(StoredSnapshot { header, bytes })
    }

    async fn receive_snapshot(
        &self,
        header: SnapshotHeader,
        machine: Rc<dyn Machine>,
        id: SnapshotId,
        pipe: SnapshotChunkPipe,
    ) -> Result<(StoredSnapshot, Box<dyn RecordSink>), Reason> {
        let next_chunk = async || poll_fn(|context| pipe.poll_pop(context)).await;
        let (is_on_disk, first) = (machine.stored().is_some(), next_chunk().await?);
        let mut copy = if !is_on_disk {
            Some(self.begin_snapshot(&header).await?)
        } else if header.has_sessions_from_memory(&first) {
            // The machine stores the records and the sessions in two steps. After a crash in between, a start repeats
            // both from this copy, which is committed before the first.
            let body_kind = SnapshotBodyKind::LoadingToDisk;
            Some(self.begin_snapshot(&SnapshotHeader { body_kind, ..header.clone() }).await?)
        } else {
            None
        };
        let mut first = Some(first);
        let get = async || {
            let chunk = if let Some(first) = first.take() { first } else { next_chunk().await? };
            if chunk.is_empty() {
                if let Some((writer, _)) = copy.take_if(|_| is_on_disk) {
                    writer.commit().await?;
                }
                return Ok(None);
            }
            if let Some((writer, bytes)) = &mut copy {
                *bytes += chunk.len() as u64;
                writer.write(&chunk).await?;
            }
            Ok(Some(chunk))
        };
        let mut sink = machine.begin_restore(id, header.disk_session_rows());
        // Restore before committing, so that an unreadable snapshot never replaces a readable one.
        self.pacer.unpack_records(get, &mut *sink, header.applied_command_count()).await?;
        let Some((writer, bytes)) = copy else {
            return Ok((self.save_header_only_snapshot(header).await?, sink));
        };
        writer.commit().await?;
        Ok((StoredSnapshot { header, bytes }, sink))
    }

    async fn send_snapshot(
        &self,
        taken: Option<(Box<SnapshotHeader>, Box<dyn RecordSource>)>,
        pipe: SnapshotChunkPipe,
    ) -> Result<(), Reason> {
        let put = async |chunk| {
            pipe.push(chunk);
            poll_fn(|context| pipe.poll_capacity(context)).await
        };
        if let Some((header, source)) = taken {
            self.pacer.pack_records(vec![header.encode()], source, put).await?;
        } else {
            let reader = self.storage.open_snapshot(self.group).await?;
            let mut reader =
                reader.ok_or_else(|| damage_error("snapshot", self.group, "it is missing"))?;
            while let Some(chunk) = reader.read().await? {
                put(chunk).await?;
            }
        }
        pipe.push(Vec::new());
        Ok(())
    }

    async fn export(
        &self,
        ExportRequest { mut chunk_sender, on_done: done, .. }: ExportRequest,
        front: Vec<Vec<u8>>,
        source: Box<dyn RecordSource>,
        wanted: CancelToken,
    ) -> JobResult {
        let mut put = async |part| {
            let has_capacity = poll_fn(|context| {
                wanted.check_cancelled()?;
                chunk_sender.poll_ready(context).map_err(|_| Reason::Stopped)
            });
            has_capacity.await?;
            chunk_sender.start_send(part).or(Err(Reason::Stopped))
        };
        let exporting = async {
            self.pacer.pack_records(front, source, &mut put).await?;
            put(Vec::new()).await
        };
        done(exporting.await.map_err(Error::Rejected));
        JobResult::Export
    }

    async fn import_snapshot(
        &self,
        header: SnapshotHeader,
        mut chunks: mpsc::Receiver<Vec<u8>>,
    ) -> Result<StoredSnapshot, Reason> {
        let (mut writer, mut bytes) = self.begin_snapshot(&header).await?;
        loop {
            let chunk = chunks.next().await.ok_or(Reason::Stopped)?;
            if chunk.is_empty() {
                writer.commit().await?;
                return Ok(StoredSnapshot { header, bytes });
            }
            writer.write(&chunk).await?;
            bytes += chunk.len() as u64;
        }
    }

    /// Stores a header-only snapshot, for a state that an on-disk machine has made durable.
    async fn save_header_only_snapshot(
        &self,
        header: SnapshotHeader,
    ) -> Result<StoredSnapshot, Reason> {
        let header = SnapshotHeader { body_kind: SnapshotBodyKind::KeptByOnDiskMachine, ..header };
        let (writer, bytes) = self.begin_snapshot(&header).await?;
        writer.commit().await?;
        Ok(StoredSnapshot { header, bytes })
    }

    /// Begins a snapshot with its header. Returns the writer, and the bytes written.
    async fn begin_snapshot(&self, header: &SnapshotHeader) -> Result<(S::Writer, u64), Reason> {
        let (mut writer, chunk) =
            (self.storage.create_snapshot(self.group).await?, header.encode());
        writer.write(&chunk).await?;
        Ok((writer, chunk.len() as u64))
    }
}

/// Whether to load the snapshot into the state machine. If that machine keeps its own state on disk, `stored` is the
/// number of commands that it has already applied.
fn needs_restore(header: &SnapshotHeader, stored: Option<u64>) -> Result<bool, Reason> {
    let is_in_machine = header.body_kind == SnapshotBodyKind::KeptByOnDiskMachine;
    let has_records = !is_in_machine && header.cut.index > Index::ZERO;
    let is_loading = header.body_kind == SnapshotBodyKind::LoadingToDisk;
    match stored {
        Some(_) if is_loading => Ok(true),
        None if is_in_machine || is_loading => Err(Reason::Machine(
            "the group's state is in a machine on disk: use start_on_disk".to_owned(),
        )),
        None => Ok(true),
        // The snapshot contains the full state, as it was imported or taken by an in-memory state machine. So load it
        // into the on-disk machine, even if that was already done once before a crash.
        Some(count) if has_records && [0, header.command_count].contains(&count) => Ok(true),
        Some(count) if !has_records && count >= header.command_count => Ok(false),
        Some(count) => Err(Reason::Machine(format!(
            "it has applied {count} commands, but this host's log goes on after {}. Open the right data, or empty both \
             the machine and the host's copy of the group, and the other members restore them",
            header.command_count
        ))),
    }
}

fn damage_error(what: &str, group: GroupId, detail: &str) -> Reason {
    StorageError::damaged(format!("the {what} of {group}"), detail).into()
}
