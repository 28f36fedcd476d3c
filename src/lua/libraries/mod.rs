//! The libraries that Redis adds to Lua, and replacements for the functions of Lua that rely on the C library.
//!
//! General JSON and `MessagePack` crates would not do: scripts depend on the exact bytes, extensions and error
//! messages of these libraries, and each step must be charged.

mod bit;
mod json;
mod math;
mod message_pack;
mod os;
mod redis;
mod registry;
mod string;
mod structs;

use crate::Host;
use crate::binding::{self, Heap, NativeResult, Table, Value};
use crate::native::{Arguments, CostModel, MeteredHeap, Result};

type FunctionTable = &'static [(&'static str, fn(&mut LibraryState, Arguments) -> Result)];

/// A set of library functions that are installed together. Also an index into [`LIBRARIES`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LibraryKind {
    Bit,
    Json,
    Math,
    MessagePack,
    Redis,
    RedisEvalOnly,
    FunctionLoad,
    String,
    Struct,
    Os,
}

const LIBRARIES: [FunctionTable; 10] = [
    bit::FUNCTIONS,
    json::FUNCTIONS,
    math::FUNCTIONS,
    message_pack::FUNCTIONS,
    redis::FUNCTIONS,
    redis::EVAL_ONLY_FUNCTIONS,
    &[("log", redis::log), ("register_function", registry::register)],
    string::FUNCTIONS,
    structs::FUNCTIONS,
    os::FUNCTIONS,
];

/// The mutable state of the library functions during one script run.
pub(crate) struct LibraryState<'a> {
    cost_model: CostModel,
    /// The server that executes commands; `None` during `FUNCTION LOAD`.
    host: Option<&'a mut dyn Host>,
    buffers: &'a mut CallBuffers,
    /// The script's instruction limit, including all increases so far.
    pub(crate) instruction_limit: u64,
    /// Whether the script has selected RESP3 with `redis.setresp`.
    pub(crate) is_resp3: bool,
    pub(crate) registry: registry::Registry,
    rng: math::Random,
    /// Settings by instance of `cjson`; empty until it is used.
    json_settings: Vec<json::Settings>,
    /// The `cjson` instance of the running library function: 0 unless it was created by `cjson.new`.
    json_instance_index: usize,
}

/// Scratch buffers for `redis.call`, reused across calls and runs.
#[derive(Default)]
pub(crate) struct CallBuffers {
    /// The command's uppercase name, and its numeric arguments formatted as text.
    argument_text: Vec<u8>,
    reply: Vec<u8>,
}

impl CallBuffers {
    pub(crate) fn clear(&mut self, capacity_max: usize) {
        for buffer in [&mut self.argument_text, &mut self.reply] {
            buffer.clear();
            buffer.shrink_to(capacity_max);
        }
    }
}

impl<'a> LibraryState<'a> {
    pub(crate) fn new(
        cost_model: CostModel,
        buffers: &'a mut CallBuffers,
        host: Option<&'a mut dyn Host>,
        seed: u64,
    ) -> Self {
        Self {
            cost_model,
            host,
            buffers,
            instruction_limit: 0,
            is_resp3: false,
            registry: registry::Registry::default(),
            rng: math::Random::new(seed),
            json_settings: Vec::new(),
            json_instance_index: 0,
        }
    }

    /// Returns the host's present limit on the script's reply, if it sets one.
    pub(crate) fn reply_bytes_max(&self) -> Option<usize> {
        self.host.as_ref()?.reply_max()
    }
}

impl binding::NativeFunctions for LibraryState<'_> {
    /// Dispatches to the library function that [`install_library`] registered as `number`.
    fn call<'v>(&mut self, heap: Heap<'v>, number: usize, values: &[Value<'v>]) -> NativeResult {
        let meter = &MeteredHeap::new(heap, self.cost_model);
        self.json_instance_index = number >> 16;
        let function = LIBRARIES[number >> 8 & 0xff][number & 0xff].1;
        meter.finish_call(function(self, Arguments { values, heap: meter }))
    }
}

pub(crate) fn install_library<'v>(
    heap: Heap<'v>,
    table: Table<'v>,
    group: LibraryKind,
    instance: usize,
) {
    let set = |name: &str, value| heap.set_table_entry(table, heap.string_value(name), value);
    for (index, (name, _)) in LIBRARIES[group as usize].iter().enumerate() {
        set(name, heap.native_function(instance << 16 | (group as usize) << 8 | index));
    }
    let (name, version) = match group {
        LibraryKind::Json => {
            set("null", Value::JsonNull);
            ("cjson", "2.1.0")
        }
        LibraryKind::MessagePack => ("cmsgpack", "lua-cmsgpack 0.4.0"),
        _ => return,
    };
    set("_NAME", heap.string_value(name));
    set("_VERSION", heap.string_value(version));
}
