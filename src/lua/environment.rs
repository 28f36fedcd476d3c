//! The read-only globals and libraries that all runs share.
//!
//! No field of these tables is ever removed: the collector would mark its key as dead, and `next` would show when.

use mlua::{Function, Lua, Result, Table, Value};

use crate::libraries::{self, Group};

/// What scripts keep of Lua's globals, apart from tables.
const BASE: &str = "_VERSION assert collectgarbage error gcinfo getmetatable ipairs load loadstring next pairs \
    rawequal rawget rawset select setmetatable tonumber tostring type unpack xpcall";

const LOG_LEVELS: [(&str, u8); 4] =
    [("LOG_DEBUG", 0), ("LOG_VERBOSE", 1), ("LOG_NOTICE", 2), ("LOG_WARNING", 3)];

const REPLICATION_MODES: [(&str, u8); 5] =
    [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", 3)];

/// The tables of globals.
pub(crate) struct Environment {
    pub(crate) script: Table,
    /// For a library's top level.
    pub(crate) loading: Table,
    pub(crate) function: Table,
    /// What a library's code is bound to. It is empty and forwards to `loading`, then to `function`.
    pub(crate) proxy: Table,
}

impl Environment {
    pub(crate) fn new(lua: &Lua, sandbox: &Table, has_clock: bool) -> Result<Self> {
        let builder = Builder { lua, sandbox };
        let libraries = builder.libraries(has_clock)?;

        let script = builder.globals(&libraries)?;
        script.raw_set("_G", &script)?;
        script.raw_set("KEYS", false)?;
        script.raw_set("ARGV", false)?;
        builder.seal(&script, &builder.redis(&[Group::Redis, Group::Eval])?)?;

        let function = builder.globals(&libraries)?;
        function.raw_set("_G", &function)?;
        builder.seal(&function, &builder.redis(&[Group::Redis])?)?;

        let (loading, redis) = (lua.create_table()?, builder.redis(&[Group::Loading])?);
        builder.forward(&redis, sandbox.get("missing_global")?)?;
        builder.seal(&loading, &redis)?;

        let proxy = lua.create_table()?;
        builder.forward(&proxy, Value::Table(loading.clone()))?;
        Ok(Self { script, loading, function, proxy })
    }
}

struct Builder<'a> {
    lua: &'a Lua,
    sandbox: &'a Table,
}

impl Builder<'_> {
    fn libraries(&self, has_clock: bool) -> Result<Vec<(&'static str, Table)>> {
        let stock = self.lua.globals();
        self.freeze(&stock.get::<Function>("getmetatable")?.call("")?)?;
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
            let table =
                stock.get::<Option<Table>>(name)?.map_or_else(|| self.lua.create_table(), Ok)?;
            if let Some(group) = group {
                libraries::install(self.sandbox, &table, group, 0)?;
            }
            self.freeze(&table)?;
            Ok((name, table))
        };
        libraries
            .into_iter()
            .chain(has_clock.then_some(("os", Some(Group::Os))))
            .map(open)
            .collect()
    }

    fn globals(&self, libraries: &[(&str, Table)]) -> Result<Table> {
        let globals = self.lua.create_table_from(libraries.iter().cloned())?;
        for name in BASE.split(' ') {
            globals.raw_set(name, self.lua.globals().get::<Value>(name)?)?;
        }
        globals.raw_set("pcall", self.sandbox.get::<Value>("pcall")?)?;
        Ok(globals)
    }

    fn redis(&self, groups: &[Group]) -> Result<Table> {
        let modes = REPLICATION_MODES.into_iter().filter(|_| groups.contains(&Group::Redis));
        let redis = self.lua.create_table_from(modes.chain(LOG_LEVELS))?;
        redis.raw_set("REDIS_VERSION", "7.4.0")?;
        redis.raw_set("REDIS_VERSION_NUM", 0x07_04_00)?;
        for &group in groups {
            libraries::install(self.sandbox, &redis, group, 0)?;
        }
        Ok(redis)
    }

    fn seal(&self, globals: &Table, redis: &Table) -> Result<()> {
        self.freeze(redis)?;
        globals.raw_set("redis", redis)?;
        globals.raw_set("server", redis)?;
        self.forward(globals, self.sandbox.get("missing_global")?)
    }

    /// Gives a table an `__index` and freezes it.
    fn forward(&self, table: &Table, index: Value) -> Result<()> {
        let metatable = self.lua.create_table_from([("__index", index)])?;
        self.freeze(&metatable)?;
        table.set_metatable(Some(metatable))?;
        self.freeze(table)
    }

    fn freeze(&self, table: &Table) -> Result<()> {
        self.sandbox.get::<Function>("freeze")?.call(table)
    }
}
