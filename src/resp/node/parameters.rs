//! Settings that `CONFIG SET` can change at run time. Every core has a copy; of two concurrent changes, the later wins.

use sunstar_base::Time;
use sunstar_base::limits::{LONG_CALL_MAX, LONG_VALUE_MAX};

/// A numeric setting that `CONFIG SET` can change at run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parameter {
    /// The slow log's threshold in microseconds (`slowlog-log-slower-than`); negative disables the log.
    SlowLogMicros,
    /// The maximum length of the slow log (`slowlog-max-len`).
    SlowLogLenMax,
    /// The latency monitor's threshold in milliseconds (`latency-monitor-threshold`); 0 disables it.
    LatencyThresholdMs,
    /// Whether each command has a histogram of its latencies (`latency-tracking`).
    LatencyTracking,
    /// The maximum number of clients of the node (`maxclients`).
    ClientsMax,
    /// The seconds after which an idle client is closed (`timeout`); 0: never.
    ClientIdleSeconds,
    /// The maximum size in bytes of an argument (`proto-max-bulk-len`).
    ArgumentBytesMax,
    /// The maximum size in bytes of a command, a transaction or a buffered pipeline (`client-query-buffer-limit`).
    QueryBufferMax,
    /// Seconds of silence after which TCP probes a new client's connection (`tcp-keepalive`); 0: never.
    KeepaliveSeconds,
    /// The maximum length of `ACL LOG` (`acllog-max-len`).
    AclLogMax,
    /// The log's level, as a position in [`LOG_LEVELS`] (`loglevel`).
    LogLevel,
    /// The hard `client-output-buffer-limit` of normal clients. The following variants are that setting's other values.
    NormalHardLimit,
    NormalSoftLimit,
    NormalSoftSeconds,
    ReplicaHardLimit,
    ReplicaSoftLimit,
    ReplicaSoftSeconds,
    PubSubHardLimit,
    PubSubSoftLimit,
    PubSubSoftSeconds,
}

const PARAMETER_COUNT: usize = Parameter::PubSubSoftSeconds as usize + 1;

/// The upper bounds of `proto-max-bulk-len` and `client-query-buffer-limit`. `REQUEST_SIZE_LIMIT_MIN` is Redis' lower bound of both.
pub(crate) const BULK_LEN_MAX: i64 = (LONG_VALUE_MAX as u64).cast_signed();
pub(crate) const QUERY_BUFFER_MAX: i64 = (LONG_CALL_MAX as u64).cast_signed();
pub(crate) const REQUEST_SIZE_LIMIT_MIN: i64 = 1 << 20;

/// Redis' names for how much is logged, from most to least.
pub(crate) const LOG_LEVELS: [&str; 5] = ["debug", "verbose", "notice", "warning", "nothing"];

/// The defaults that are not 0, as in Redis.
const DEFAULTS: &[(Parameter, i64)] = &[
    (Parameter::SlowLogMicros, 10_000),
    (Parameter::SlowLogLenMax, 128),
    (Parameter::LatencyTracking, 1),
    (Parameter::ClientsMax, 10_000),
    (Parameter::ArgumentBytesMax, BULK_LEN_MAX),
    (Parameter::QueryBufferMax, QUERY_BUFFER_MAX),
    (Parameter::KeepaliveSeconds, 300),
    (Parameter::AclLogMax, 128),
    (Parameter::LogLevel, 2),
    (Parameter::ReplicaHardLimit, 256 << 20),
    (Parameter::ReplicaSoftLimit, 64 << 20),
    (Parameter::ReplicaSoftSeconds, 60),
    (Parameter::PubSubHardLimit, 32 << 20),
    (Parameter::PubSubSoftLimit, 8 << 20),
    (Parameter::PubSubSoftSeconds, 60),
];

/// A class of clients in `client-output-buffer-limit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientClass {
    /// A client that only gets replies to its commands.
    Normal,
    /// A Redis replica. No client is one here.
    Replica,
    /// A client that subscribes, monitors, or tracks keys with `BCAST`.
    PubSub,
}

impl ClientClass {
    pub(crate) const ALL: [Self; 3] = [Self::Normal, Self::Replica, Self::PubSub];

