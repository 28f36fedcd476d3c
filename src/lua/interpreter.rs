//! One Lua state: compiles and caches chunks, runs them within the limits, and frees their garbage.

use crate::binding::{
    ExitStatus, GcRootIndex, Heap, RunOutcome, ScriptBudget, State, Value, meter,
};
use crate::chunks::{ChunkCache, ChunkKind};
use crate::environment::Environment;
use crate::libraries::{CallBuffers, LibraryState};
use crate::native::{CostModel, Error, MeteredHeap, Result, until_nul};
use crate::{Host, Library, LimitExceeded, ScriptInvocation, Source, reply, sha1_hex, shebang};

/// The resource limits of a script run. Compiling has a separate budget, because a cached chunk skips it.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// The instruction limit of a library's top level in `FUNCTION LOAD`. An [`ScriptInvocation`] has its own limit.
    pub(crate) library_load_work_max: usize,
    pub(crate) compile_work_max: usize,
    pub(crate) memory_max: usize,
    /// Whether garbage is collected. If so, `memory_max` limits live data, and twice as much is allowed between
    /// collections.
    pub(crate) collects_garbage: bool,
    /// Whether `os.clock` exists. An extra global changes the iteration order, so older versions need a separate state.
    pub(crate) has_os_clock: bool,
}

/// The base memory limit of a script, in bytes. Reading large data raises it.
const MEMORY_MAX: usize = 64 << 20;

pub(crate) const DEFAULT_LIMITS: Limits = Limits {
    library_load_work_max: 50_000_000,
    compile_work_max: 25_000_000,
    memory_max: MEMORY_MAX,
    collects_garbage: false,
    has_os_clock: false,
};

/// With garbage collection, a script's memory limit is raised by this multiple of the size of its keys and arguments.
const MEMORY_PER_ARGUMENT_BYTE: usize = 3;

/// The memory overhead of each key or argument, in bytes.
const ARGUMENT_OVERHEAD: usize = 64;

/// The capacity in bytes that each `redis.call` buffer retains between script runs.
const BUFFER_CAPACITY_MAX: usize = 16 << 10;

/// The minimum bytes of garbage that trigger a collection between runs.
const GC_THRESHOLD_BYTES: usize = 256 << 10;

/// With more bytes of garbage than this, the Lua state is recreated instead of collected, because one collection would
/// only shrink its grown stacks and buffers by half.
const GARBAGE_BYTES_MAX: usize = 16 << 20;

/// The length in bytes to which a script's error message is truncated.
const ERROR_MESSAGE_BYTES_MAX: usize = 16 << 10;

pub(crate) struct Interpreter {
    limits: Limits,
    chunks: ChunkCache,
    /// The Lua state's memory use after the last garbage collection, in bytes.
    live_bytes: usize,
    /// The instruction budget that the last script had left, and the memory that it requested.
    #[cfg(test)]
    pub(crate) last_script_meter_reading: (i64, i64),
    environment: Environment,
    buffers: CallBuffers,
    state: State,
}

impl Interpreter {
    pub(crate) fn new(limits: Limits) -> Self {
        let state = State::new(limits.collects_garbage);
        Self {
            limits,
            environment: Environment::new(state.heap(), limits.has_os_clock),
            chunks: ChunkCache::new(state.heap()),
            live_bytes: state.used_memory(),
            #[cfg(test)]
            last_script_meter_reading: (0, 0),
            buffers: CallBuffers::default(),
            state,
        }
    }

    pub(crate) fn run(
        &mut self,
        invocation: &ScriptInvocation,
        host: &mut dyn Host,
    ) -> Result<Vec<u8>, LimitExceeded> {
        let result = self.execute(invocation, host);
        let result = result.or_else(|fault| {
            self.to_message_or_limit(fault, invocation.work_max)
                .map(|text| reply::encode_error(text.as_bytes()))
        });
        self.clean_up_after_run();
        result
    }

    pub(crate) fn check_syntax(&mut self, source: &[u8]) -> Result<(), String> {
        let result = self.get_or_compile(Source::Borrowed(source), ChunkKind::Script).map(drop);
        self.clean_up_and_format_error(result)
    }

    pub(crate) fn describe_library(&mut self, source: &[u8]) -> Result<Library, String> {
        let name = shebang::library_name(source)?;
        let result =
            self.get_or_compile(Source::Borrowed(source), ChunkKind::Library).and_then(|chunk| {
                let Limits { memory_max: memory, collects_garbage, .. } = self.limits;
                let instructions = self.limits.library_load_work_max;
                // This runs outside the replicated log, so the newest metering rules apply.
                let cost_model = CostModel { collects_garbage, meters_all_bytes: true };
                let terms = ScriptBudget {
                    instructions,
                    memory,
                    meters_all_bytes: true,
                    ignores_sign_of_nan: true,
                };
                let run = &mut LibraryState::new(cost_model, &mut self.buffers, None, 0);
                let globals = self.environment;
                self.state.begin_gc_generation();
                let loaded =
                    self.state.load(terms, run, chunk, globals.load_globals, globals.globals_proxy);
                check_library_loaded(&loaded, cost_model)?;
                Ok(run.registry.close().map(|(function, _)| function).collect())
            });
        let functions: Vec<_> = self.clean_up_and_format_error(result)?;
        if functions.is_empty() {
            return Err("ERR No functions registered".into());
        }
        Ok(Library { name, functions })
    }

