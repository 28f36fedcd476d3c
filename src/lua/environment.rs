//! The read-only globals and libraries that all script runs share.
//!
//! No field of these tables is ever removed. The garbage collector would mark the removed key as dead, so a script
//! could tell from Lua's `next` when a collection ran.

use crate::binding::{GcRootIndex, Heap, Table, Value};
use crate::libraries::{self, LibraryKind};

/// The standard Lua globals that scripts may use, apart from the library tables.
const BASE_GLOBALS: &str = "_VERSION assert collectgarbage error gcinfo getmetatable ipairs load loadstring next pairs \
    rawequal rawget rawset select setmetatable tonumber tostring type unpack xpcall";

const LOG_LEVELS: [(&str, u8); 4] =
    [("LOG_DEBUG", 0), ("LOG_VERBOSE", 1), ("LOG_NOTICE", 2), ("LOG_WARNING", 3)];

const SET_REPL_CONSTANTS: [(&str, u8); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)];

/// Strings interned permanently because most runs need them: common replies, and the field names checked in a result.
const PREINTERNED_STRINGS: &str = "OK ok err double big_number verbatim_string map set";

/// The Lua global tables for scripts, for loading function libraries, and for calling their functions.
#[derive(Clone, Copy)]
pub(crate) struct Environment {
    pub(crate) script_globals: GcRootIndex,
    /// The global table that a function library's top-level code sees while the library is loaded.
    pub(crate) load_globals: GcRootIndex,
    pub(crate) function_globals: GcRootIndex,
    /// The environment of a library's code: an empty table that forwards to `load_globals`, and later to `function_globals`.
    pub(crate) globals_proxy: GcRootIndex,
}

impl Environment {
    pub(crate) fn new(heap: Heap, has_clock: bool) -> Self {
        let builder = GlobalsBuilder { heap };
        let libraries = builder.build_libraries(has_clock);

        let script_globals = builder.build_globals(&libraries);
        builder.set(script_globals, "KEYS", Value::Boolean(false));
        builder.set(script_globals, "ARGV", Value::Boolean(false));
        let redis = builder.add_redis(&[LibraryKind::Redis, LibraryKind::RedisEvalOnly]);
        builder.finish_globals(script_globals, redis);

        let function_globals = builder.build_globals(&libraries);
        builder.finish_globals(function_globals, builder.add_redis(&[LibraryKind::Redis]));

        let (load_globals, redis) =
            (heap.new_table(0, 0), builder.add_redis(&[LibraryKind::FunctionLoad]));
        let handler = heap.rooted_value(GcRootIndex::MISSING_GLOBAL_HANDLER);
        builder.freeze_with_index_metamethod(redis, handler);
        builder.finish_globals(load_globals, redis);

        let globals_proxy = heap.new_table(0, 0);
        builder.freeze_with_index_metamethod(globals_proxy, Value::Table(load_globals));

        for word in PREINTERNED_STRINGS.split(' ') {
            heap.add_gc_root(heap.string_value(word));
        }
        let [script_globals, load_globals, function_globals, globals_proxy] =
            [script_globals, load_globals, function_globals, globals_proxy]
                .map(|table| heap.add_gc_root(Value::Table(table)));
        Self { script_globals, load_globals, function_globals, globals_proxy }
    }
}

/// Builds the global tables. Scripts can see their iteration order, which depends on initial size and insertion order.
struct GlobalsBuilder<'v> {
    heap: Heap<'v>,
}

impl<'v> GlobalsBuilder<'v> {
    fn build_libraries(&self, has_clock: bool) -> Vec<(&'static str, Value<'v>)> {
        self.heap.string_metatable().freeze();
        let libraries = [
            ("bit", Some(LibraryKind::Bit)),
            ("cjson", Some(LibraryKind::Json)),
            ("cmsgpack", Some(LibraryKind::MessagePack)),
            ("coroutine", None),
            ("math", Some(LibraryKind::Math)),
            ("string", Some(LibraryKind::String)),
            ("struct", Some(LibraryKind::Struct)),
            ("table", None),
        ];
        let open = |(name, group)| {
            let table = match self.standard_global(name) {
                Value::Table(table) => table,
                _ => self.heap.new_table(0, 0),
            };
            if let Some(group) = group {
                libraries::install_library(self.heap, table, group, 0);
            }
            table.freeze();
            (name, Value::Table(table))
        };
        let os = has_clock.then_some(("os", Some(LibraryKind::Os)));
        libraries.into_iter().chain(os).map(open).collect()
    }

    fn build_globals(&self, libraries: &[(&str, Value<'v>)]) -> Table<'v> {
        let globals = self.heap.new_table(0, libraries.len());
        let base = BASE_GLOBALS.split(' ').map(|name| (name, self.standard_global(name)));
        for (name, value) in libraries.iter().copied().chain(base) {
            self.set(globals, name, value);
        }
        self.set(globals, "pcall", self.heap.rooted_value(GcRootIndex::PCALL));
        self.set(globals, "_G", Value::Table(globals));
        globals
    }

    fn add_redis(&self, groups: &[LibraryKind]) -> Table<'v> {
        let modes = SET_REPL_CONSTANTS.into_iter().filter(|_| groups.contains(&LibraryKind::Redis));
        let redis = self.heap.new_table(0, LOG_LEVELS.len());
        for (name, number) in modes.chain(LOG_LEVELS) {
            self.set(redis, name, Value::Number(number.into()));
        }
        self.set(redis, "REDIS_VERSION", self.heap.string_value("7.4.0"));
        self.set(redis, "REDIS_VERSION_NUM", Value::Number(0x07_04_00.into()));
        for &group in groups {
            libraries::install_library(self.heap, redis, group, 0);
        }
        redis
    }

    fn finish_globals(&self, globals: Table<'v>, redis: Table<'v>) {
        redis.freeze();
        self.set(globals, "redis", Value::Table(redis));
        self.set(globals, "server", Value::Table(redis));
        let handler = self.heap.rooted_value(GcRootIndex::MISSING_GLOBAL_HANDLER);
        self.freeze_with_index_metamethod(globals, handler);
    }

    /// Gives a table an `__index` and freezes it.
    fn freeze_with_index_metamethod(&self, table: Table<'v>, index: Value<'v>) {
        let metatable = self.heap.new_table(0, 1);
        self.set(metatable, "__index", index);
        metatable.freeze();
        self.heap.set_metatable(table, metatable);
        table.freeze();
    }

    fn standard_global(&self, name: &str) -> Value<'v> {
        self.heap.stock_globals().get(self.heap.string_value(name))
    }

    fn set(&self, table: Table<'v>, name: &str, value: Value<'v>) {
        self.heap.set_table_entry(table, self.heap.string_value(name), value);
    }
}
