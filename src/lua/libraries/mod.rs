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

use mlua::{Function, Table, Value};

use crate::Host;
use crate::collection::Collection;
use crate::native::{Arguments, Result};
use crate::suspension::Suspension;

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
    sandbox: &'a Table,
    suspension: &'a Suspension,
    /// If garbage is collected.
    collection: Option<&'a Collection>,
    /// Absent while a library is only described.
    host: Option<&'a mut dyn Host>,
    /// Reused for the host's replies.
    reply: Vec<u8>,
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

impl<'a> Run<'a> {
    pub(crate) fn new(
        sandbox: &'a Table,
        (suspension, collection): (&'a Suspension, Option<&'a Collection>),
        host: Option<&'a mut dyn Host>,
        seed: u64,
    ) -> Self {
        Self {
            sandbox,
            suspension,
            collection,
            host,
            reply: Vec::with_capacity(256),
            work_granted: 0,
            is_resp3: false,
            registry: registry::Registry::default(),
            random: math::Random::new(seed),
            json: Vec::new(),
            instance: 0,
        }
    }
}

/// Puts a group's functions and constants into `table`.
pub(crate) fn install(
    sandbox: &Table,
    table: &Table,
    group: Group,
    instance: usize,
) -> mlua::Result<()> {
    let native: Function = sandbox.raw_get("native")?;
    for (index, (name, _)) in GROUPS[group as usize].iter().enumerate() {
        table.raw_set(
            *name,
            native.call::<Value>(instance << 16 | (group as usize) << 8 | index)?,
        )?;
    }
    let (name, version) = match group {
        Group::Json => {
            table.raw_set("null", Value::NULL)?;
            ("cjson", "2.1.0")
        }
        Group::MessagePack => ("cmsgpack", "lua-cmsgpack 0.4.0"),
        _ => return Ok(()),
    };
    table.raw_set("_NAME", name)?;
    table.raw_set("_VERSION", version)
}

/// Calls the native that [`install`] gave this number.
pub(crate) fn dispatch(native: usize, run: &mut Run, arguments: Arguments) -> Result {
    run.instance = native >> 16;
    GROUPS[native >> 8 & 0xff][native & 0xff].1(run, arguments)
}
