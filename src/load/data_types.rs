//! Benchmark workloads for Redis data types and scripts.

use sunstar_base::call::push_argument;

use super::keys::KeyNamePrefix;

/// The Redis data type, or Lua script, that a workload exercises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DataType {
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    Script,
}

/// A workload on one Redis data type. Each key holds about `elements_per_key` elements.
#[derive(Clone, Copy, Debug)]
pub(super) struct DataTypeWorkload {
    pub(super) data_type: DataType,
    pub(super) elements_per_key: u32,
}

pub(super) struct CommandArgs<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// The element's index, less than `DataTypeWorkload::elements_per_key`.
    pub(super) element_index: u32,
    pub(super) score: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandKind {
    Get,
    Put,
    Append,
    /// Empties a string that appends have made too long, or trims a list, to keep value sizes bounded.
    ShrinkValue,
}

const WRITING_SCRIPT: &[u8] =
    b"redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])";
const READING_SCRIPT: &[u8] = b"return redis.call('GET', KEYS[1])";

impl DataTypeWorkload {
    /// Returns the key prefix. Each type has its own, so that different workloads can run on the same cluster.
    pub(super) const fn key_prefix(self) -> KeyNamePrefix {
        match self.data_type {
            DataType::Hash => b"loadh",
            DataType::List => b"loadl",
            DataType::Set => b"loads",
            DataType::SortedSet => b"loadz",
            DataType::Stream => b"loadx",
            DataType::Script => b"load-",
        }
    }

    /// Encodes a command into `call`. With `is_native`, scripts use the internal `RUN` command instead of `EVAL`.
    pub(super) fn encode_command(
        self,
        kind: CommandKind,
        is_native: bool,
        CommandArgs { key, value, element_index, score }: &CommandArgs<'_>,
        call: &mut Vec<u8>,
    ) {
        let mut numbers = [itoa::Buffer::new(); 2];
        let [first, second] = &mut numbers;
        let name = first.format(*element_index).as_bytes();
        let words: &[&[u8]] = match (self.data_type, kind) {
            (DataType::Hash, CommandKind::Get) => &[b"HGET", key, name],
            (DataType::Hash, _) => &[b"HSET", key, name, value],
            (DataType::List, CommandKind::Get) => &[b"LINDEX", key, name],
            (DataType::List, CommandKind::ShrinkValue) => {
                &[b"LTRIM", key, b"0", second.format(self.elements_per_key - 1).as_bytes()]
            }
            (DataType::List, _) => &[b"LPUSH", key, value],
            (DataType::Set, CommandKind::Get) => &[b"SISMEMBER", key, name],
            (DataType::Set, _) if score % 2 == 0 => &[b"SADD", key, name],
            (DataType::Set, _) => &[b"SREM", key, name],
            (DataType::SortedSet, CommandKind::Get) => &[b"ZRANK", key, name],
            (DataType::SortedSet, _) => &[b"ZADD", key, second.format(*score).as_bytes(), name],
            (DataType::Stream, CommandKind::Get) => &[b"XLEN", key],
            (DataType::Stream, _) => {
                let length = second.format(self.elements_per_key).as_bytes();
                &[b"XADD", key, b"MAXLEN", length, b"*", b"field", value]
            }
            (DataType::Script, CommandKind::Get) if is_native => {
                &[b"RUN_RO", b"", b"", b"", READING_SCRIPT, b"1", key]
            }
            (DataType::Script, _) if is_native => {
                &[b"RUN", b"", b"", b"", WRITING_SCRIPT, b"1", key, value]
            }
            (DataType::Script, CommandKind::Get) => &[b"EVAL_RO", READING_SCRIPT, b"1", key],
            (DataType::Script, _) => &[b"EVAL", WRITING_SCRIPT, b"1", key, value],
        };
        for word in words {
            push_argument(call, word);
        }
    }

    /// Returns the number of writes needed to preload one key.
    pub(super) fn preload_writes_per_key(self) -> u64 {
        if self.data_type == DataType::Script { 1 } else { self.elements_per_key.into() }
    }

    /// Returns whether a list needs trimming after a write returned `length`.
    pub(super) fn needs_list_trim(self, length: i64) -> bool {
        self.data_type == DataType::List && length > self.elements_per_key.into()
    }
}
