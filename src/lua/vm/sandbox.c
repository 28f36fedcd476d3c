/* Runs chunks under the meter, and passes their calls of natives to Rust. */

#define CALLS_MAX 20000
#define HANDLER_CALLS_MAX 200
#define PATTERN_DEPTH_MAX 1000

/* Slots below the results of a native. Stacks are charged and counted, so their layout belongs to the cluster version. */
#define NATIVE_SLOTS 3

/* How a metered call ended. Known to binding/mod.rs. */
enum { RETURNED, FAILED, OUT_OF_WORK, OUT_OF_MEMORY };

/* How a native ended; a positive number names a bad argument. Known to binding/callbacks.rs. */
enum { NATIVE_RETURNED = 0, NATIVE_MESSAGE = -1, NATIVE_THROWN = -2, NATIVE_PANICKED = -3 };

/* Places of functions in the registry, below those that Rust keeps. The first two are known to binding/heap.rs. */
enum { SCRIPT_PCALL = 1, MISSING_GLOBAL_HANDLER, NOTE_POSITION, ENTER, BALLAST };

/* Rust keeps these objects too, or they are read before anything is collected again. */
static _Thread_local struct Run {
  void *natives;      /* Rust's state of the run. */
  int has_overflowed; /* The handler of a stack overflow is running. */
  const char *error_source;
  int error_line;
  Table *keys, *args; /* With the main stack from `base` on, where a heap walk begins. */
  ptrdiff_t base;
} run __attribute__((tls_model("initial-exec")));

static void begin_collecting(lua_State *L);
static void clear_dead_registers(lua_State *L);

/* ---- Suspension. Other scripts may run on this thread meanwhile, each in a Lua state of its own ---- */

/* No object of any state on this thread has a higher identity, except for those of the running script. */
static _Thread_local uint64_t serial_max __attribute__((tls_model("initial-exec")));

struct Suspended {
  struct Meter meter;
  struct Run run;
};

static void note_serial(void) {
  if (meter.serial > serial_max) serial_max = meter.serial;
}

static void put_aside(struct Suspended *script) {
  *script = (struct Suspended){meter, run};
  meter.is_on = meter.has_script = 0;
}

static void take_back(const struct Suspended *script) {
  note_serial();
  meter = script->meter;
  run = script->run;
}

static void await_report(void) {
  meter.reported = meter.work;
  meter.report_below = meter.work > REPORT_WORK ? meter.work - REPORT_WORK : 0;
}

static void report(void) {
  struct Suspended script;
  put_aside(&script);
  int is_to_stop = callbacks.charge(meter.reported - meter.work);
  take_back(&script);
  if (is_to_stop) meter.work = -1;
  await_report();
}

/* ---- Called from Lua's files ---- */

static void push_object_name(lua_State *L, const TValue *value) {
  char name[16] = "(nil)";
  spend(30);
  if (iscollectable(value)) snprintf(name, sizeof name, "0x%08x", serial_of(&gcvalue(value)->gch.identity));
  lua_pushfstring(L, "%s: %s", luaT_typenames[ttype(value)], name);
}

/* For a string that has been paid for, and may have been collected since. */
static TString *intern_again(lua_State *L, const char *text) {
  int was_on = meter.is_on;
  meter.is_on = 0;
  TString *string = luaS_new(L, text);
  meter.is_on = was_on;
  return string;
}

static void check_call_depth(lua_State *L) {
  if (!meter.is_on) return;
  ptrdiff_t depth = L->ci - L->base_ci;
  if (depth < CALLS_MAX) {
    run.has_overflowed = 0;
  } else if (depth >= CALLS_MAX + HANDLER_CALLS_MAX) {
    luaD_throw(L, LUA_ERRERR);
  } else if (!run.has_overflowed) {
    run.has_overflowed = 1;
    luaG_runerror(L, "stack overflow");
  }
}

static const char *match(MatchState *state, const char *text, const char *pattern) {
  if (++state->depth > PATTERN_DEPTH_MAX) luaL_error(state->L, "pattern too complex");
  const char *end = match_here(state, text, pattern);
  state->depth--;
  return end;
}

/* ---- Called by scripts ---- */

/* As in Redis, an error reply that was thrown is caught as its text. */
static int script_pcall(lua_State *L) {
  int results = luaB_pcall(L);
  if (lua_toboolean(L, 1) || !lua_istable(L, 2)) return results;
  lua_getfield(L, 2, "err");
  lua_remove(L, lua_isstring(L, 3) ? 2 : 3);
  return 2;
}

