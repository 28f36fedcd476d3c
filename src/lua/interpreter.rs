//! One Lua state: compiles and caches chunks, runs them within the limits, and collects garbage in between.

use std::cell::RefCell;

use mlua::{Function, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic};
use sunstar_base::collections::Map;

use crate::collection::Collection;
use crate::environment::Environment;
use crate::libraries::{self, Run};
use crate::native::{Arguments, Fault, Meter, Result, ending, until_nul};
use crate::suspension::Suspension;
use crate::{Exceeded, Host, Invocation, Library, number, reply, sha1_hex, shebang};

/// What a run may request. Compiling has a budget of its own, because a cached chunk skips it.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Of a library's top level while it is described. An [`Invocation`] has its own.
    pub(crate) work: usize,
    pub(crate) compile_work: usize,
    pub(crate) memory: usize,
    /// Then `memory` is what a run may hold after a collection. Between two it may have twice as much.
    pub(crate) collects_garbage: bool,
    /// Whether there is `os.clock`. A further global changes the order of all, so older rules need a state of their own.
    pub(crate) has_clock: bool,
}

pub(crate) const LIMITS: Limits = Limits {
    work: 50_000_000,
    compile_work: 25_000_000,
    memory: 64 << 20,
    collects_garbage: false,
    has_clock: false,
};

/// If garbage is collected, a run may also hold its keys and arguments so many times over.
const ARGUMENT_COPIES: usize = 3;

/// What one of them takes besides its bytes.
const ARGUMENT_OVERHEAD: usize = 64;

/// The cache is emptied when its sources, each counted with the overhead, exceed this size.
const CACHE_BYTES_MAX: usize = 4 << 20;
const CHUNK_OVERHEAD: usize = 1 << 10;

/// Less garbage is not worth a collection.
const GARBAGE_MIN: usize = 256 << 10;

/// After more, the state is replaced, because a collection only halves Lua's stacks and buffers.
const GARBAGE_MAX: usize = 16 << 20;

/// Bytes of a script's error message that are kept.
const MESSAGE_MAX: usize = 16 << 10;

#[derive(Clone, Copy)]
enum Kind {
    Script,
    Library,
}

/// What the metered calls of `vm/sandbox.c` return: an [`ending`], a value and an error's position.
type Outcome = (u8, Value, Option<LuaString>);

pub(crate) struct Interpreter {
    limits: Limits,
    /// What the host of the current run says.
    meters_all_bytes: bool,
    /// Compiled chunks by kind and source.
    chunks: [Map<Box<[u8]>, Function>; 2],
    cache_bytes: usize,
    /// Lua's memory after the last collection.
    live_bytes: usize,
    /// The work that the last run had left, and the memory that it requested.
    #[cfg(test)]
    pub(crate) reading: (i64, i64),
    environment: Environment,
    sandbox: Table,
    suspension: Suspension,
    collection: Option<Collection>,
    eval: Function,
    load: Function,
    invoke: Function,
    spend: Function,
    lua: Lua,
}

impl Interpreter {
    pub(crate) fn new(limits: Limits) -> Self {
        Self::open(limits).expect("no input is involved")
    }

