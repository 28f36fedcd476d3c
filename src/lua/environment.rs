//! The read-only globals and libraries that all runs share.
//!
//! No field of these tables is ever removed: the collector would mark its key as dead, and `next` would show when.

use crate::binding::{Heap, Kept, Table, Value};
use crate::libraries::{self, Group};

/// What scripts keep of Lua's globals, apart from tables.
const BASE: &str = "_VERSION assert collectgarbage error gcinfo getmetatable ipairs load loadstring next pairs \
    rawequal rawget rawset select setmetatable tonumber tostring type unpack xpcall";

const LOG_LEVELS: [(&str, u8); 4] =
    [("LOG_DEBUG", 0), ("LOG_VERBOSE", 1), ("LOG_NOTICE", 2), ("LOG_WARNING", 3)];

const REPLICATION_MODES: [(&str, u8); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)];

/// Strings that most runs would otherwise make and free: those of common replies, and the fields that a result is asked for.
const COMMON: &str = "OK ok err double big_number verbatim_string map set";

/// The tables of globals.
#[derive(Clone, Copy)]
pub(crate) struct Environment {
    pub(crate) script: Kept,
    /// For a library's top level.
    pub(crate) loading: Kept,
    pub(crate) function: Kept,
    /// What a library's code is bound to. It is empty and forwards to `loading`, then to `function`.
    pub(crate) proxy: Kept,
}

impl Environment {
    pub(crate) fn new(heap: Heap, has_clock: bool) -> Self {
        let builder = Builder { heap };
        let libraries = builder.libraries(has_clock);

        let script = builder.globals(&libraries);
        builder.set(script, "KEYS", Value::Boolean(false));
        builder.set(script, "ARGV", Value::Boolean(false));
        builder.seal(script, builder.redis(&[Group::Redis, Group::Eval]));

        let function = builder.globals(&libraries);
        builder.seal(function, builder.redis(&[Group::Redis]));

        let (loading, redis) = (heap.table(0, 0), builder.redis(&[Group::Loading]));
        builder.forward(redis, heap.kept(Kept::MISSING_GLOBAL));
        builder.seal(loading, redis);

        let proxy = heap.table(0, 0);
        builder.forward(proxy, Value::Table(loading));

        for word in COMMON.split(' ') {
            heap.keep(heap.string(word));
        }
        let [script, loading, function, proxy] =
            [script, loading, function, proxy].map(|table| heap.keep(Value::Table(table)));
        Self { script, loading, function, proxy }
    }
}

/// Scripts see the order of these tables, which follows from their first size and from the order of insertion.
struct Builder<'v> {
    heap: Heap<'v>,
}

impl<'v> Builder<'v> {
    fn libraries(&self, has_clock: bool) -> Vec<(&'static str, Value<'v>)> {
        self.heap.string_metatable().freeze();
        let libraries = [
            ("bit", Some(Group::Bit)),
            ("cjson", Some(Group::Json)),
            ("cmsgpack", Some(Group::MessagePack)),
            ("coroutine", None),
            ("math", Some(Group::Math)),
            ("string", Some(Group::String)),
            ("struct", Some(Group::Struct)),
            ("table", None),
        ];
        let open = |(name, group)| {
            let table = match self.stock(name) {
                Value::Table(table) => table,
                _ => self.heap.table(0, 0),
            };
            if let Some(group) = group {
                libraries::install(self.heap, table, group, 0);
            }
            table.freeze();
            (name, Value::Table(table))
        };
        libraries
            .into_iter()
            .chain(has_clock.then_some(("os", Some(Group::Os))))
            .map(open)
            .collect()
    }

    fn globals(&self, libraries: &[(&str, Value<'v>)]) -> Table<'v> {
        let globals = self.heap.table(0, libraries.len());
        let base = BASE.split(' ').map(|name| (name, self.stock(name)));
        for (name, value) in libraries.iter().copied().chain(base) {
            self.set(globals, name, value);
        }
        self.set(globals, "pcall", self.heap.kept(Kept::PCALL));
        self.set(globals, "_G", Value::Table(globals));
        globals
    }

    fn redis(&self, groups: &[Group]) -> Table<'v> {
        let modes = REPLICATION_MODES.into_iter().filter(|_| groups.contains(&Group::Redis));
        let redis = self.heap.table(0, LOG_LEVELS.len());
        for (name, number) in modes.chain(LOG_LEVELS) {
            self.set(redis, name, Value::Number(number.into()));
        }
        self.set(redis, "REDIS_VERSION", self.heap.string("7.4.0"));
        self.set(redis, "REDIS_VERSION_NUM", Value::Number(0x07_04_00.into()));
        for &group in groups {
            libraries::install(self.heap, redis, group, 0);
        }
        redis
    }

    fn seal(&self, globals: Table<'v>, redis: Table<'v>) {
        redis.freeze();
        self.set(globals, "redis", Value::Table(redis));
        self.set(globals, "server", Value::Table(redis));
        self.forward(globals, self.heap.kept(Kept::MISSING_GLOBAL));
    }

    /// Gives a table an `__index` and freezes it.
    fn forward(&self, table: Table<'v>, index: Value<'v>) {
        let metatable = self.heap.table(0, 1);
        self.set(metatable, "__index", index);
        metatable.freeze();
        self.heap.set_metatable(table, metatable);
        table.freeze();
    }

    fn stock(&self, name: &str) -> Value<'v> {
        self.heap.globals().get(self.heap.string(name))
    }

    fn set(&self, table: Table<'v>, name: &str, value: Value<'v>) {
        self.heap.set(table, self.heap.string(name), value);
    }
}
