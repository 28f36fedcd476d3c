//! What the replicas of one core share: the log, the links, the answers, the snapshot in the making.

use std::collections::VecDeque;
use std::rc::Rc;

use sunstar_base::{GroupId, Micros, Mistake, NodeId, Time, WallTime, makes};
use sunstar_kv::Remains;
use sunstar_placement::ShardMap;
use sunstar_raft::SnapshotMeta;
use sunstar_wal::SegmentId;

use crate::clients::answers::Answers;
use crate::clients::replies::Replies;
use crate::config::ReactorConfig;
use crate::effects::{Effects, SnapshotWrite};
use crate::holdings::Holdings;
use crate::members::directory::Directory;
use crate::movement::ways::Ways;
use crate::peers::Peers;
use crate::snapshots::sendings::Sendings;
use crate::snapshots::{Install, Making};
use crate::storage::Rewriting;
use crate::storage::old_entries::OldEntries;
use crate::storage::persistence::Persistence;
use crate::storage::trailing::Trailing;

/// How long after the disk had no room for a snapshot the next may be begun.
const SNAPSHOT_RETRY_AFTER: Micros = Micros::from_secs(1);

/// Keys of states that are of no use any more that one turn frees, about: some tenths of a millisecond.
const TURN_KEYS: usize = 4_096;

/// When to look again at states that a snapshot still holds.
const HELD_FOR: Micros = Micros::from_secs(1);

/// Everything of a core but its replicas.
pub(crate) struct Core {
    pub config: ReactorConfig,
    /// The newest shard map known here. Its epoch never falls.
    pub map: Rc<ShardMap>,
    pub persistence: Persistence,
    pub peers: Peers,
    pub replies: Replies,
    pub answers: Answers,
    pub directory: Directory,
    /// By which way other groups' leaders are reached.
    pub ways: Ways,
    /// Groups whose snapshot files are to go.
    pub snapshot_removals: Vec<GroupId>,
    /// Snapshots on their way to followers.
    pub sendings: Sendings,
    /// What all replicas hold together: the sum of their `counted`.
    pub held: Holdings,
    /// Applied entries in memory.
    pub trailing: Trailing,
    /// Entries being read back from the log.
    pub old_entries: OldEntries,
    /// The segment being freed by copies.
    pub rewriting: Option<Rewriting>,
    /// A segment that cannot be read back: only snapshots can free it.
    pub unreadable: Option<SegmentId>,
    pub(crate) making: Option<Making>,
    /// Whether the piece before is written and the next one is due.
    pub(crate) piece_due: bool,
    /// No snapshot is begun before: the disk had no room for the last one.
    paused_until: Option<Time>,
    /// Received states that wait for their turn to be written.
    installs: VecDeque<(GroupId, SnapshotMeta, Install)>,
    /// Groups of which pieces of received snapshots wait to be restored, each once, in turn.
    pub restoring: VecDeque<GroupId>,
    /// States that are of no use any more and whose memory is not given back yet.
    pub remains: Remains,
    /// When to give it back.
    reclaim_at: Option<Time>,
    /// Numbers snapshots in the making and transfers.
    numbered: u64,
    /// Snapshots finished since start, for the status.
    pub snapshots: u64,
    /// Differences between replicas found since start, for the status.
    pub divergences: u64,
}

impl Core {
    pub(crate) fn new(config: ReactorConfig, persistence: Persistence) -> Self {
        let map = Rc::new(config.shard_map.clone());
        let directory = Directory::new(&map);
        let ways = Ways::new(config.seed);
        Self {
            config,
            map,
            directory,
            ways,
            snapshot_removals: Vec::new(),
            persistence,
            peers: Peers::default(),
            replies: Replies::default(),
            answers: Answers::default(),
            sendings: Sendings::default(),
            held: Holdings::default(),
            trailing: Trailing::default(),
            old_entries: OldEntries::default(),
            rewriting: None,
            unreadable: None,
            making: None,
            piece_due: false,
            paused_until: None,
            installs: VecDeque::new(),
            restoring: VecDeque::new(),
            remains: Remains::default(),
            reclaim_at: None,
            numbered: 0,
            snapshots: 0,
            divergences: 0,
        }
    }