static int missing_global(lua_State *L) {
  if (!lua_isstring(L, 2)) return luaL_error(L, "Second argument to luaProtectedTableError must be a string or number");
  return luaL_error(L, "Script attempted to access nonexistent global variable '%s'", lua_tostring(L, 2));
}

/* Calls the native whose number is the upvalue, and raises its error for it: no error may pass through Rust's frames. */
static int call_native(lua_State *L) {
  int arguments = lua_gettop(L);
  if (arguments > VALUES_MAX + MAXSTACK) return luaL_error(L, "stack overflow (too many arguments)");
  spend(50 + 10 * arguments);
  luaC_checkGC(L);

  struct Conclusion end;
  struct lua_longjmp *catcher = L->errorJmp;
  L->errorJmp = NULL;
  meter.is_on = 0;
  callbacks.native(run.natives, L, nvalue(curr_func(L)->c.upvalue), L->base, arguments, &end);
  lua_checkstack(L, NATIVE_SLOTS + LUA_MINSTACK);
  L->errorJmp = catcher;
  meter.is_on = 1;

  StkId results = L->base + NATIVE_SLOTS;
  memmove(results, L->top - end.results, end.results * sizeof(TValue));
  L->top = results + end.results;
  setnvalue(L->base, end.work);
  setnvalue(L->base + 1, end.memory);
  setnvalue(L->base + 2, end.status);
  if (G(L)->is_collected) clear_dead_registers(L);
  meter.work = end.status == NATIVE_PANICKED ? -1 : meter.work - end.work;
  add_memory(end.memory);
  request_stack(&L->slots_charged, L->top - L->stack, 0);
  stop_if_exhausted();
  switch (end.status) {
    case NATIVE_RETURNED: return end.results;
    case NATIVE_MESSAGE: return luaL_error(L, "%s", lua_tostring(L, -1));
    case NATIVE_THROWN: return lua_error(L);
    default: return luaL_argerror(L, end.status, lua_tostring(L, -1));
  }
}

/* ---- Metered calls. Their objects are places in the registry ---- */

struct Terms {
  int64_t work, memory;
  int meters_all_bytes, ignores_sign_of_nan;
};

struct Outcome {
  TValue value;
  TString *position; /* Of a failure, or NULL. */
  int ending;
};

static void begin(const struct Terms *terms) {
  meter.meters_all_bytes = terms->meters_all_bytes;
  meter.ignores_sign_of_nan = terms->ignores_sign_of_nan;
  meter.work = terms->work;
  meter.memory_max = meter.live_max = terms->memory;
  meter.memory = 0;
  meter.collect_at = NEVER;
  note_serial();
  meter.serial_base = meter.serial = serial_max;
  await_report();
}

static int ending(int has_failed) {
  if (meter.work < 0) return meter.memory > meter.memory_max ? OUT_OF_MEMORY : OUT_OF_WORK;
  return has_failed ? FAILED : RETURNED;
}

static void turn_on(lua_State *L) {
  L->slots_charged = L->top - L->stack;
  run.error_source = NULL;
  meter.is_on = meter.has_script = 1;
}

/* Takes the value at the top of the stack. */
static void turn_off(lua_State *L, int status, struct Outcome *outcome) {
  meter.is_on = meter.has_script = 0;
  *outcome = (struct Outcome){L->top[-1], NULL, ending(status)};
  if (status != LUA_ERRRUN || !run.error_source) return;
  lua_pushfstring(L, "%s:%d", run.error_source, run.error_line);
  outcome->position = rawtsvalue(L->top - 1);
}

static int note_position(lua_State *L) {
  lua_Debug frame;
  for (int level = 1; level <= 2 && lua_getstack(L, level, &frame); level++) {
    lua_getinfo(L, "Sl", &frame);
    run.error_source = frame.source;
    run.error_line = frame.currentline;
    if (*frame.what != 'C') break;
  }
  return 1;
}

/* A script's frame lies on this one, of five slots: note_position, a `struct Entry`, and the function with its arguments. */
struct Entry {
  int arguments;
  int is_collected;
  struct Outcome *outcome;
};

static int enter(lua_State *L) {
  const struct Entry *entry = pvalue(L->base + 1);
  if (entry->is_collected) begin_collecting(L);
  turn_on(L);
  int status = lua_pcall(L, entry->arguments, 1, 1);
  if (meter.work >= 0) report();
  turn_off(L, status, entry->outcome);
  return 0;
}

static TValue kept(lua_State *L, int place, int type) {
  const TValue *value = luaH_getnum(hvalue(registry(L)), place);
  if (ttype(value) != type) abort();
  return *value;
}

static Table *kept_table(lua_State *L, int place) {
  TValue table = kept(L, place, LUA_TTABLE);
  return hvalue(&table);
}

