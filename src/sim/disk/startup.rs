//! Startup recovery from a simulated disk. It mirrors `io::data_dir`, without real files and threads.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ClusterId, CoreId, GroupId, Incarnation, Index, NodeId};
use sunstar_placement::ShardMap;
use sunstar_reactor::map_bytes::MapBytesError;
use sunstar_reactor::{LoadedSnapshot, RecoverError, Recovered, payload_memory_budget};
use sunstar_wal::{
    self as wal, BLOCK, LogConfig, LogError, Recovery, SegmentId, Superblock, SuperblockError,
};

use super::contents::{FileContents, UnreadableBlock};
use super::snapshots::snapshots_in;
use super::volume::{FileId, FileName, Volume};
use super::{CoreFiles, Disk, end_mark};

/// The settings with which a node opens its disk.
#[derive(Clone, Copy, Debug)]
pub struct OpenSettings<'a> {
    /// The ID of the cluster that the disk belongs to.
    pub cluster_id: ClusterId,
    /// The ID of the node that the disk belongs to.
    pub node: NodeId,
    /// The shard map to use if the disk has none.
    pub fallback_map: &'a ShardMap,
    /// Whether a blank disk is formatted to join or rejoin a running cluster, rather than to create one.
    pub is_joining_cluster: bool,
    /// The number of cores.
    pub cores: u16,
    /// Bytes of each log segment.
    pub segment_bytes: u64,
    /// Whether the process crashes while it rewrites the logs for a changed core count or segment size.
    pub crashes_in_reshard: bool,
}

/// The state recovered from a disk at startup.
#[derive(Debug)]
pub struct RecoveredDisk {
    /// The disk's identity, including the incarnation and log seed for the reactors' configurations.
    pub superblock: Superblock,
    /// Whether the disk was blank.
    pub was_blank: bool,
    /// The shard map to start with.
    pub map: ShardMap,
    /// The recovered log and snapshots of each core.
    pub cores: Vec<Recovered>,
}