    /// What the wall clock of a node shows, this one or another, if that is known.
    pub(crate) fn wall_of(&self, node: NodeId, now: Time) -> Option<WallTime> {
        let own = node == self.config.node;
        if own { Some(self.config.wall(now)) } else { self.peers.wall_of(node, now) }
    }

    /// Who leads `group`, as far as this core was told.
    pub(crate) fn known_leader(&self, group: GroupId) -> Option<NodeId> {
        self.directory.find(group).map(|known| known.leader)
    }

    /// A number for a transfer, unlike that of any other of this process's life.
    pub(crate) fn next_transfer(&mut self) -> u64 {
        self.numbered += 1;
        self.numbered
    }

    /// When received states are to be restored further, or memory is to be given back.
    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.restoring.is_empty() { self.reclaim_at } else { Some(Time(0)) }
    }

    /// Gives back memory of states that are of no use any more, as far as one turn may.
    pub(crate) fn reclaim(&mut self, now: Time) {
        for stream in self.sendings.take_ended() {
            self.remains.add_snapshot(stream.into_contents());
        }
        if !self.remains.is_empty() && self.reclaim_at.is_none_or(|at| at <= now) {
            let more = self.remains.free(TURN_KEYS);
            let held = !self.remains.is_empty();
            self.reclaim_at = held.then_some(if more { Time(0) } else { now + HELD_FOR });
        }
    }

    /// A received state wants to be written and installed.
    pub(crate) fn install_wanted(&mut self, group: GroupId, meta: SnapshotMeta, install: Install) {
        self.installs.push_back((group, meta, install));
    }

    /// Whether a snapshot of `group` is in the making or about to be.
    pub(crate) fn has_snapshot_under_way(&self, group: GroupId) -> bool {
        self.making.as_ref().is_some_and(|making| making.group == group)
            || self.installs.iter().any(|install| install.0 == group)
    }

    /// Whether a snapshot may be begun: none is in the making, and the disk may have room.
    pub(crate) fn can_make(&mut self, now: Time) -> bool {
        self.paused_until.take_if(|until| *until <= now);
        self.making.is_none() && self.paused_until.is_none()
    }

    /// Bytes of state that snapshots under way hold on to, as far as it is written over meanwhile.
    pub(crate) fn frozen_bytes(&self) -> u64 {
        let making = self.making.as_ref().map_or(0, |making| making.stream.frozen_bytes());
        making + self.sendings.frozen_bytes()
    }

    /// Until when no snapshot is begun, if one might be wanted.
    pub(crate) fn snapshots_pause(&self) -> Option<Time> {
        self.paused_until
    }

    /// Whether a snapshot is being written.
    pub(crate) fn makes_snapshot(&self) -> bool {
        self.making.is_some()
    }

    /// The received state that has waited longest to be written.
    pub(crate) fn next_install(&mut self) -> Option<(GroupId, SnapshotMeta, Install)> {
        self.installs.pop_front()
    }

    /// Hands the next piece of the snapshot in the making to the disk, if the one before is written.
    pub(crate) fn write_due_piece(&mut self, effects: &mut Effects) {
        let Some(making) = self.making.as_mut().filter(|_| self.piece_due) else { return };
        self.piece_due = false;
        let (bytes, last) = making.stream.next_piece();
        let offset = making.offset;
        making.offset += bytes.len() as u64;
        making.ended = last;
        effects.snapshot_writes.push(SnapshotWrite {
            snapshot: making.number,
            group: making.group,
            index: making.stream.meta.index,
            offset,
            bytes,
            last,
        });
    }

    /// A piece was written. Returns the snapshot once it is whole and durable.
    pub(crate) fn piece_written(&mut self, number: u64) -> Option<Making> {
        let ended = |making: &Making| making.ended || makes(Mistake::SnapshotDoneTooSoon);
        let making = self.making.take_if(|making| making.number == number && ended(making));
        self.snapshots += u64::from(making.is_some());
        self.piece_due = self.making.as_ref().is_some_and(|making| making.number == number);
        making
    }

    /// A piece found no room on the disk. Returns the snapshot, which will not be.
    pub(crate) fn piece_failed(&mut self, now: Time, number: u64) -> Option<Making> {
        let making = self.making.take_if(|making| making.number == number)?;
        self.piece_due = false;
        self.paused_until = Some(now + SNAPSHOT_RETRY_AFTER);
        self.persistence.give_way(making.stream.frozen_bytes());
        Some(making)
    }
}