static void push_kept(lua_State *L, int place, int type) {
  *L->top++ = kept(L, place, type);
}

static void push_entry(lua_State *L, struct Entry *entry) {
  push_kept(L, ENTER, LUA_TFUNCTION);
  push_kept(L, NOTE_POSITION, LUA_TFUNCTION);
  lua_pushlightuserdata(L, entry);
}

/* Finds a field that a read-only table has. Such a table is never resized, so the field stays where it is. */
#define field_of(L, table, name) luaH_setstr(L, table, luaS_newliteral(L, name))

static void overwrite(lua_State *L, Table *table, TValue *field, TValue value) {
  setobj2t(L, field, &value);
  luaC_barriert(L, table, &value);
}

static void set_index(lua_State *L, Table *metatable, int globals) {
  overwrite(L, metatable, field_of(L, metatable, "__index"), kept(L, globals, LUA_TTABLE));
}

static void run_chunk(lua_State *L, int chunk, int globals, struct Entry entry) {
  push_entry(L, &entry);
  lua_pushnil(L);
  push_kept(L, BALLAST, LUA_TFUNCTION);
  push_kept(L, chunk, LUA_TFUNCTION);
  push_kept(L, globals, LUA_TTABLE);
  setobj(L, gt(L), L->top - 1);
  lua_setfenv(L, -2);
  lua_call(L, 5, 0);
}

void sandbox_compile(lua_State *L, const struct Terms *terms, const char *source, size_t size, const char *name, struct Outcome *outcome) {
  begin(terms);
  meter.report_below = 0; /* Whether a chunk is compiled or cached depends on earlier runs. */
  turn_on(L);
  L->nCcalls++; /* It counts towards the nesting of the syntax. */
  turn_off(L, luaL_loadbuffer(L, source, size, name), outcome);
  L->nCcalls--;
  lua_settop(L, 0);
}

void sandbox_eval(lua_State *L, const struct Terms *terms, void *natives, int chunk, int globals, const int input[2], struct Outcome *outcome) {
  Table *table = kept_table(L, globals);
  TValue *keys = field_of(L, table, "KEYS"), *args = field_of(L, table, "ARGV");
  overwrite(L, table, keys, kept(L, input[0], LUA_TTABLE));
  overwrite(L, table, args, kept(L, input[1], LUA_TTABLE));
  begin(terms);
  run.natives = natives;
  run.keys = kept_table(L, input[0]);
  run.args = kept_table(L, input[1]);
  run_chunk(L, chunk, globals, (struct Entry){0, 1, outcome});
  /* The globals outlive the run, so they must not keep its objects. */
  setbvalue(keys, 0);
  setbvalue(args, 0);
}

/* A library sees its globals through an empty proxy. */
void sandbox_load(lua_State *L, const struct Terms *terms, void *natives, int chunk, int proxy, int globals, struct Outcome *outcome) {
  set_index(L, kept_table(L, proxy)->metatable, globals);
  begin(terms);
  run.natives = natives;
  run_chunk(L, chunk, proxy, (struct Entry){0, 0, outcome});
}

/* Continues the run that sandbox_load began. */
void sandbox_invoke(lua_State *L, void *natives, int function, int globals, const int input[2], struct Outcome *outcome) {
  set_index(L, hvalue(gt(L))->metatable, globals);
  run.natives = natives;
  run.keys = kept_table(L, input[0]);
  run.args = kept_table(L, input[1]);
  struct Entry entry = {2, 1, outcome};
  push_entry(L, &entry);
  push_kept(L, function, LUA_TFUNCTION);
  push_kept(L, input[0], LUA_TTABLE);
  push_kept(L, input[1], LUA_TTABLE);
  lua_call(L, 5, 0);
}

/* A heap walk counts the closures that it reaches with their upvalues, so these have the ones that the prices include. */
static void keep_function(lua_State *L, int place, lua_CFunction function, int upvalue_place) {
  if (upvalue_place) lua_rawgeti(L, LUA_REGISTRYINDEX, upvalue_place);
  lua_pushcclosure(L, function, upvalue_place != 0);
  lua_rawseti(L, LUA_REGISTRYINDEX, place);
}

static void open_sandbox(lua_State *L) {
  keep_function(L, NOTE_POSITION, note_position, 0);
  keep_function(L, ENTER, enter, 0);
  keep_function(L, SCRIPT_PCALL, script_pcall, NOTE_POSITION);
  keep_function(L, MISSING_GLOBAL_HANDLER, missing_global, NOTE_POSITION);
  keep_function(L, BALLAST, note_position, NOTE_POSITION); /* Never called: it is part of what every script holds. */
  G(L)->kept = BALLAST;
}