    fn execute(&mut self, invocation: &ScriptInvocation, host: &mut dyn Host) -> Result<Vec<u8>> {
        let kind =
            if invocation.function_name.is_some() { ChunkKind::Library } else { ChunkKind::Script };
        let chunk = self.get_or_compile(invocation.source, kind)?;
        let (collects_garbage, meters_all_bytes) =
            (self.limits.collects_garbage, host.meters_all_bytes());
        let cost_model = CostModel { collects_garbage, meters_all_bytes };
        let memory = self.memory_max(invocation);
        let (instructions, ignores_sign_of_nan) = (invocation.work_max, host.ignores_sign_of_nan());
        let budget = ScriptBudget { instructions, memory, meters_all_bytes, ignores_sign_of_nan };
        let (state, globals) = (&mut self.state, self.environment);
        let run =
            &mut LibraryState::new(cost_model, &mut self.buffers, Some(host), invocation.seed);
        run.instruction_limit = budget.instructions as u64;

        state.begin_gc_generation();
        let input = [invocation.keys, invocation.args]
            .map(|it| new_gc_rooted_string_array(state.heap(), it));
        let mut name = None;
        let outcome = if let Some(wanted) = invocation.function_name {
            let loaded =
                state.load(budget, run, chunk, globals.load_globals, globals.globals_proxy);
            check_library_loaded(&loaded, cost_model)?;
            let (function, callback) = run.registry.close_and_take_function(wanted)?;
            name = Some(function.name);
            state.call_function(run, callback, globals.function_globals, input)
        } else {
            state.eval(budget, run, chunk, globals.script_globals, input)
        };
        let meter = &MeteredHeap::new(outcome.heap, cost_model);
        match outcome.exit_status {
            ExitStatus::Returned => {
                let reply_max = run.reply_bytes_max().unwrap_or(invocation.reply_bytes_max);
                reply::encode(meter, outcome.value, run.is_resp3, reply_max)
            }
            ExitStatus::Failed => {
                let mut text = error_message(meter, outcome.value)?;
                if let Some(position) = outcome.error_position {
                    let name = name.unwrap_or_else(|| sha1_hex(invocation.source.bytes()));
                    let position = truncate_message(position.bytes());
                    text.extend([b" script: ", name.as_bytes(), b", on ", position, b"."].concat());
                }
                Ok(reply::encode_error(&text))
            }
            limit => Err(Error::LimitReached(limit)),
        }
    }

    fn memory_max(&self, invocation: &ScriptInvocation) -> usize {
        let all = invocation.keys.iter().chain(invocation.args);
        let bytes: usize = all.map(|it| it.len() + ARGUMENT_OVERHEAD).sum();
        self.limits.memory_max
            + if self.limits.collects_garbage { MEMORY_PER_ARGUMENT_BYTE * bytes } else { 0 }
    }

    fn get_or_compile(&mut self, source: Source, kind: ChunkKind) -> Result<GcRootIndex> {
        self.chunks.find(source, kind).map_or_else(|| self.compile(source.bytes(), kind), Ok)
    }

    fn compile(&mut self, source: &[u8], kind: ChunkKind) -> Result<GcRootIndex> {
        let wrong_shebang = match kind {
            ChunkKind::Script => shebang::flags_of(source).err(),
            ChunkKind::Library => shebang::library_name(source).err(),
        };
        let (name, action) = match kind {
            ChunkKind::Script => (c"@user_script", "compiling script (new function)"),
            ChunkKind::Library => (c"@user_function", "compiling function"),
        };
        if let Some(text) = wrong_shebang {
            return Err(Error::Redis(text));
        }
        // Compiled scripts are cached across cluster versions, so always count compilation work as the oldest one does.
        let (instructions, memory) = (self.limits.compile_work_max, self.limits.memory_max);
        let budget = ScriptBudget {
            instructions,
            memory,
            meters_all_bytes: false,
            ignores_sign_of_nan: false,
        };
        let RunOutcome { heap, exit_status, value, .. } =
            self.state.compile(budget, shebang::strip_shebang(source), name);
        match (exit_status, value) {
            (ExitStatus::Returned, Value::Function(_)) => {
                Ok(self.chunks.insert(heap, source, kind, value))
            }
            (ExitStatus::Failed, Value::String(text)) => {
                Err(wrap_load_error(action, truncate_message(text.bytes())))
            }
            _ => Err(wrap_load_error(action, b"the code is too large or too complex: split it")),
        }
    }

