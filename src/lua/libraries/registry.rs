//! Implements `redis.register_function`, by which a library declares its functions.

use std::collections::BTreeMap;

use super::LibraryState;
use super::redis::error;
use crate::binding::{GcRootIndex, Table, Value};
use crate::native::{Arguments, Error, MeteredHeap, Result};
use crate::{Flags, Function, shebang};

type RegisteredFunction = (Function, GcRootIndex);

/// The functions that a library's top level has registered.
#[derive(Default)]
pub(crate) struct Registry {
    /// The registered functions by lowercase name.
    functions: BTreeMap<Vec<u8>, RegisteredFunction>,
    /// Whether the library's top level has finished, so no more functions may be registered.
    is_registration_closed: bool,
}

impl Registry {
    pub(crate) fn close(&mut self) -> impl Iterator<Item = RegisteredFunction> {
        self.is_registration_closed = true;
        std::mem::take(&mut self.functions).into_values()
    }

    pub(crate) fn close_and_take_function(&mut self, name: &[u8]) -> Result<RegisteredFunction> {
        self.close()
            .find(|(function, _)| function.name.as_bytes().eq_ignore_ascii_case(name))
            .ok_or_else(|| error("Function not found"))
    }
}

pub(super) fn register(run: &mut LibraryState, args: Arguments) -> Result {
    if run.registry.is_registration_closed {
        return Err(error("redis.register_function can only be called on FUNCTION LOAD command"));
    }
    args.heap.charge(100, 256)?;
    let registered = match *args.values {
        [Value::Table(table)] => parse_named_args(args.heap, table),
        [_] => Err(error(
            "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
        )),
        [name, callback] => parse_positional(args.heap, name, callback),
        _ => Err(error("wrong number of arguments to redis.register_function")),
    }?;
    let key = registered.0.name.as_bytes().to_ascii_lowercase();
    shebang::check_function_name(&key).map_err(|text| Error::Redis(text.into()))?;
    if run.registry.functions.insert(key, registered).is_some() {
        return Err(error("Function already exists in the library"));
    }
    Ok(args.heap.push_results([]))
}

fn parse_positional<'v>(
    meter: &MeteredHeap<'v>,
    name: Value<'v>,
    callback: Value<'v>,
) -> Result<RegisteredFunction> {
    let name =
        require_string(meter, name, "first argument to redis.register_function must be a string")?;
    let Value::Function(_) = callback else {
        return Err(error("second argument to redis.register_function must be a function"));
    };
    let name = String::from_utf8_lossy(&name).into_owned();
    let function = Function { name, description: None, flags: Flags::with_shebang() };
    Ok((function, meter.heap.add_gc_root(callback)))
}

fn parse_named_args<'v>(meter: &MeteredHeap<'v>, table: Table<'v>) -> Result<RegisteredFunction> {
    const BAD_KEY: &str = "named argument key given to redis.register_function is not a string";
    const BAD_NAME: &str =
        "function_name argument given to redis.register_function must be a string";
    const BAD_DESCRIPTION: &str =
        "description argument given to redis.register_function must be a string";
    const BAD_CALLBACK: &str =
        "callback argument given to redis.register_function must be a function";
    let (mut name, mut description, mut callback, mut flags) =
        (None, None, None, Flags::with_shebang());
    for (key, value) in meter.table_entries(table)? {
        match &require_string(meter, key, BAD_KEY)?.to_ascii_lowercase()[..] {
            b"function_name" => name = Some(require_string(meter, value, BAD_NAME)?),
            b"description" => description = Some(require_string(meter, value, BAD_DESCRIPTION)?),
            b"callback" if matches!(value, Value::Function(_)) => {
                callback = Some(meter.heap.add_gc_root(value));
            }
            b"callback" => return Err(error(BAD_CALLBACK)),
            b"flags" => flags = read_flags(meter, value)?,
            _ => return Err(error("unknown argument given to redis.register_function")),
        }
    }
    let missing = |what| error(&format!("redis.register_function must get a {what} argument"));
    let name = String::from_utf8_lossy(&name.ok_or_else(|| missing("function name"))?).into_owned();
    Ok((Function { name, description, flags }, callback.ok_or_else(|| missing("callback"))?))
}

fn read_flags<'v>(meter: &MeteredHeap<'v>, names: Value<'v>) -> Result<Flags> {
    const UNKNOWN_FLAG: &str = "unknown flag given";
    let Value::Table(names) = names else {
        return Err(error(
            "flags argument to redis.register_function must be a table representing function flags",
        ));
    };
    let mut flags = Flags::with_shebang();
    for name in names.array_elements() {
        let name = require_string(meter, name, UNKNOWN_FLAG)?.to_ascii_lowercase();
        flags.set(&name).ok_or_else(|| error(UNKNOWN_FLAG))?;
    }
    Ok(flags)
}

fn require_string<'v>(meter: &MeteredHeap<'v>, value: Value<'v>, message: &str) -> Result<Vec<u8>> {
    let bytes = meter.coerce_to_string(value)?.ok_or_else(|| error(message))?;
    meter.charge(30 + bytes.len(), 2 * bytes.len())?;
    Ok(bytes.to_vec())
}
