//! Settings that can be changed while the node runs (`CONFIG SET`). Every core has them; of two changes
//! that cross on their way between cores, the later one holds everywhere.

use sunstar_base::Time;
use sunstar_base::limits::{LONG_CALL_MAX, LONG_VALUE_MAX};

/// A setting that is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parameter {
    /// Microseconds from which on a command is slow (`slowlog-log-slower-than`); negative: none is.
    SlowMicros,
    /// Slow commands that are remembered (`slowlog-max-len`).
    SlowCommandsMax,
    /// Milliseconds from which on a command's latency is noted (`latency-monitor-threshold`); 0: never.
    LatencyMillis,
    /// Whether it is kept how long commands take (`latency-tracking`).
    LatencyTracking,
    /// Clients of the node (`maxclients`).
    ClientsMax,
    /// Seconds after which a client that says nothing is closed (`timeout`); 0: never.
    IdleSeconds,
    /// Bytes of an argument (`proto-max-bulk-len`).
    ArgumentMax,
    /// Bytes of a command, of a transaction, and of a pipeline that waits (`client-query-buffer-limit`).
    QueryMax,
    /// Seconds of silence after which a new client's system is asked whether it is there (`tcp-keepalive`); 0: never.
    KeepaliveSeconds,
    /// Refusals that are remembered (`acllog-max-len`).
    RefusalsMax,
    /// A position in [`LOG_LEVELS`] (`loglevel`).
    LogLevel,
    /// Of [`Class::limits`].
    NormalHard,
    NormalSoft,
    NormalSeconds,
    ReplicaHard,
    ReplicaSoft,
    ReplicaSeconds,
    ListenerHard,
    ListenerSoft,
    ListenerSeconds,
}

const COUNT: usize = Parameter::ListenerSeconds as usize + 1;

/// The highest values of the two limits of size, and the lowest of both, which is that of Redis.
pub(crate) const ARGUMENT_MAX: i64 = (LONG_VALUE_MAX as u64).cast_signed();
pub(crate) const QUERY_MAX: i64 = (LONG_CALL_MAX as u64).cast_signed();
pub(crate) const SIZE_MIN: i64 = 1 << 20;

/// Redis' names for how much is logged, from most to least.
pub(crate) const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

/// What Redis begins with.
const DEFAULTS: [i64; COUNT] = [
    10_000,
    128,
    0,
    1,
    10_000,
    0,
    ARGUMENT_MAX,
    QUERY_MAX,
    300,
    128,
    2,
    0,
    0,
    0,
    256 << 20,
    64 << 20,
    60,
    32 << 20,
    8 << 20,
    60,
];

/// What a client is to the limits of what it has not taken (`client-output-buffer-limit`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It asks and is answered.
    Normal,
    /// There is none.
    Replica,
    /// It is told what happens.
    Listener,
}

impl Class {
    pub(crate) const ALL: [Self; 3] = [Self::Normal, Self::Replica, Self::Listener];

    /// As Redis calls it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Replica => "slave",
            Self::Listener => "pubsub",
        }
    }

    /// Bytes past which a client is closed at once, bytes past which it is closed after a while, and how
    /// many seconds that is; 0: no limit.
    pub(crate) const fn limits(self) -> [Parameter; 3] {
        use Parameter::{
            ListenerHard, ListenerSeconds, ListenerSoft, NormalHard, NormalSeconds, NormalSoft,
            ReplicaHard, ReplicaSeconds, ReplicaSoft,
        };
        match self {
            Self::Normal => [NormalHard, NormalSoft, NormalSeconds],
            Self::Replica => [ReplicaHard, ReplicaSoft, ReplicaSeconds],
            Self::Listener => [ListenerHard, ListenerSoft, ListenerSeconds],
        }
    }
}

/// When a setting was changed, and on which core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp(pub(crate) Time, pub(crate) u16);

/// A setting's new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) parameter: Parameter,
    pub(crate) value: i64,
    pub(crate) stamp: Stamp,
    /// A client has given it to this node, and the cluster has not stored it.
    pub(crate) is_own: bool,
}

/// All of them.
#[derive(Clone, Debug)]
pub(crate) struct Parameters {
    values: [i64; COUNT],
    /// Of the change that each value comes from.
    stamps: [Stamp; COUNT],
    are_own: [bool; COUNT],
}

impl Default for Parameters {
    fn default() -> Self {
        Self { values: DEFAULTS, stamps: [Stamp(Time(0), 0); COUNT], are_own: [false; COUNT] }
    }
}

impl Parameters {
    pub(crate) const fn get(&self, parameter: Parameter) -> i64 {
        self.values[parameter as usize]
    }

    /// The same, of one that is never negative.
    pub(crate) const fn amount(&self, parameter: Parameter) -> u64 {
        self.get(parameter).unsigned_abs()
    }

    /// The same, of a number of bytes.
    pub(crate) fn size(&self, parameter: Parameter) -> usize {
        usize::try_from(self.amount(parameter)).unwrap_or(usize::MAX)
    }

    /// See [`Assignment::is_own`].
    pub(crate) const fn is_own(&self, parameter: Parameter) -> bool {
        self.are_own[parameter as usize]
    }

    /// Whether `CONFIG SET` has changed it, here or for the cluster.
    pub(crate) fn is_changed(&self, parameter: Parameter) -> bool {
        self.stamps[parameter as usize] > Stamp(Time(0), 0)
    }

    /// Sets the value that holds until `CONFIG SET` changes it.
    pub(crate) fn preset(&mut self, parameter: Parameter, value: i64) {
        self.change(Assignment { parameter, value, stamp: Stamp(Time(0), 0), is_own: false });
    }

    /// Takes a change, unless a later one was there first.
    pub(crate) fn change(&mut self, change: Assignment) {
        let at = change.parameter as usize;
        if change.stamp >= self.stamps[at] {
            (self.values[at], self.stamps[at]) = (change.value, change.stamp);
            self.are_own[at] = change.is_own;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_change_holds_whichever_comes_first() {
        let change = |value, time, core| Assignment {
            parameter: Parameter::ClientsMax,
            value,
            stamp: Stamp(Time(time), core),
            is_own: true,
        };
        let changes = [change(1, 5, 0), change(2, 5, 1), change(3, 4, 7)];
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0], [1, 0, 2]] {
            let mut parameters = Parameters::default();
            for at in order {
                parameters.change(changes[at]);
            }
            assert_eq!(parameters.get(Parameter::ClientsMax), 2, "{order:?}");
            assert_eq!(parameters.get(Parameter::IdleSeconds), 0);
        }
    }

    #[test]
    fn limits_begin_as_those_of_redis() {
        let parameters = Parameters::default();
        let limits = Class::ALL.map(|class| class.limits().map(|limit| parameters.get(limit)));
        let expected = [[0; 3], [268_435_456, 67_108_864, 60], [33_554_432, 8_388_608, 60]];
        assert_eq!(limits, expected);
    }
}
