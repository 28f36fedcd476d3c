//! Bringing a backup up to a new cut.

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId, Slot, WallTime};
use sunstar_wire::backup::{BackupStep, FETCH_SLOTS_MAX, Fetch, Fetched, IMAGE_LIFETIME};

use crate::chain::{Chain, Cut, Damage, Identity, PART_BYTES, Writer};
use crate::cut::{Cutter, Moment};
use crate::host::{BackupError, Host, Progress, Question, Replica, ask};
use crate::rotation::Rotation;

/// A backup that cuts are added to.
pub struct Backup {
    id: u64,
    writer: Writer,
    cutter: Cutter,
    /// Each group's index at the last moment that this run has found.
    indices: VecMap<GroupId, Index>,
}

/// What is still to be copied from one source.
#[derive(Default)]
struct Task {
    slots: VecDeque<Slot>,
    /// The next piece of the first slot.
    piece: u64,
}

impl Backup {
    /// Begins a backup. Its first part is empty, and makes the identity durable before any replica hears it.
    ///
    /// # Errors
    /// If the part cannot be stored.
    pub fn create(host: &mut dyn Host, identity: Identity) -> Result<Self, BackupError> {
        let mut backup = Self::resume(Chain::of(identity));
        backup.flush(host)?;
        host.sync()?;
        Ok(backup)
    }

    /// Continues a backup whose parts have all been read into `chain`.
    pub fn resume(chain: Chain) -> Self {
        let id = chain.identity().backup;
        Self { id, writer: Writer::new(chain), cutter: Cutter::new(id), indices: VecMap::new() }
    }

    /// Finds a moment of the cluster, and stores what has changed up to it.
    ///
    /// # Errors
    /// If the cluster or the store fails.
    pub fn add_cut(&mut self, host: &mut dyn Host) -> Result<Cut, BackupError> {
        let moment = self.cutter.cut(host)?;
        self.check_continues(&moment)?;
        let copied = self.copy(host, &moment);
        // Also after a transient failure, since the caller may give up and is to keep what was copied.
        if !matches!(copied, Err(BackupError::Fatal(_))) {
            host.sync()?;
        }
        copied?;
        if self.writer.chain().is_restoring()
            && let Some(refusal) = host.refusal_amid_restore()
        {
            // The next attempt, if there is one, copies what has changed since this image.
            self.cutter.keep(host, u8::from(matches!(refusal, BackupError::Transient(_))));
            return Err(refusal);
        }
        let dates = Slot::all().zip(&moment.holders).map(|(slot, holder)| (slot, holder.1));
        let cut = self.writer.push_cut(moment.time, dates.collect());
        let cut = cut.map_err(|damage| BackupError::Fatal(damage.to_string()))?;
        self.flush(host)?;
        host.sync()?;
        self.cutter.keep(host, 1);
        Ok(cut)
    }

    /// The cuts from now on have these users and settings. The host must [`pack`](crate::pack) all further parts.
    pub fn set_roster(&mut self, roster: &[u8]) {
        self.writer.push_roster(roster);
    }

    /// Lets the replicas free their images now. A later cut must copy every changed slot whole.
    pub fn finish(self, host: &mut dyn Host) {
        self.cutter.keep(host, 0);
    }

    /// Moments are linearizable, so a log that is shorter than at the last one is of a cluster that was rebuilt or has
    /// lost writes. Its state must not become the newest cut.
    fn check_continues(&mut self, moment: &Moment) -> Result<(), BackupError> {
        for (Replica { group, .. }, image) in &moment.images {
            if self.indices.insert(*group, image.index).is_some_and(|last| image.index < last) {
                return Err(BackupError::Fatal(format!(
                    "{group} has lost writes since the last cut, as in a cluster that was rebuilt; keep this backup, and \
                     choose a new location"
                )));
            }
        }
        Ok(())
    }

