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
use crate::binding::{self, Conclusion, Heap, Table, Value};
use crate::native::{Arguments, Meter, Prices, Result};

type Natives = &'static [(&'static str, fn(&mut Run, Arguments) -> Result)];

/// Natives that are installed together. An index into [`GROUPS`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    Bit,
    Json,
    Math,
    MessagePack,
    Redis,
    Eval,
    Loading,
    String,
    Struct,
    Os,
}

const GROUPS: [Natives; 10] = [
    bit::NATIVES,
    json::NATIVES,
    math::NATIVES,
    message_pack::NATIVES,
    redis::NATIVES,
    redis::EVAL_NATIVES,
    &[("log", redis::log), ("register_function", registry::register)],
    string::NATIVES,
    structs::NATIVES,
    os::NATIVES,
];

/// All that natives can change. It lasts for one run.
pub(crate) struct Run<'a> {
    prices: Prices,
    /// Absent while a library is only described.
    host: Option<&'a mut dyn Host>,
    buffers: &'a mut Buffers,
    /// The limit of work, with all credits so far.
    pub(crate) work_granted: u64,
    /// Set by `redis.setresp`.
    pub(crate) is_resp3: bool,
    pub(crate) registry: registry::Registry,
    random: math::Random,
    /// Settings by instance of `cjson`; empty until it is used.
    json: Vec<json::Settings>,
    /// The instance that the running native belongs to. Only `cjson.new` makes others than 0.
    instance: usize,
}

/// The storage of `redis.call`, which runs reuse. Its content means nothing between two calls.
#[derive(Default)]
pub(crate) struct Buffers {
    /// The command's name in upper case, and its numbers as text.
    words: Vec<u8>,
    reply: Vec<u8>,
}

impl Buffers {
    pub(crate) fn clear(&mut self, capacity_max: usize) {
        for buffer in [&mut self.words, &mut self.reply] {
            buffer.clear();
            buffer.shrink_to(capacity_max);
        }
    }
}

impl<'a> Run<'a> {
    pub(crate) fn new(
        prices: Prices,
        buffers: &'a mut Buffers,
        host: Option<&'a mut dyn Host>,
        seed: u64,
    ) -> Self {
        Self {
            prices,
            host,
            buffers,
            work_granted: 0,
            is_resp3: false,
            registry: registry::Registry::default(),
            random: math::Random::new(seed),
            json: Vec::new(),
            instance: 0,
        }
    }

    /// The host's present limit on the script's reply, if it sets one.
    pub(crate) fn reply_max(&self) -> Option<usize> {
        self.host.as_ref()?.reply_max()
    }
}

impl binding::Natives for Run<'_> {
    /// `number` is from [`install`].
    fn call<'v>(&mut self, heap: Heap<'v>, number: usize, values: &[Value<'v>]) -> Conclusion {
        let meter = &Meter::new(heap, self.prices);
        self.instance = number >> 16;
        meter.conclude(GROUPS[number >> 8 & 0xff][number & 0xff].1(
            self,
            Arguments { values, meter },
        ))
    }
}

/// Puts a group's functions and constants into `table`.
pub(crate) fn install<'v>(heap: Heap<'v>, table: Table<'v>, group: Group, instance: usize) {
    let set = |name: &str, value| heap.set(table, heap.string(name), value);
    for (index, (name, _)) in GROUPS[group as usize].iter().enumerate() {
        set(name, heap.native(instance << 16 | (group as usize) << 8 | index));
    }
    let (name, version) = match group {
        Group::Json => {
            set("null", Value::Null);
            ("cjson", "2.1.0")
        }
        Group::MessagePack => ("cmsgpack", "lua-cmsgpack 0.4.0"),
        _ => return,
    };
    set("_NAME", heap.string(name));
    set("_VERSION", heap.string(version));
}