    fn open(limits: Limits) -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::MATH | StdLib::STRING | StdLib::TABLE, LuaOptions::new())?;
        let sandbox: Table = lua.globals().get("sandbox")?;
        sandbox.get::<Function>("set_numbers")?.call::<()>(number::for_vm())?;
        Ok(Self {
            limits,
            meters_all_bytes: false,
            chunks: Default::default(),
            cache_bytes: 0,
            #[cfg(test)]
            reading: (0, 0),
            environment: Environment::new(&lua, &sandbox, limits.has_clock)?,
            suspension: Suspension::new(&lua)?,
            collection: limits.collects_garbage.then(|| Collection::enable(&lua)).transpose()?,
            live_bytes: lua.used_memory(),
            eval: sandbox.get("eval")?,
            load: sandbox.get("load")?,
            invoke: sandbox.get("invoke")?,
            spend: sandbox.get("spend")?,
            sandbox,
            lua,
        })
    }

    pub(crate) fn run(
        &mut self,
        invocation: &Invocation,
        host: &mut dyn Host,
    ) -> std::result::Result<Vec<u8>, Exceeded> {
        self.meters_all_bytes = host.meters_all_bytes();
        let result = self.execute(invocation, host);
        let result = result.or_else(|fault| {
            self.explain(fault, invocation.work_max).map(|text| reply::error(text.as_bytes()))
        });
        self.tidy_up();
        result
    }

    pub(crate) fn check(&mut self, source: &[u8]) -> std::result::Result<(), String> {
        let result = self.chunk(source, Kind::Script).map(drop);
        self.finish(result)
    }

    pub(crate) fn describe(&mut self, source: &[u8]) -> std::result::Result<Library, String> {
        let name = shebang::library_name(source)?;
        // No entry is involved, so the newest prices apply.
        self.meters_all_bytes = true;
        let result = self.chunk(source, Kind::Library).and_then(|chunk| {
            self.with_run(None, 0, |run, dispatcher| {
                self.load_library(&chunk, dispatcher, (self.limits.work, self.limits.memory))?;
                Ok(run.borrow_mut().registry.close().map(|(function, _)| function).collect())
            })
        });
        let functions: Vec<_> = self.finish(result)?;
        if functions.is_empty() {
            return Err("ERR No functions registered".into());
        }
        Ok(Library { name, functions })
    }

    fn execute(&mut self, invocation: &Invocation, host: &mut dyn Host) -> Result<Vec<u8>> {
        let kind = if invocation.function.is_some() { Kind::Library } else { Kind::Script };
        let chunk = self.chunk(invocation.source, kind)?;
        let (keys, args) = (self.strings(invocation.keys)?, self.strings(invocation.args)?);
        self.with_run(Some(host), invocation.seed, |run, dispatcher| {
            let (work, memory, globals) =
                (invocation.work_max, self.memory_max(invocation), &self.environment);
            run.borrow_mut().work_granted = work as u64;
            let mut name = None;
            let outcome: Outcome = if let Some(wanted) = invocation.function {
                self.load_library(&chunk, dispatcher, (work, memory))?;
                let (function, callback) = run.borrow_mut().registry.close_and_take(wanted)?;
                name = Some(function.name);
                // Only lent: each census reads these tables, even if the function has dropped them.
                self.invoke.call((&globals.function, callback, &keys, &args))?
            } else {
                let (globals, all_bytes) = (&globals.script, self.meters_all_bytes);
                self.eval
                    .call((work, memory, dispatcher, &chunk, globals, keys, args, all_bytes))?
            };
            match outcome {
                (ending::RETURNED, value, _) => reply::encode(
                    &self.meter(),
                    &value,
                    run.borrow().is_resp3,
                    invocation.reply_max,
                ),
                (ending::FAILED, error, position) => {
                    let name = name.unwrap_or_else(|| sha1_hex(invocation.source));
                    self.failure(&name, &error, position)
                }
                (ending, ..) => Err(Fault::Exhausted(ending)),
            }
        })
    }

    fn memory_max(&self, invocation: &Invocation) -> usize {
        let all = invocation.keys.iter().chain(invocation.args);
        let bytes: usize = all.map(|it| it.len() + ARGUMENT_OVERHEAD).sum();
        self.limits.memory + if self.limits.collects_garbage { ARGUMENT_COPIES * bytes } else { 0 }
    }

    /// Calls `body` with fresh state for the natives and the function that dispatches to them.
    fn with_run<'a, T>(
        &'a self,
        host: Option<&'a mut dyn Host>,
        seed: u64,
        body: impl FnOnce(&RefCell<Run>, &Function) -> Result<T>,
    ) -> Result<T> {
        let run = RefCell::new(Run::new(
            &self.sandbox,
            (&self.suspension, self.collection.as_ref()),
            host,
            seed,
        ));
        self.lua.scope(|scope| {
            let dispatcher =
                scope.create_function(|_, (native, values): (usize, Variadic<Value>)| {
                    let meter = &self.meter();
                    let arguments = Arguments { values: &values, meter };
                    Ok(meter.conclude(libraries::dispatch(
                        native,
                        &mut run.borrow_mut(),
                        arguments,
                    )))
                })?;
            Ok(body(&run, &dispatcher))
        })?
    }

    fn load_library(
        &self,
        chunk: &Function,
        dispatcher: &Function,
        (work, memory): (usize, usize),
    ) -> Result<()> {
        let Environment { proxy, loading, .. } = &self.environment;
        let arguments = (work, memory, dispatcher, chunk, proxy, loading, self.meters_all_bytes);
        match self.load.call::<Outcome>(arguments)? {
            (ending::RETURNED, ..) => Ok(()),
            (ending::FAILED, error, _) => {
                Err(refusal("registering functions", &self.message(&error)?))
            }
            (ending, ..) => Err(Fault::Exhausted(ending)),
        }
    }

    fn chunk(&mut self, source: &[u8], kind: Kind) -> Result<Function> {
        if let Some(chunk) = self.chunks[kind as usize].get(source) {
            return Ok(chunk.clone());
        }
        let chunk = self.compile(source, kind)?;
        if self.cache_bytes > CACHE_BYTES_MAX {
            (self.chunks, self.cache_bytes) = Default::default();
        }
        self.cache_bytes += source.len() + CHUNK_OVERHEAD;
        self.chunks[kind as usize].insert(source.into(), chunk.clone());
        Ok(chunk)
    }

    fn compile(&self, source: &[u8], kind: Kind) -> Result<Function> {
        let (wrong_shebang, name, doing) = match kind {
            Kind::Script => {
                (shebang::flags_of(source).err(), "@user_script", "compiling script (new function)")
            }
            Kind::Library => {
                (shebang::library_name(source).err(), "@user_function", "compiling function")
            }
        };
        if let Some(text) = wrong_shebang {
            return Err(Fault::Reply(text));
        }
        let body = self.lua.create_string(shebang::body(source))?;
        let compile: Function = self.sandbox.get("compile")?;
        match compile.call((self.limits.compile_work, self.limits.memory, body, name))? {
            (ending::RETURNED, Value::Function(chunk)) => Ok(chunk),
            (ending::FAILED, Value::String(text)) => Err(refusal(doing, &shorten(&text))),
            _ => Err(refusal(doing, b"the code is too large or too complex: split it")),
        }
    }

    fn strings(&self, strings: &[&[u8]]) -> Result<Table> {
        let table = self.lua.create_table_with_capacity(strings.len(), 0)?;
        for (string, index) in strings.iter().zip(1..) {
            table.raw_seti(index, self.lua.create_string(string)?)?;
            sunstar_meter::pace(string.len() as u64 / 16);
        }
        Ok(table)
    }

    /// The reply for an error that the script did not catch.
    fn failure(&self, name: &str, error: &Value, position: Option<LuaString>) -> Result<Vec<u8>> {
        let mut text = self.message(error)?;
        if let Some(position) = position {
            text.extend(
                [b" script: ", name.as_bytes(), b", on ", &shorten(&position), b"."].concat(),
            );
        }
        Ok(reply::error(&text))
    }

    fn message(&self, error: &Value) -> Result<Vec<u8>> {
        if let Value::Table(table) = error {
            let text = self.meter().text_of(&table.raw_get("err")?)?;
            return Ok(text.map_or_else(|| b"ERR unknown error".into(), |text| shorten(&text)));
        }
        // Only a table can have a script's `__tostring`.
        let text = self.environment.script.raw_get::<Function>("tostring")?.call(error)?;
        Ok([b"ERR ", &shorten(&text)[..]].concat())
    }

    const fn meter(&self) -> Meter<'_> {
        Meter::new(&self.lua, &self.spend, self.limits.collects_garbage)
            .metering_all_bytes(self.meters_all_bytes)
    }

    /// Ends a use of the state that was no run.
    fn finish<T>(&mut self, result: Result<T>) -> std::result::Result<T, String> {
        let explain = |fault| self.explain(fault, self.limits.work);
        let result = result.map_err(|fault| explain(fault).unwrap_or_else(Exceeded::into_text));
        self.tidy_up();
        result
    }

    /// Collects garbage if there is enough.
    fn tidy_up(&mut self) {
        #[cfg(test)]
        {
            self.reading = self.sandbox.get::<Function>("reading").unwrap().call(()).unwrap();
        }
        let garbage = self.lua.used_memory().saturating_sub(self.live_bytes);
        if garbage > GARBAGE_MAX {
            // Closing a state cannot be done in slices.
            self.collection.iter().for_each(Collection::free);
            *self = Self::new(self.limits);
        } else if garbage > GARBAGE_MIN.max(self.live_bytes / 2) {
            self.lua.gc_collect().expect("scripts cannot set finalizers");
            self.live_bytes = self.lua.used_memory();
        }
    }

    /// The text of an error, or the limit that was reached.
    fn explain(&self, fault: Fault, work_max: usize) -> std::result::Result<String, Exceeded> {
        let exceeded =
            |limit| format!("ERR Script exceeded the limit of {limit}: do less in each call");
        match fault {
            Fault::Reply(text) => Ok(text),
            Fault::Message(text) | Fault::Argument(_, text) => Ok(format!("ERR {text}")),
            Fault::Thrown(_) => Ok("ERR unknown error".into()),
            Fault::Exhausted(ending::OUT_OF_MEMORY) => Err(Exceeded::Memory(exceeded(format!(
                "{} MiB of memory",
                self.collection.as_ref().map_or(self.limits.memory, Collection::limit) >> 20
            )))),
            Fault::Exhausted(_) => {
                Err(Exceeded::Work(exceeded(format!("{work_max} instructions"))))
            }
            Fault::ReplyTooLong(bytes) => Err(Exceeded::Reply(format!(
                "ERR Script reply would exceed {bytes} bytes: return less in each call"
            ))),
        }
    }
}

fn refusal(doing: &str, cause: &[u8]) -> Fault {
    Fault::Reply(format!("ERR Error {doing}: {}", String::from_utf8_lossy(cause)))
}

fn shorten(text: &LuaString) -> Vec<u8> {
    let text = text.as_bytes();
    until_nul(&text[..text.len().min(MESSAGE_MAX)]).to_vec()
}

#[cfg(test)]
impl Interpreter {
    pub(crate) const fn work_max(&self) -> usize {
        self.limits.work
    }

    /// From now on it collects at every opportunity (`vm/stress.c`).
    pub(crate) fn stress(&self) {
        let functions: Table = self.lua.named_registry_value("collection").unwrap();
        functions.get::<Function>("stress").unwrap().call::<()>(()).unwrap();
    }

    pub(crate) fn used_memory(&self) -> usize {
        self.lua.used_memory()
    }
}
