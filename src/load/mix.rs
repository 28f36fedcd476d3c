//! Which command comes next.

use sunstar_client::{Applied, Command};

use super::data_types::{Access, Operands, TypedLoad};
use super::keys::{KEY_SIZE, Keys, PREFIX};
use super::options::{LoadOptions, Protocol, Workload};

/// Chooses commands, seeded.
#[derive(Debug)]
pub(super) struct Mix {
    workload: Workload,
    read_percent: u32,
    /// With it, gets and puts stand for the reads and writes of that type.
    typed: Option<TypedLoad>,
    is_native: bool,
    /// Storage for a typed command.
    call: Vec<u8>,
    keys: Keys,
    random: fastrand::Rng,
    value_size: usize,
    /// Values are windows on it, so that they differ without being made one by one.
    pattern: Vec<u8>,
    /// Keys whose values have grown long enough and are to be emptied.
    to_empty: Vec<u64>,
}

/// A command chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    /// The key's number.
    pub(super) key: u64,
    pub(super) kind: Kind,
    /// Where in the pattern the value begins.
    window: usize,
    element: u32,
}

/// What is done with the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    Put,
    Append,
    /// A put of nothing: an appended value begins anew. Of a list, a trim.
    Empty,
}

/// A value that appends have made this long is emptied: otherwise a load of appends would fill any
/// memory.
const APPENDED_MAX: i64 = 1024;

/// How many different values there are.
const WINDOWS: usize = 251;

impl Mix {
    pub(super) fn new(options: &LoadOptions, typed: Option<TypedLoad>) -> Self {
        let mut random = fastrand::Rng::with_seed(options.seed);
        let length = options.value_size + WINDOWS;
        Self {
            workload: options.workload,
            read_percent: options.read_percent,
            typed,
            is_native: options.protocol == Protocol::Native,
            call: Vec::new(),
            keys: Keys::new(
                typed.map_or(PREFIX, TypedLoad::prefix),
                options.keys,
                options.distribution,
                &options.slots,
            ),
            value_size: options.value_size,
            pattern: (0..length).map(|_| random.alphanumeric() as u8).collect(),
            random,
            to_empty: Vec::new(),
        }
    }

    /// The next command of the workload.
    pub(super) fn choose(&mut self) -> Choice {
        if let Some(key) = self.to_empty.pop() {
            return Choice { key, kind: Kind::Empty, window: 0, element: 0 };
        }
        let kind = match self.workload {
            Workload::Append => Kind::Append,
            Workload::Get => Kind::Get,
            Workload::Mixed if self.random.u32(0..100) < self.read_percent => Kind::Get,
            Workload::Put | Workload::Mixed => Kind::Put,
        };
        let window = self.random.usize(0..WINDOWS);
        Choice { key: self.keys.choose(&mut self.random), kind, window, element: self.element() }
    }

    /// How many commands fill all keys.
    pub(super) fn first_writes(&self) -> u64 {
        self.keys.count().saturating_mul(self.typed.map_or(1, TypedLoad::first_writes))
    }

    /// The one of them that has this number.
    pub(super) fn first_write(&mut self, number: u64) -> Choice {
        let (key, element) = (number % self.keys.count(), number / self.keys.count());
        // An odd window would remove a set's member.
        let window = self.random.usize(0..WINDOWS) & !usize::from(self.typed.is_some());
        Choice {
            key,
            kind: Kind::Put,
            window,
            element: element.try_into().expect("below `elements`"),
        }
    }

    fn element(&mut self) -> u32 {
        self.typed.map_or(0, |typed| self.random.u32(0..typed.elements))
    }

    /// Calls `submit` with the command chosen.
    pub(super) fn command<R>(
        &mut self,
        choice: Choice,
        submit: impl FnOnce(Command<'_>) -> R,
    ) -> R {
        let key: &[u8; KEY_SIZE] = &self.keys.key(choice.key);
        let value = &self.pattern[choice.window..choice.window + self.value_size];
        if let Some(typed) = self.typed {
            let access = match choice.kind {
                Kind::Get => Access::Read,
                Kind::Put | Kind::Append => Access::Write,
                Kind::Empty => Access::Shrink,
            };
            let operands = Operands { key, value, element: choice.element, score: choice.window };
            self.call.clear();
            typed.write_call(access, self.is_native, &operands, &mut self.call);
            return submit(Command::Call { key, call: &self.call, reads: access == Access::Read });
        }
        submit(match choice.kind {
            Kind::Get => Command::Get { key },
            Kind::Put => Command::Put { key, value },
            Kind::Append => Command::Append { key, value },
            Kind::Empty => Command::Put { key, value: &[] },
        })
    }

    /// Learns from an answer.
    pub(super) fn learn(&mut self, choice: Choice, applied: &Applied<'_>) {
        let is_too_long = match (self.typed, choice.kind) {
            (Some(typed), Kind::Put) => typed.is_too_long(applied.number),
            (_, kind) => kind == Kind::Append && applied.number > APPENDED_MAX,
        };
        if is_too_long {
            self.to_empty.push(choice.key);
        }
    }
}
