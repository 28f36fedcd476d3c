//! One Lua state: compiles and caches chunks, runs them within the limits, and frees their garbage.

use crate::binding::{Ending, Heap, Kept, Outcome, State, Terms, Value, meter};
use crate::chunks::{Chunks, Kind};
use crate::environment::Environment;
use crate::libraries::{Buffers, Run};
use crate::native::{Fault, Meter, Prices, Result, until_nul};
use crate::{Exceeded, Host, Invocation, Library, Source, reply, sha1_hex, shebang};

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

/// Bytes that a run may hold, unless its data earn it more.
const MEMORY_MAX: usize = 64 << 20;

pub(crate) const LIMITS: Limits = Limits {
    work: 50_000_000,
    compile_work: 25_000_000,
    memory: MEMORY_MAX,
    collects_garbage: false,
    has_clock: false,
};

/// If garbage is collected, a run may also hold its keys and arguments so many times over.
const ARGUMENT_COPIES: usize = 3;

/// What one of them takes besides its bytes.
const ARGUMENT_OVERHEAD: usize = 64;

/// Bytes of each of the [`Buffers`] that are kept between runs.
const BUFFER_KEPT_MAX: usize = 16 << 10;

/// Less garbage is not worth a collection.
const GARBAGE_MIN: usize = 256 << 10;

/// After more, the state is replaced, because a collection only halves Lua's stacks and buffers.
const GARBAGE_MAX: usize = 16 << 20;

/// Bytes of a script's error message that are kept.
const MESSAGE_MAX: usize = 16 << 10;

pub(crate) struct Interpreter {
    limits: Limits,
    chunks: Chunks,
    /// Lua's memory after the last collection.
    live_bytes: usize,
    /// The work that the last run had left, and the memory that it requested.
    #[cfg(test)]
    pub(crate) reading: (i64, i64),
    environment: Environment,
    buffers: Buffers,
    state: State,
}

impl Interpreter {
    pub(crate) fn new(limits: Limits) -> Self {
        let state = State::new(limits.collects_garbage);
        Self {
            limits,
            environment: Environment::new(state.heap(), limits.has_clock),
            chunks: Chunks::new(state.heap()),
            live_bytes: state.used_memory(),
            #[cfg(test)]
            reading: (0, 0),
            buffers: Buffers::default(),
            state,
        }
    }

    pub(crate) fn run(
        &mut self,
        invocation: &Invocation,
        host: &mut dyn Host,
    ) -> std::result::Result<Vec<u8>, Exceeded> {
        let result = self.execute(invocation, host);
        let result = result.or_else(|fault| {
            self.explain(fault, invocation.work_max).map(|text| reply::error(text.as_bytes()))
        });
        self.tidy_up();
        result
    }

    pub(crate) fn check(&mut self, source: &[u8]) -> std::result::Result<(), String> {
        let result = self.chunk(Source::Borrowed(source), Kind::Script).map(drop);
        self.finish(result)
    }