    fn copy(&mut self, host: &mut dyn Host, moment: &Moment) -> Result<(), BackupError> {
        let mut tasks = self.tasks(moment);
        let mut slots_left: usize = tasks.values().map(|task| task.slots.len()).sum();
        let (mut rotation, mut renewed) = (Rotation::default(), moment.time);
        tasks.keys().for_each(|&source| rotation.push_back(source));
        while let Some(shares) = rotation.take_next(host.exchange_bytes_max()) {
            let sources: Vec<_> = shares.keys().copied().collect();
            let responses = ask(host, &sources, |source| {
                let (Task { slots, piece }, index) =
                    (&tasks[&source], moment.images[&source].index);
                let stored = |&slot| (slot, self.writer.chain().content_hash(slot));
                let slots = slots.iter().take(FETCH_SLOTS_MAX).map(stored).collect();
                let fetch = Fetch { index, bytes: shares[&source], piece: *piece, slots };
                Question::Step(self.id, BackupStep::Fetch(fetch))
            });
            let (mut paced, mut is_hurried) = (VecMap::<NodeId, usize>::new(), false);
            for (source, response) in sources.into_iter().zip(responses) {
                let task = tasks.get_mut(&source).expect("each turn has its task");
                let (response, before) = (response?, task.slots.len());
                let bytes = self.accept(host, source, task, &response.value)?;
                is_hurried |= response.is_hurried;
                *paced.entry(source.node).or_default() += bytes;
                slots_left -= before - task.slots.len();
                if task.slots.len() == before {
                    rotation.push_front(source);
                } else if !task.slots.is_empty() {
                    rotation.push_back(source);
                }
            }
            if is_hurried {
                paced.clear();
            }
            let node_bytes = paced.values().copied().max().unwrap_or(0);
            host.progress(Progress { slots_left, whole_bytes: paced.values().sum(), node_bytes })?;
            self.renew(host, &mut renewed);
        }
        Ok(())
    }

    /// Leaves out the groups whose content the backup has already.
    fn tasks(&self, moment: &Moment) -> VecMap<Replica, Task> {
        let mut tasks: VecMap<Replica, Task> = VecMap::new();
        for (slot, (source, _)) in Slot::all().zip(&moment.holders) {
            tasks.entry(*source).or_default().slots.push_back(slot);
        }
        tasks.retain(|source, task| {
            let stored = task.slots.iter().map(|&slot| self.writer.chain().content_hash(slot));
            stored.fold(0, u64::wrapping_add) != moment.images[source].content
        });
        tasks
    }

    /// Stores the pieces of one response. Returns the bytes of those that belong to whole slots.
    fn accept(
        &mut self,
        host: &mut dyn Host,
        source: Replica,
        task: &mut Task,
        response: &[u8],
    ) -> Result<usize, BackupError> {
        let fetched = Fetched::parse(response).map_err(|error| source.failed(error))?;
        let mut whole_bytes = 0;
        for bytes in fetched.pieces {
            let piece = self.writer.push_piece(bytes).map_err(|damage| corrupt(source, &damage))?;
            task.piece = if piece.is_last { 0 } else { piece.number + 1 };
            whole_bytes += if piece.from == 0 { bytes.len() } else { 0 };
            if self.writer.buffered() >= PART_BYTES {
                self.flush(host)?;
            }
        }
        task.slots.drain(..task.slots.len().min(fetched.complete.into()));
        Ok(whole_bytes)
    }

    /// Keeps the images of groups that were copied early alive through a long copy.
    fn renew(&self, host: &mut dyn Host, renewed: &mut WallTime) {
        if host.now().0.abs_diff(renewed.0) > IMAGE_LIFETIME.0 / 8 {
            *renewed = host.now();
            self.cutter.keep(host, u8::MAX);
        }
    }

    fn flush(&mut self, host: &mut dyn Host) -> Result<(), BackupError> {
        let (number, bytes) = self.writer.seal();
        host.store(number, bytes)
    }
}

/// Frames have checksums, so the fault is in the source's memory. Another attempt would meet it again, for ever.
fn corrupt(source: Replica, damage: &Damage) -> BackupError {
    let cause = source.failed(damage);
    BackupError::Fatal(format!("{cause}; restart that node, then run the command again"))
}
