/*
 * Counts the work and memory that a script requests. A unit of work is one simple instruction.
 *
 * Every amount follows from the script and its input alone, and belongs to the cluster version.
 */

/* So much work is reported to the host's meter at a time: about 20 microseconds. */
#define REPORT_WORK 4096

/* In a state that `is_collected`, a longer string is hashed by words, and costs less for each byte. Known to native.rs. */
#define SHORT_STRING_MAX 256

/* Of a longer string, only so many bytes at each end decide where it stands in a table. */
#define HASHED_END (8 << 10)

/* A longer string does not fit the processor's caches, and its further bytes take twice as long. Known to native.rs. */
#define CACHED_STRING_MAX (1 << 20)

/* The bit of an object's `marked` that Lua leaves free. A heap walk sets it. */
#define COUNTED_BIT 7

#define NEVER INT64_MAX

static _Thread_local struct Meter {
  int64_t work;         /* Left. Once negative it stays so, which is why catching the error does not help. */
  int64_t reported;     /* What `work` was when the host's meter was last told. */
  int64_t report_below; /* It is told again when `work` falls below this. Never negative. */
  int64_t memory;       /* Bytes that the last collection left, and all that were requested since. */
  int64_t memory_max;
  int64_t live;         /* The former alone. */
  int64_t live_max;
  int64_t collect_at;   /* The next collection is due when `memory` reaches this, which may be NEVER. */
  int has_script;       /* A script is running, or a native that it called. */
  int is_on;            /* Off while Rust runs: it must not be unwound, and nothing that it holds may be collected. */
  int meters_all_bytes; /* The rule of that name holds for this run. */
  int ignores_sign_of_nan; /* The rule of that name holds for this run. */
  lua_State *running;   /* The coroutine with the innermost protected call. */
  uint64_t serial;      /* The last identity given to an object. */
  uint64_t serial_base; /* Its value when this run began. */
} meter __attribute__((tls_model("initial-exec")));

LUAI_FUNC void luaD_throw(lua_State *L, int errcode);

static void report(void);
static void collect(lua_State *L);
static void collect_if_worthwhile(lua_State *L);

/* LUA_ERRMEM is the one error that runs no handler. */
static __attribute__((noinline, cold)) void report_or_stop(void) {
  if (meter.work >= 0) report();
  if (meter.work < 0) luaD_throw(meter.running, LUA_ERRMEM);
}

static inline void stop_if_exhausted(void) {
  if (meter.work < meter.report_below && meter.is_on) report_or_stop();
}

/* For places that must not throw. The next instruction or call does. */
static inline void charge(int64_t work) {
  if (meter.is_on) meter.work -= work;
}

/* The same for work that is free before cluster version 5. */
static inline void surcharge(int64_t work) {
  if (meter.meters_all_bytes) charge(work);
}

static inline void spend(int64_t work) {
  charge(work);
  stop_if_exhausted();
}

/* Counts for Rust too, which cannot see collisions or empty slots. */
#define charge_table(table, units) (meter.work -= (table)->is_metered * (int64_t)(units))

static inline void add_memory(int64_t bytes) {
  meter.memory += bytes;
  if (meter.memory > meter.memory_max) meter.work = -1;
}

/* One allocation, with the work of freeing it later. Does not throw. */
static inline void request(int64_t bytes) {
  if (!meter.is_on) return;
  meter.work -= 20 + bytes / 8;
  add_memory(bytes);
}

/* Stops before a buffer is filled for a string that would not fit. */
static inline void check_room(int64_t bytes) {
  if (bytes > meter.memory_max - meter.memory) request(bytes);
  stop_if_exhausted();
}

/* A stack is charged by its high-water mark. A slot's price covers call frames and spare capacity. */
static inline void request_stack(ptrdiff_t *charged, ptrdiff_t used, int more) {
  if (!meter.is_on) return;
  if (used + more > *charged) {
    request(64 * (used + more - *charged));
    *charged = used + more;
  }
  spend(2 + more / 3);
}

/* Stands in for an address: each run numbers objects in the order in which it first hashes or prints them. */
static inline unsigned serial_of(uint64_t *identity) {
  if (*identity <= meter.serial_base) *identity = ++meter.serial;
  return *identity - meter.serial_base;
}

/* What collectgarbage() gets instead of lua_gc. */
static int pretend_gc(lua_State *L, int option) {
  if (option == LUA_GCCOLLECT || option == LUA_GCSTEP) collect_if_worthwhile(L);
  switch (option) {
    case LUA_GCCOUNT: return meter.memory / 1024;
    case LUA_GCCOUNTB: return meter.memory % 1024;
    case LUA_GCSTEP: return 1;
    case LUA_GCSETPAUSE: return LUAI_GCPAUSE;
    case LUA_GCSETSTEPMUL: return LUAI_GCMUL;
    default: return 0;
  }
}

static int compare_bytes(const char *left, size_t left_size, const char *right, size_t right_size) {
  size_t common = left_size < right_size ? left_size : right_size;
  spend(2 + common / 32);
  int order = memcmp(left, right, common);
  return order ? order : (left_size > right_size) - (left_size < right_size);
}
