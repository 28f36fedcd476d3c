//! The kinds of faults, and counters for them.

use std::fmt;

/// Generates the `Fault` enum, its list of variants and their names from one table.
macro_rules! faults {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)+) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[$doc])* $kind,)+
        }

        impl Fault {
            /// All kinds of faults.
            pub const ALL: &[Self] = &[$(Self::$kind,)+];

            /// Returns the fault's name, as used in reports and flags.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }
        }
    };
}

faults! {
    /// A process crashes between any two of its I/O actions.
    Crash = "crash",
    /// All processes die at once.
    CrashAll = "crash-all",
    /// A machine loses power. Any data that was not durable may be lost.
    PowerLoss = "power-loss",
    /// All machines lose their power at once.
    PowerLossAll = "power-loss-all",
    /// A process is paused for a while.
    Pause = "pause",
    /// A core's event loop stalls for a while.
    Stall = "stall",
    /// A process shuts down gracefully, handing over its leaderships.
    Stop = "stop",
    /// All traffic between two sets of nodes is blocked.
    Partition = "partition",
    /// Two sets of nodes are connected only through one node.
    Bridge = "bridge",
    /// Traffic between nodes is blocked in one direction.
    OneWayCut = "one-way-cut",
    /// A node is repeatedly disconnected and reconnected.
    Flap = "flap",
    /// A connection breaks.
    Break = "break",
    /// Packets are late, lost, and out of order for a while.
    BadWeather = "bad-weather",
    /// A node's clock runs at another rate.
    ClockRate = "clock-rate",
    /// A node's clock jumps ahead.
    ClockJump = "clock-jump",
    /// A node's wall clock is set.
    ClockSet = "clock-set",
    /// An administrator moves a leader.
    Transfer = "transfer",
    /// An administrator changes a group's members.
    Reconfigure = "reconfigure",
    /// An administrator adds groups.
    Join = "join",
    /// An administrator moves all slots off a group.
    Leave = "leave",
    /// An administrator moves slots.
    Move = "move",
    /// An administrator adds a node.
    AddNode = "add-node",
    /// An administrator drains a node of its replicas.
    Drain = "drain",
    /// An administrator lets a draining node hold replicas again.
    Undrain = "undrain",
    /// A drained node is removed, and switched off.
    RemoveNode = "remove-node",
    /// A group that has left is removed from the map.
    Forget = "forget",
    /// A process's cores cannot forward client commands to each other for a while.
    MeshFull = "mesh-full",
    /// A disk is out of space for a while.
    DiskFull = "disk-full",
    /// A disk is slow for a while.
    DiskSlow = "disk-slow",
    /// A disk completes nothing for a while.
    DiskHeld = "disk-held",
    /// A log write fails.
    WriteError = "write-error",
    /// A node is restarted with a different number of cores.
    CoresChange = "cores-change",
    /// A bit changes on a disk.
    BitRot = "bit-rot",
    /// A disk cannot read a block.
    SectorUnreadable = "sector-unreadable",
    /// A log write is acknowledged but not stored.
    WriteLost = "write-lost",
    /// A log write is acknowledged but stored at the wrong position.
    WriteMisdirected = "write-misdirected",
    /// A core's directory is empty, as if it had never been written to.
    DiskForgot = "disk-forgot",
    /// A node's disk is replaced with a blank one.
    DiskLost = "disk-lost",
    /// A node cannot start from its damaged disk, which is then replaced.
    StartRefused = "start-refused",
    /// A power loss destroyed a sector of an unfinished write.
    SectorTorn = "sector-torn",
    /// A power loss undid an unsynced directory change.
    NameLost = "name-lost",
    /// A packet was lost, and sent again late.
    PacketResent = "packet-resent",
    /// A batch of peer messages was lost.
    BatchLost = "batch-lost",
    /// A batch of peer messages was duplicated.
    BatchDoubled = "batch-doubled",
    /// A batch of peer messages overtook an earlier one.
    BatchOvertaken = "batch-overtaken",
    /// A packet was held up by a partition.
    PacketStalled = "packet-stalled",
    /// A bit is flipped in the bytes that a client sends.
    FlippedBit = "flipped-bit",
    /// All machines are suspended for longer than an idle session lasts.
    Suspend = "suspend",
    /// A group's session table is full.
    SessionsFull = "sessions-full",
    /// A majority of the nodes is lost, and an operator runs `recover-quorum`.
    QuorumLost = "quorum-lost",
    /// A group is permanently lost.
    GroupLost = "group-lost",
}

impl Fault {
    /// Whether the fault is never scheduled at random, but results from other faults or from a lasting-fault run.
    pub const fn is_never_randomly_scheduled(self) -> bool {
        matches!(
            self,
            Self::Undrain
                | Self::RemoveNode
                | Self::Forget
                | Self::StartRefused
                | Self::SectorTorn
                | Self::NameLost
                | Self::PacketResent
                | Self::BatchLost
                | Self::BatchDoubled
                | Self::BatchOvertaken
                | Self::PacketStalled
                | Self::SessionsFull
                | Self::QuorumLost
                | Self::GroupLost
        )
    }
}

/// The number of occurrences of each kind of fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultCounts {
    counts: Vec<u64>,
}

impl FaultCounts {
    pub(super) fn increment(&mut self, fault: Fault) {
        self.add(fault, 1);
    }

    pub(super) fn add(&mut self, fault: Fault, count: u64) {
        self.counts[fault as usize] += count;
    }

    /// Returns how often `fault` occurred.
    pub fn get(&self, fault: Fault) -> u64 {
        self.counts[fault as usize]
    }

    /// Iterates over all kinds of faults with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (Fault, u64)> {
        Fault::ALL.iter().map(|&fault| (fault, self.get(fault)))
    }

    /// Returns the total number of faults.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

impl Default for FaultCounts {
    fn default() -> Self {
        Self { counts: vec![0; Fault::ALL.len()] }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_counted_by_kind_and_have_unique_names() {
        let mut counts = FaultCounts::default();
        counts.increment(Fault::Crash);
        counts.add(Fault::Break, 3);
        assert_eq!((counts.get(Fault::Crash), counts.get(Fault::Break), counts.total()), (1, 3, 4));
        let names: std::collections::BTreeSet<_> = Fault::ALL.iter().map(|it| it.name()).collect();
        assert_eq!(names.len(), Fault::ALL.len());
    }
}
