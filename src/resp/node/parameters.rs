//! Settings that can be changed while the node runs (`CONFIG SET`). Every core has them; of two changes
//! that cross on their way between cores, the later one holds everywhere.

use sunstar_base::Time;
use sunstar_base::limits::{LONG_CALL_MAX, LONG_VALUE_MAX};

/// A setting that is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parameter {
    /// The microseconds from which on a command is slow (`slowlog-log-slower-than`); negative: no command is.
    SlowMicros,
    /// The most entries of the slow log (`slowlog-max-len`).
    SlowCommandsMax,
    /// Milliseconds from which on a command's latency is noted (`latency-monitor-threshold`); 0: never.
    LatencyMillis,
    /// Whether each command has a histogram of its latencies (`latency-tracking`).
    LatencyTracking,
    /// The most clients of the node (`maxclients`).
    ClientsMax,
    /// Seconds after which a client that says nothing is closed (`timeout`); 0: never.
    IdleSeconds,
    /// The most bytes of an argument (`proto-max-bulk-len`).
    ArgumentMax,
    /// The most bytes of a command, of a transaction, and of a pipeline that waits (`client-query-buffer-limit`).
    QueryMax,
    /// Seconds of silence after which TCP probes a new client's connection (`tcp-keepalive`); 0: never.
    KeepaliveSeconds,
    /// The most entries of `ACL LOG` (`acllog-max-len`).
    RefusalsMax,
    /// The log's level, as a position in [`LOG_LEVELS`] (`loglevel`).
    LogLevel,
    /// This and the following parameters are the parts of `client-output-buffer-limit`: see [`Class::limits`].
    NormalHard,
    NormalSoft,
    NormalSeconds,
    ReplicaHard,
    ReplicaSoft,
    ReplicaSeconds,
    PubSubHard,
    PubSubSoft,
    PubSubSeconds,
}

const COUNT: usize = Parameter::PubSubSeconds as usize + 1;

/// The upper bounds of `proto-max-bulk-len` and `client-query-buffer-limit`. `SIZE_MIN` is Redis' lower bound of both.
pub(crate) const ARGUMENT_MAX: i64 = (LONG_VALUE_MAX as u64).cast_signed();
pub(crate) const QUERY_MAX: i64 = (LONG_CALL_MAX as u64).cast_signed();
pub(crate) const SIZE_MIN: i64 = 1 << 20;

/// Redis' names for how much is logged, from most to least.
pub(crate) const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

/// The defaults that are not 0, as in Redis.
const DEFAULTS: &[(Parameter, i64)] = &[
    (Parameter::SlowMicros, 10_000),
    (Parameter::SlowCommandsMax, 128),
    (Parameter::LatencyTracking, 1),
    (Parameter::ClientsMax, 10_000),
    (Parameter::ArgumentMax, ARGUMENT_MAX),
    (Parameter::QueryMax, QUERY_MAX),
    (Parameter::KeepaliveSeconds, 300),
    (Parameter::RefusalsMax, 128),
    (Parameter::LogLevel, 2),
    (Parameter::ReplicaHard, 256 << 20),
    (Parameter::ReplicaSoft, 64 << 20),
    (Parameter::ReplicaSeconds, 60),
    (Parameter::PubSubHard, 32 << 20),
    (Parameter::PubSubSoft, 8 << 20),
    (Parameter::PubSubSeconds, 60),
];

/// A class of clients in `client-output-buffer-limit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// A client that only gets replies to its commands.
    Normal,
    /// A Redis replica. No client is one here.
    Replica,
    /// A client that subscribes, monitors, or tracks keys with `BCAST`.
    PubSub,
}

impl Class {
    pub(crate) const ALL: [Self; 3] = [Self::Normal, Self::Replica, Self::PubSub];

    /// The class's name in Redis.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Replica => "slave",
            Self::PubSub => "pubsub",
        }
    }

    /// Bytes past which a client is closed at once, bytes past which it is closed after a while, and how
    /// many seconds that is; 0: no limit.
    pub(crate) const fn limits(self) -> [Parameter; 3] {
        use Parameter::{
            NormalHard, NormalSeconds, NormalSoft, PubSubHard, PubSubSeconds, PubSubSoft,
            ReplicaHard, ReplicaSeconds, ReplicaSoft,
        };
        match self {
            Self::Normal => [NormalHard, NormalSoft, NormalSeconds],
            Self::Replica => [ReplicaHard, ReplicaSoft, ReplicaSeconds],
            Self::PubSub => [PubSubHard, PubSubSoft, PubSubSeconds],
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
    /// A client has set the value on this node, and the cluster has not stored it.
    pub(crate) is_own: bool,
}

/// The current value of each [`Parameter`].
#[derive(Clone, Debug)]
pub(crate) struct Parameters {
    values: [i64; COUNT],
    /// The stamp of the change that each value comes from.
    stamps: [Stamp; COUNT],
    are_own: [bool; COUNT],
}

impl Default for Parameters {
    fn default() -> Self {
        let mut values = [0; COUNT];
        for &(parameter, value) in DEFAULTS {
            values[parameter as usize] = value;
        }
        Self { values, stamps: [Stamp(Time(0), 0); COUNT], are_own: [false; COUNT] }
    }
}

impl Parameters {
    pub(crate) const fn get(&self, parameter: Parameter) -> i64 {
        self.values[parameter as usize]
    }

    /// The value of a parameter that is never negative.
    pub(crate) const fn amount(&self, parameter: Parameter) -> u64 {
        self.get(parameter).unsigned_abs()
    }

    /// The value of a parameter, as a size or an index.
    pub(crate) fn size(&self, parameter: Parameter) -> usize {
        usize::try_from(self.amount(parameter)).unwrap_or(usize::MAX)
    }

    /// Whether a client has set the parameter on this node, and the cluster has not stored that value.
    pub(crate) const fn is_own(&self, parameter: Parameter) -> bool {
        self.are_own[parameter as usize]
    }

    /// Whether `CONFIG SET` has changed the parameter, here or for the cluster.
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