    /// The class's name in Redis.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Replica => "slave",
            Self::PubSub => "pubsub",
        }
    }

    /// Returns the class's hard limit, its soft limit, and the seconds for which the soft limit may be exceeded; 0: no
    /// limit.
    pub(crate) const fn limits(self) -> [Parameter; 3] {
        use Parameter::{
            NormalHardLimit, NormalSoftLimit, NormalSoftSeconds, PubSubHardLimit, PubSubSoftLimit,
            PubSubSoftSeconds, ReplicaHardLimit, ReplicaSoftLimit, ReplicaSoftSeconds,
        };
        match self {
            Self::Normal => [NormalHardLimit, NormalSoftLimit, NormalSoftSeconds],
            Self::Replica => [ReplicaHardLimit, ReplicaSoftLimit, ReplicaSoftSeconds],
            Self::PubSub => [PubSubHardLimit, PubSubSoftLimit, PubSubSoftSeconds],
        }
    }
}

/// When a setting was changed, and on which core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChangeTime(pub(crate) Time, pub(crate) u16);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ParameterChange {
    pub(crate) parameter: Parameter,
    pub(crate) value: i64,
    pub(crate) changed_at: ChangeTime,
    /// A client has set the value on this node, and the cluster has not stored it.
    pub(crate) is_node_local: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct NodeParameters {
    values: [i64; PARAMETER_COUNT],
    /// The stamp of the change that each value comes from.
    changed_at: [ChangeTime; PARAMETER_COUNT],
    is_node_local: [bool; PARAMETER_COUNT],
}

impl Default for NodeParameters {
    fn default() -> Self {
        let mut values = [0; PARAMETER_COUNT];
        for &(parameter, value) in DEFAULTS {
            values[parameter as usize] = value;
        }
        let changed_at = [ChangeTime(Time(0), 0); PARAMETER_COUNT];
        Self { values, changed_at, is_node_local: [false; PARAMETER_COUNT] }
    }
}

impl NodeParameters {
    pub(crate) const fn get(&self, parameter: Parameter) -> i64 {
        self.values[parameter as usize]
    }

    /// The value of a parameter that is never negative.
    pub(crate) const fn get_u64(&self, parameter: Parameter) -> u64 {
        self.get(parameter).unsigned_abs()
    }

    pub(crate) fn get_usize(&self, parameter: Parameter) -> usize {
        usize::try_from(self.get_u64(parameter)).unwrap_or(usize::MAX)
    }

    /// Whether a client has set the parameter on this node, and the cluster has not stored that value.
    pub(crate) const fn is_node_local(&self, parameter: Parameter) -> bool {
        self.is_node_local[parameter as usize]
    }

    /// Whether `CONFIG SET` has changed the parameter, here or for the cluster.
    pub(crate) fn is_changed(&self, parameter: Parameter) -> bool {
        self.changed_at[parameter as usize] > ChangeTime(Time(0), 0)
    }

    /// Sets the value that holds until `CONFIG SET` changes it.
    pub(crate) fn set_initial(&mut self, parameter: Parameter, value: i64) {
        let changed_at = ChangeTime(Time(0), 0);
        self.apply_change(ParameterChange { parameter, value, changed_at, is_node_local: false });
    }

    /// Applies a change, unless a later one was applied already.
    pub(crate) fn apply_change(&mut self, change: ParameterChange) {
        let at = change.parameter as usize;
        if change.changed_at >= self.changed_at[at] {
            (self.values[at], self.changed_at[at]) = (change.value, change.changed_at);
            self.is_node_local[at] = change.is_node_local;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_change_wins_in_any_arrival_order() {
        let change = |value, time, core| ParameterChange {
            parameter: Parameter::ClientsMax,
            value,
            changed_at: ChangeTime(Time(time), core),
            is_node_local: true,
        };
        let changes = [change(1, 5, 0), change(2, 5, 1), change(3, 4, 7)];
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0], [1, 0, 2]] {
            let mut parameters = NodeParameters::default();
            for at in order {
                parameters.apply_change(changes[at]);
            }
            assert_eq!(parameters.get(Parameter::ClientsMax), 2, "{order:?}");
            assert_eq!(parameters.get(Parameter::ClientIdleSeconds), 0);
        }
    }

    #[test]
    fn default_limits_match_redis() {
        let parameters = NodeParameters::default();
        let limits =
            ClientClass::ALL.map(|class| class.limits().map(|limit| parameters.get(limit)));
        let expected = [[0; 3], [268_435_456, 67_108_864, 60], [33_554_432, 8_388_608, 60]];
        assert_eq!(limits, expected);
    }
}
