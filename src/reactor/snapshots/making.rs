//! Writes snapshots to this core's disk, one at a time: its replicas' own states, and received ones before they are installed.

use sunstar_base::{GroupId, Time};
use sunstar_merge::Cut;
use sunstar_raft::{self as raft, SnapshotMeta};
use sunstar_wal as wal;

use super::stream::SnapshotStream;
use super::{Install, Making, Purpose};
use crate::core::Core;
use crate::effects::Effects;
use crate::host::Host;
use crate::replica::Replica;

pub(crate) fn snapshot_written(host: &mut Host, now: Time, number: u64) {
    if let Some(making) = host.core.snapshots.piece_written(number) {
        let Some(i) = host.position(making.group) else { return };
        host.touch(i);
        host.core.made(making, &mut host.replicas[i], now);
    }
}

/// The disk had no room for a snapshot: the one in the making is gone. A received one is to be sent
/// again, by whoever sent it.
pub(crate) fn snapshot_failed(host: &mut Host, now: Time, number: u64) {
    let Some(making) = host.core.snapshots.piece_failed(now, number) else { return };
    host.core.persistence.give_way(making.stream.frozen_bytes());
    if let Some(i) = host.position(making.group) {
        host.touch(i);
        host.core.not_made(making, &mut host.replicas[i]);
    }
}

impl Core {
    /// Begins to write a received state.
    pub(crate) fn make_install(
        &mut self,
        (group, meta, install): (GroupId, SnapshotMeta, Install),
        effects: &mut Effects,
    ) {
        let (identity, place) = (self.config.identity(), (meta, install.cut.clone()));
        let stream = SnapshotStream::at(identity, group, &install.machine, place);
        self.make(group, Purpose::Install(Box::new(install)), stream, effects);
    }

    /// Begins a snapshot of a replica, so that log segments can be freed.
    pub(crate) fn make_trim(&mut self, replica: &Replica, effects: &mut Effects) {
        let place = match replica.place_covered() {
            Some(covered) => (covered.clone(), None),
            None => replica.place(&self.map),
        };
        let stream = self.snapshot_of(replica, place);
        self.make(replica.group, Purpose::Trim, stream, effects);
    }

    /// A snapshot of a replica's state as it is now, and of where its logs go on.
    pub(super) fn snapshot_of(
        &self,
        replica: &Replica,
        place: (SnapshotMeta, Option<Cut>),
    ) -> SnapshotStream {
        SnapshotStream::at(self.config.identity(), replica.group, &replica.machine, place)
    }

    fn make(
        &mut self,
        group: GroupId,
        purpose: Purpose,
        stream: SnapshotStream,
        effects: &mut Effects,
    ) {
        assert!(self.snapshots.making.is_none(), "one snapshot at a time on a core");
        let number = self.next_number();
        self.snapshots.making =
            Some(Making { number, group, purpose, stream, offset: 0, ended: false });
        self.snapshots.piece_due = true;
        self.snapshots.write_due_piece(effects);
    }

    /// A snapshot found no room on the disk. One for `replica` that was received is given up.
    fn not_made(&mut self, making: Making, replica: &mut Replica) {
        if let Purpose::Install(install) = making.purpose {
            self.give_up(*install, replica);
        }
    }

    /// A received state is not installed.
    pub(crate) fn give_up(&mut self, install: Install, replica: &mut Replica) {
        let Install { from, transfer, bytes, machine, .. } = install;
        self.remains.add_machine(machine);
        replica.end_receiving(self, (from, transfer, bytes), false);
    }

    /// Takes a finished snapshot into account for `replica`.
    fn made(&mut self, making: Making, replica: &mut Replica, now: Time) {
        let SnapshotStream { meta, cut, .. } = making.stream;
        self.persistence.snapshot_made();
        match making.purpose {
            Purpose::Trim => {
                self.persistence.log_mut().trim(making.group, meta.index);
                replica.note_covered(cut);
                replica.compacted(now, meta);
            }
            Purpose::Install(install) => self.install(*install, meta, replica, now),
        }
    }

    /// Puts a received state in the place of a replica's, unless the replica has caught up by other
    /// ways meanwhile.
    fn install(&mut self, install: Install, meta: SnapshotMeta, replica: &mut Replica, now: Time) {
        let wanted = replica.raft.wants_snapshot(meta.index);
        if !wanted && replica.wants_state(meta.index) {
            return replica.heal_with(meta, install);
        }
        if !wanted {
            return self.give_up(install, replica);
        }
        let Install { from, transfer, bytes, machine, cut } = install;
        let mark = wal::SnapshotMark { index: meta.index, term: meta.term };
        self.persistence.log_mut().stage_reset(replica.group, mark);
        self.persistence.log_mut().trim(replica.group, meta.index);
        replica.install((machine, cut), meta.index, self);
        replica.step(now, raft::Input::SnapshotInstalled { from, snapshot: meta });
        replica.end_receiving(self, (from, transfer, bytes), true);
    }
}