    /// Cleans up after compiling or describing a source, and converts any error to text.
    fn clean_up_and_format_error<T>(&mut self, result: Result<T>) -> Result<T, String> {
        let explain = |fault| self.to_message_or_limit(fault, self.limits.library_load_work_max);
        let result =
            result.map_err(|fault| explain(fault).unwrap_or_else(LimitExceeded::into_text));
        self.clean_up_after_run();
        result
    }

    /// Frees the objects of the run, and collects other garbage if there is enough.
    fn clean_up_after_run(&mut self) {
        #[cfg(test)]
        {
            // The tests' expected instruction counts include one extra table lookup, so charge it before reading the meter.
            meter::charge_lookup();
            let reading = meter::read_meter();
            self.last_script_meter_reading = (reading.instructions_left, reading.memory_used);
        }
        self.buffers.clear(BUFFER_CAPACITY_MAX);
        let is_bloated = self.garbage_bytes() > GARBAGE_BYTES_MAX;
        self.state.end_gc_generation(!is_bloated);
        if is_bloated {
            // Collect incrementally first, because closing a Lua state cannot yield.
            if self.limits.collects_garbage {
                self.state.collect_garbage(true);
            }
            *self = Self::new(self.limits);
        } else if self.garbage_bytes() > GC_THRESHOLD_BYTES.max(self.live_bytes / 2) {
            self.state.collect_garbage(false);
            self.live_bytes = self.state.used_memory();
        }
    }

    fn garbage_bytes(&self) -> usize {
        self.state.used_memory().saturating_sub(self.live_bytes)
    }

    /// Converts a script's error to the message for its client, or to the limit that the script exceeded.
    fn to_message_or_limit(&self, fault: Error, work_max: usize) -> Result<String, LimitExceeded> {
        let exceeded =
            |limit| format!("ERR Script exceeded the limit of {limit}: do less in each call");
        match fault {
            Error::Redis(text) => Ok(text),
            Error::Message(text) | Error::BadArgument(_, text) => Ok(format!("ERR {text}")),
            Error::Thrown => Ok("ERR unknown error".into()),
            Error::LimitReached(ExitStatus::OutOfMemory) => {
                let Limits { collects_garbage, memory_max, .. } = self.limits;
                let bytes =
                    if collects_garbage { meter::read_meter().memory_max } else { memory_max };
                Err(LimitExceeded::Memory(exceeded(format!("{} MiB of memory", bytes >> 20))))
            }
            Error::LimitReached(_) => {
                Err(LimitExceeded::Instructions(exceeded(format!("{work_max} instructions"))))
            }
            Error::ReplyTooLong(bytes) => Err(LimitExceeded::ReplySize(format!(
                "ERR Script reply would exceed {bytes} bytes: return less in each call"
            ))),
        }
    }
}

fn wrap_load_error(action: &str, cause: &[u8]) -> Error {
    Error::Redis(format!("ERR Error {action}: {}", String::from_utf8_lossy(cause)))
}

fn new_gc_rooted_string_array(heap: Heap, strings: &[&[u8]]) -> GcRootIndex {
    let table = heap.new_table(strings.len(), 0);
    for (string, index) in strings.iter().zip(1..) {
        heap.set_table_element(table, index, heap.string_value(string));
        sunstar_meter::tick(string.len() as u64 / 16);
    }
    heap.add_gc_root(Value::Table(table))
}

/// Fails unless a function library's top-level code ran to completion without an error.
fn check_library_loaded(outcome: &RunOutcome, cost_model: CostModel) -> Result<()> {
    match outcome.exit_status {
        ExitStatus::Returned => Ok(()),
        ExitStatus::Failed => {
            let meter = &MeteredHeap::new(outcome.heap, cost_model);
            Err(wrap_load_error("registering functions", &error_message(meter, outcome.value)?))
        }
        limit => Err(Error::LimitReached(limit)),
    }
}

/// Returns the text of an error that the script did not catch.
fn error_message<'v>(meter: &MeteredHeap<'v>, error: Value<'v>) -> Result<Vec<u8>> {
    let Value::Table(table) = error else {
        return Ok([b"ERR ", truncate_message(meter.heap.stringify(error).bytes())].concat());
    };
    let text = meter.coerce_to_string(table.get(meter.heap.string_value("err")))?;
    Ok(text.map_or(&b"ERR unknown error"[..], truncate_message).to_vec())
}

fn truncate_message(text: &[u8]) -> &[u8] {
    until_nul(&text[..text.len().min(ERROR_MESSAGE_BYTES_MAX)])
}

#[cfg(test)]
impl Interpreter {
    pub(crate) const fn library_load_work_max(&self) -> usize {
        self.limits.library_load_work_max
    }

    pub(crate) fn enable_gc_stress(&mut self) {
        self.state.enable_gc_stress();
    }

    pub(crate) fn used_memory(&self) -> usize {
        self.state.used_memory()
    }
}