/// Why a node cannot start from its disk.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Neither copy of the superblock can be read.
    #[error("the superblock cannot be used: {0}")]
    Superblock(#[from] SuperblockError),
    /// A formatted directory without its superblock.
    #[error("there is a log and no superblock")]
    SuperblockMissing,
    /// The disk has no space to rewrite the logs.
    #[error("there is no room to write the logs anew for other cores or segments")]
    NoSpace,
    /// An injected crash interrupted the rewriting of the logs.
    #[error("the process died while it wrote the logs anew")]
    Crashed,
    /// The shard map cannot be read.
    #[error("the shard map cannot be read: {0}")]
    UnreadableMap(#[from] MapBytesError),
    /// A core's directory is missing.
    #[error("the directory of {0} is missing")]
    CoreMissing(CoreId),
    /// Reading a file failed with a simulated media error.
    #[error("{core} cannot read {file:?}")]
    Unreadable {
        /// The core that owns the file.
        core: CoreId,
        /// The unreadable file.
        file: FileName,
    },
    /// The log is damaged beyond repair.
    #[error("the log of {core} cannot be used: {source}")]
    Log {
        /// The core that owns the log.
        core: CoreId,
        /// The recovery error.
        source: LogError,
    },
    /// A snapshot has a format that this version does not write.
    #[error("the snapshots of {core} cannot be used: {source}")]
    Snapshot {
        /// The core that owns the snapshot.
        core: CoreId,
        /// The error from loading the snapshot.
        source: RecoverError,
    },
}

impl Disk {
    /// Opens the disk for a new process: formats it if blank, syncs the existing data, and recovers it.
    ///
    /// # Errors
    /// If the contents are unusable. No data is lost in that case.
    ///
    /// # Panics
    /// If a process is running.
    pub fn recover(&mut self, settings: &OpenSettings<'_>) -> Result<RecoveredDisk, OpenError> {
        assert!(self.in_flight_operations.is_empty(), "a process writes to it");
        let found = self.superblock()?;
        let was_blank = found.is_none();
        let superblock = found.unwrap_or_else(|| self.format(settings));
        self.root_dir.sync();
        self.select_dir_layout(&superblock)?;
        let map = self.stored_map()?.unwrap_or_else(|| settings.fallback_map.clone());
        let superblock =
            self.reshard_cores(&OpenSettings { fallback_map: &map, ..*settings }, superblock)?;
        self.select_dir_layout(&superblock)?;
        for core in self.all_core_files_mut() {
            core.sync_for_recovery();
        }
        let (superblock, cores) = self.dry_run_recovery()?;
        self.segment_bytes = superblock.segment_bytes;
        for (id, core) in (0..superblock.core_count).map(CoreId).zip(self.all_core_files_mut()) {
            core.open_segments();
            core.open_end_mark(superblock.log_config(id));
        }
        Ok(RecoveredDisk { superblock, was_blank, map, cores })
    }

    /// Returns what a start would recover now, without changing the disk.
    ///
    /// # Errors
    /// As for `recover`, and if the disk is blank.
    pub fn dry_run_recovery(&self) -> Result<(Superblock, Vec<Recovered>), OpenError> {
        let superblock = self.superblock()?.ok_or(SuperblockError::Blank)?;
        let layout = self.files_by_layout.get(&superblock.generation).map_or_default(Vec::as_slice);
        let cores = (0..superblock.core_count).map(CoreId).map(|core| {
            let files = layout.get(usize::from(core.0)).ok_or(OpenError::CoreMissing(core))?;
            let recovered = recover_core(core, &files.volume, superblock.log_config(core));
            recovered.map(|found| Recovered {
                created_by_join: superblock.initial_group_count == 0,
                ..found
            })
        });
        Ok((superblock, cores.collect::<Result<_, _>>()?))
    }

    /// Reads the superblock. Returns `None` if the disk is blank.
    pub(super) fn superblock(&self) -> Result<Option<Superblock>, OpenError> {
        let Some(file) = self.root_dir.open(FileName::Superblock) else {
            let mut cores = self.files_by_layout.values().flatten();
            let holds_log = cores.any(|core| !core.volume.is_empty());
            return if holds_log { Err(OpenError::SuperblockMissing) } else { Ok(None) };
        };
        let unread = |UnreadableBlock| OpenError::Superblock(SuperblockError::Corrupt);
        let bytes = self.root_dir.file(file).read_all().map_err(unread)?;
        let slots = bytes.split_at(bytes.len().min(BLOCK));
        Ok(Some(Superblock::decode([slots.0, slots.1])?.0))
    }

    pub(super) fn format(&mut self, settings: &OpenSettings<'_>) -> Superblock {
        let cores = (0..settings.cores).map(|_| CoreFiles::default()).collect();
        self.files_by_layout = VecMap::from_iter([(0, cores)]);
        let groups =
            if settings.is_joining_cluster { 0 } else { settings.fallback_map.groups.len() };
        let incarnation = Incarnation(self.random.u64(1..));
        let segment_salt_seed = self.random.u64(1..);
        self.put_superblock(Superblock {
            sequence: 0,
            cluster: settings.cluster_id,
            node: settings.node,
            incarnation,
            core_count: settings.cores,
            initial_group_count: u32::try_from(groups).expect("placement limits groups"),
            segment_bytes: settings.segment_bytes,
            generation: 0,
            segment_salt_seed,
            is_born_closed: false,
        })
    }

    /// Writes both superblock copies and returns the newer one. They are durable once the root directory is synced.
    pub(super) fn put_superblock(&mut self, before: Superblock) -> Superblock {
        let first = Superblock { sequence: before.sequence + 1, ..before };
        let second = Superblock { sequence: before.sequence + 2, ..before };
        let bytes = [first.encode(0), second.encode(1)].concat();
        self.write_root_file(FileName::Superblock, &bytes);
        second
    }

    /// Switches to the directory layout that the superblock names, and removes the others.
    fn select_dir_layout(&mut self, superblock: &Superblock) -> Result<(), OpenError> {
        let found = self.files_by_layout.get(&superblock.generation).map_or(0, Vec::len);
        if let Some(core) = (0..superblock.core_count).map(CoreId).nth(found) {
            return Err(OpenError::CoreMissing(core));
        }
        self.current_dir_layout = superblock.generation;
        self.files_by_layout.retain(|&layout, _| layout == superblock.generation);
        Ok(())
    }

    /// Atomically replaces a file in the data directory's root, like `io::data_dir::replace_without_dir_sync`. The rename is durable
    /// with the next directory sync.
    pub fn write_root_file(&mut self, name: FileName, bytes: &[u8]) {
        let mut contents = FileContents::default();
        contents.write_durably(0, bytes);
        contents.sync();
        self.root_dir.create(name.temporary_dir_entry(), contents);
        self.root_dir.rename(name.temporary_dir_entry(), name.final_dir_entry());
    }

    /// Makes the names in the root of the data directory durable.
    pub fn sync_root(&mut self) {
        self.root_dir.sync();
    }

    /// Reads a file in the root of the data directory. Returns `None` if it is missing or unreadable.
    pub fn read_root_file(&self, name: FileName) -> Option<Vec<u8>> {
        self.root_dir.file(self.root_dir.open(name)?).read_all().ok()
    }
}

impl CoreFiles {
    /// Syncs everything that recovery relies on: the directory, and cached writes left by the previous process.
    pub(super) fn sync_for_recovery(&mut self) {
        self.volume.remove_temporary();
        self.volume.sync();
        for file in segments_in(&self.volume).into_values() {
            self.volume.file_mut(file).sync();
        }
    }

    fn open_segments(&mut self) {
        for &segment in segments_in(&self.volume).keys() {
            self.segments.open(&self.volume, segment);
        }
    }
}

/// Recovers the log and snapshots in a core's directory.
fn recover_core(core: CoreId, volume: &Volume, config: LogConfig) -> Result<Recovered, OpenError> {
    // Use a memory budget so small that most starts leave entry payloads on disk.
    let outlines = payload_memory_budget(config.salt_seed % (8 << 10));
    let mut recovered =
        Recovered { log: read_log(core, volume, config, outlines)?, ..Recovered::default() };
    let newest: VecMap<GroupId, Index> = snapshots_in(volume).into_iter().collect();
    for (group, index) in newest {
        let name = FileName::Snapshot(group, index);
        let file = volume.file(volume.open(name).expect("just listed"));
        let bytes = file.read_all().map_err(unreadable_error(core, name))?;
        match LoadedSnapshot::load(&bytes) {
            Ok(snapshot) => recovered.snapshots.push(snapshot),
            Err(RecoverError::DamagedSnapshot(_)) => recovered.mark_snapshot_lost(group, index),
            Err(source) => return Err(OpenError::Snapshot { core, source }),
        }
    }
    Ok(recovered)
}

pub(super) fn read_log(
    core: CoreId,
    volume: &Volume,
    config: LogConfig,
    budget: wal::PayloadBudget,
) -> Result<wal::RecoveredLog, OpenError> {
    let segments = segments_in(volume);
    let log = |source| OpenError::Log { core, source };
    let mut recovery = Recovery::with_end_mark(config, &end_mark::read_end_mark(volume, config))
        .with_payload_budget(budget);
    recover_segments(core, volume, &segments, &mut recovery)?;
    if let Some(mut second) = recovery.second_pass_if_damaged() {
        recover_segments(core, volume, &segments, &mut second)?;
        recovery = second;
    }
    recovery.finish().map_err(log)
}

fn recover_segments(
    core: CoreId,
    volume: &Volume,
    segments: &VecMap<SegmentId, FileId>,
    recovery: &mut Recovery,
) -> Result<(), OpenError> {
    let log = |source| OpenError::Log { core, source };
    let mut ordered = VecSet::new();
    for (&segment, &file) in segments {
        let name = FileName::Segment(segment);
        let head = volume.file(file).read(0..BLOCK as u64).map_err(unreadable_error(core, name))?;
        let order = recovery.inspect_header(segment, &head).map_err(log)?;
        ordered.insert((order.unwrap_or(u64::MAX), segment, file));
    }
    for (_, segment, file) in ordered {
        let name = FileName::Segment(segment);
        let bytes = volume.file(file).read_all().map_err(unreadable_error(core, name))?;
        recovery.feed_segment(segment, &bytes).map_err(log)?;
    }
    Ok(())
}

fn unreadable_error(core: CoreId, file: FileName) -> impl Fn(UnreadableBlock) -> OpenError {
    move |UnreadableBlock| OpenError::Unreadable { core, file }
}

pub(super) fn segments_in(volume: &Volume) -> VecMap<SegmentId, FileId> {
    let segment = |(name, file)| match name {
        FileName::Segment(segment) => Some((segment, file)),
        _ => None,
    };
    volume.list().filter_map(segment).collect()
}
