//! Generates the workload's sequence of commands.

use sunstar_client::{Applied, Command};

use super::data_types::{CommandArgs, CommandKind, DataTypeWorkload};
use super::keys::{KEY_SIZE, Keys, STRING_KEY_PREFIX};
use super::options::{LoadOptions, Protocol, Workload};

/// A seeded generator of benchmark commands.
#[derive(Debug)]
pub(super) struct CommandGenerator {
    workload: Workload,
    read_percent: u32,
    /// If set, gets and puts are replaced by reads and writes of this data type.
    data_type_workload: Option<DataTypeWorkload>,
    is_native_protocol: bool,
    /// A reusable buffer for encoding a Redis command.
    buffer: Vec<u8>,
    keys: Keys,
    random: fastrand::Rng,
    value_size: usize,
    /// Random bytes that values are sliced from, so that values differ without being generated individually.
    value_pool: Vec<u8>,
    /// The keys whose values have grown too long and must be emptied or trimmed.
    keys_to_shrink: Vec<u64>,
}

/// The key, operation and value of one generated command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandPlan {
    pub(super) key_index: u64,
    pub(super) kind: CommandKind,
    /// The value's offset in `CommandGenerator::value_pool`.
    value_offset: usize,
    element_index: u32,
}

/// The length at which an appended value is reset to empty, so that the append workload cannot exhaust memory.
const VALUE_BYTES_MAX: i64 = 1024;

const DISTINCT_VALUES: usize = 251;

impl CommandGenerator {
    pub(super) fn new(options: &LoadOptions, data_type_workload: Option<DataTypeWorkload>) -> Self {
        let mut random = fastrand::Rng::with_seed(options.seed);
        let length = options.value_size + DISTINCT_VALUES;
        let prefix = data_type_workload.map_or(STRING_KEY_PREFIX, DataTypeWorkload::key_prefix);
        Self {
            workload: options.workload,
            read_percent: options.read_percent,
            data_type_workload,
            is_native_protocol: options.protocol == Protocol::Native,
            buffer: Vec::new(),
            keys: Keys::new(prefix, options.key_count, options.distribution, &options.slot_ranges),
            value_size: options.value_size,
            value_pool: (0..length).map(|_| random.alphanumeric() as u8).collect(),
            random,
            keys_to_shrink: Vec::new(),
        }
    }

    pub(super) fn plan_next_command(&mut self) -> CommandPlan {
        if let Some(key_index) = self.keys_to_shrink.pop() {
            let kind = CommandKind::ShrinkValue;
            return CommandPlan { key_index, kind, value_offset: 0, element_index: 0 };
        }
        let kind = match self.workload {
            Workload::Append => CommandKind::Append,
            Workload::Get => CommandKind::Get,
            Workload::Mixed if self.random.u32(0..100) < self.read_percent => CommandKind::Get,
            Workload::Put | Workload::Mixed => CommandKind::Put,
        };
        let value_offset = self.random.usize(0..DISTINCT_VALUES);
        let key_index = self.keys.random_index(&mut self.random);
        CommandPlan { key_index, kind, value_offset, element_index: self.random_element() }
    }

    pub(super) fn preload_write_count(&self) -> u64 {
        let writes_per_key =
            self.data_type_workload.map_or(1, DataTypeWorkload::preload_writes_per_key);
        self.keys.count().saturating_mul(writes_per_key)
    }

    pub(super) fn plan_preload_write(&mut self, number: u64) -> CommandPlan {
        let (key_index, element_index) = (number % self.keys.count(), number / self.keys.count());
        // With a Redis data type, use an even `value_offset`: an odd one makes the set workload send `SREM`.
        let value_offset =
            self.random.usize(0..DISTINCT_VALUES) & !usize::from(self.data_type_workload.is_some());
        let element_index = element_index.try_into().expect("below `elements_per_key`");
        let appends = self.workload == Workload::Append;
        let kind = if appends { CommandKind::ShrinkValue } else { CommandKind::Put };
        CommandPlan { key_index, kind, value_offset, element_index }
    }

    fn random_element(&mut self) -> u32 {
        self.data_type_workload.map_or(0, |it| self.random.u32(0..it.elements_per_key))
    }

    /// Builds the command that `choice` describes, and passes it to `submit`.
    pub(super) fn build_and_submit<R>(
        &mut self,
        choice: CommandPlan,
        submit: impl FnOnce(Command<'_>) -> R,
    ) -> R {
        let key: &[u8; KEY_SIZE] = &self.keys.key(choice.key_index);
        let value = &self.value_pool[choice.value_offset..choice.value_offset + self.value_size];
        if let Some(typed) = self.data_type_workload {
            let CommandPlan { kind, element_index, value_offset: score, .. } = choice;
            let operands = CommandArgs { key, value, element_index, score };
            self.buffer.clear();
            typed.encode_command(kind, self.is_native_protocol, &operands, &mut self.buffer);
            let reads = kind == CommandKind::Get;
            return submit(Command::Call { key, call: &self.buffer, reads });
        }
        submit(match choice.kind {
            CommandKind::Get => Command::Get { key },
            CommandKind::Put => Command::Put { key, value },
            CommandKind::Append => Command::Append { key, value },
            CommandKind::ShrinkValue => Command::Put { key, value: &[] },
        })
    }

    /// Schedules a key for shrinking if the reply shows that its value is too long.
    pub(super) fn handle_reply(&mut self, choice: CommandPlan, applied: &Applied<'_>) {
        let is_too_long = match (self.data_type_workload, choice.kind) {
            (Some(type_workload), CommandKind::Put) => {
                type_workload.needs_list_trim(applied.number)
            }
            (_, kind) => kind == CommandKind::Append && applied.number > VALUE_BYTES_MAX,
        };
        if is_too_long {
            self.keys_to_shrink.push(choice.key_index);
        }
    }
}