    pub(crate) fn describe(&mut self, source: &[u8]) -> std::result::Result<Library, String> {
        let name = shebang::library_name(source)?;
        let result = self.chunk(Source::Borrowed(source), Kind::Library).and_then(|chunk| {
            let Limits { work, memory, collects_garbage, .. } = self.limits;
            // No entry is involved, so the newest prices apply.
            let prices = Prices { collects_garbage, meters_all_bytes: true };
            let terms = Terms { work, memory, meters_all_bytes: true };
            let (run, globals) =
                (&mut Run::new(prices, &mut self.buffers, None, 0), self.environment);
            self.state.begin_generation();
            check_loaded(
                &self.state.load(terms, run, chunk, globals.loading, globals.proxy),
                prices,
            )?;
            Ok(run.registry.close().map(|(function, _)| function).collect())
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
        let (collects_garbage, meters_all_bytes) =
            (self.limits.collects_garbage, host.meters_all_bytes());
        let prices = Prices { collects_garbage, meters_all_bytes };
        let terms = Terms {
            work: invocation.work_max,
            memory: self.memory_max(invocation),
            meters_all_bytes,
        };
        let (state, globals) = (&mut self.state, self.environment);
        let run = &mut Run::new(prices, &mut self.buffers, Some(host), invocation.seed);
        run.work_granted = terms.work as u64;

        state.begin_generation();
        let input = [invocation.keys, invocation.args].map(|it| keep_strings(state.heap(), it));
        let mut name = None;
        let outcome = if let Some(wanted) = invocation.function {
            check_loaded(&state.load(terms, run, chunk, globals.loading, globals.proxy), prices)?;
            let (function, callback) = run.registry.close_and_take(wanted)?;
            name = Some(function.name);
            state.invoke(run, callback, globals.function, input)
        } else {
            state.eval(terms, run, chunk, globals.script, input)
        };
        let meter = &Meter::new(outcome.heap, prices);
        match outcome.ending {
            Ending::Returned => {
                let reply_max = run.reply_max().unwrap_or(invocation.reply_max);
                reply::encode(meter, outcome.value, run.is_resp3, reply_max)
            }
            Ending::Failed => {
                let mut text = message(meter, outcome.value)?;
                if let Some(position) = outcome.position {
                    let name = name.unwrap_or_else(|| sha1_hex(invocation.source.bytes()));
                    let position = shorten(position.bytes());
                    text.extend([b" script: ", name.as_bytes(), b", on ", position, b"."].concat());
                }
                Ok(reply::error(&text))
            }
            limit => Err(Fault::Exhausted(limit)),
        }
    }

    fn memory_max(&self, invocation: &Invocation) -> usize {
        let all = invocation.keys.iter().chain(invocation.args);
        let bytes: usize = all.map(|it| it.len() + ARGUMENT_OVERHEAD).sum();
        self.limits.memory + if self.limits.collects_garbage { ARGUMENT_COPIES * bytes } else { 0 }
    }

    fn chunk(&mut self, source: Source, kind: Kind) -> Result<Kept> {
        self.chunks.find(source, kind).map_or_else(|| self.compile(source.bytes(), kind), Ok)
    }

    fn compile(&mut self, source: &[u8], kind: Kind) -> Result<Kept> {
        let (wrong_shebang, name, doing) = match kind {
            Kind::Script => (
                shebang::flags_of(source).err(),
                c"@user_script",
                "compiling script (new function)",
            ),
            Kind::Library => {
                (shebang::library_name(source).err(), c"@user_function", "compiling function")
            }
        };
        if let Some(text) = wrong_shebang {
            return Err(Fault::Reply(text));
        }
        // Cluster versions share the cached chunks, so the oldest prices apply.
        let terms = Terms {
            work: self.limits.compile_work,
            memory: self.limits.memory,
            meters_all_bytes: false,
        };
        let Outcome { heap, ending, value, .. } =
            self.state.compile(terms, shebang::body(source), name);
        match (ending, value) {
            (Ending::Returned, Value::Function(_)) => {
                Ok(self.chunks.insert(heap, source, kind, value))
            }
            (Ending::Failed, Value::String(text)) => Err(refusal(doing, shorten(text.bytes()))),
            _ => Err(refusal(doing, b"the code is too large or too complex: split it")),
        }
    }

    /// Ends a use of the state that was no run.
    fn finish<T>(&mut self, result: Result<T>) -> std::result::Result<T, String> {
        let explain = |fault| self.explain(fault, self.limits.work);
        let result = result.map_err(|fault| explain(fault).unwrap_or_else(Exceeded::into_text));
        self.tidy_up();
        result
    }

    /// Frees the objects of the run, and collects other garbage if there is enough.
    fn tidy_up(&mut self) {
        #[cfg(test)]
        {
            // The recorded figures include this step.
            meter::charge_lookup();
            self.reading = (meter::read().work, meter::read().memory);
        }
        self.buffers.clear(BUFFER_KEPT_MAX);
        let is_bloated = self.garbage() > GARBAGE_MAX;
        self.state.end_generation(!is_bloated);
        if is_bloated {
            // Closing a state cannot be done in slices.
            if self.limits.collects_garbage {
                self.state.collect(true);
            }
            *self = Self::new(self.limits);
        } else if self.garbage() > GARBAGE_MIN.max(self.live_bytes / 2) {
            self.state.collect(false);
            self.live_bytes = self.state.used_memory();
        }
    }

    fn garbage(&self) -> usize {
        self.state.used_memory().saturating_sub(self.live_bytes)
    }

    /// The text of an error, or the limit that was reached.
    fn explain(&self, fault: Fault, work_max: usize) -> std::result::Result<String, Exceeded> {
        let exceeded =
            |limit| format!("ERR Script exceeded the limit of {limit}: do less in each call");
        match fault {
            Fault::Reply(text) => Ok(text),
            Fault::Message(text) | Fault::Argument(_, text) => Ok(format!("ERR {text}")),
            Fault::Thrown => Ok("ERR unknown error".into()),
            Fault::Exhausted(Ending::OutOfMemory) => Err(Exceeded::Memory(exceeded(format!(
                "{} MiB of memory",
                if self.limits.collects_garbage {
                    meter::read().memory_max
                } else {
                    self.limits.memory
                } >> 20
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

fn keep_strings(heap: Heap, strings: &[&[u8]]) -> Kept {
    let table = heap.table(strings.len(), 0);
    for (string, index) in strings.iter().zip(1..) {
        heap.set_element(table, index, heap.string(string));
        sunstar_meter::pace(string.len() as u64 / 16);
    }
    heap.keep(Value::Table(table))
}

/// Fails unless a library's top level has returned.
fn check_loaded(outcome: &Outcome, prices: Prices) -> Result<()> {
    match outcome.ending {
        Ending::Returned => Ok(()),
        Ending::Failed => {
            let meter = &Meter::new(outcome.heap, prices);
            Err(refusal("registering functions", &message(meter, outcome.value)?))
        }
        limit => Err(Fault::Exhausted(limit)),
    }
}

/// The text of an error that the script did not catch.
fn message<'v>(meter: &Meter<'v>, error: Value<'v>) -> Result<Vec<u8>> {
    let Value::Table(table) = error else {
        return Ok([b"ERR ", shorten(meter.heap.describe(error).bytes())].concat());
    };
    let text = meter.text_of(table.get(meter.heap.string("err")))?;
    Ok(text.map_or(&b"ERR unknown error"[..], shorten).to_vec())
}

fn shorten(text: &[u8]) -> &[u8] {
    until_nul(&text[..text.len().min(MESSAGE_MAX)])
}

#[cfg(test)]
impl Interpreter {
    pub(crate) const fn work_max(&self) -> usize {
        self.limits.work
    }

    pub(crate) fn stress(&mut self) {
        self.state.stress();
    }

    pub(crate) fn used_memory(&self) -> usize {
        self.state.used_memory()
    }
}
