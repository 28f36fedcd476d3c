/*
 * Counts the work and memory that a script requests. A unit of work is one simple instruction.
 *
 * Every amount follows from the script and its input alone, and belongs to the cluster version.
 */

/* So much work is reported to the host's meter at a time: about 20 microseconds. */
#define REPORT_WORK 4096

static _Thread_local struct Meter {
  int64_t work;         /* Left. Once negative it stays so, which is why catching the error does not help. */
  int64_t reported;     /* What `work` was when the host's meter was last told. */
  int64_t report_below; /* It is told again when `work` falls below this. Never negative. */
  int64_t memory;       /* Bytes requested so far. */
  int64_t memory_max;
  int has_script;       /* A script is running, or a native that it called. */
  int is_on;            /* Off while Rust runs: it must not be unwound, and what mlua allocates depends on its past. */
  lua_State *running;   /* The coroutine with the innermost protected call. */
  uint64_t serial;      /* The last identity given to an object. */
  uint64_t serial_base; /* Its value when this run began. */
} meter __attribute__((tls_model("initial-exec")));

LUAI_FUNC void luaD_throw(lua_State *L, int errcode);

static void report(void);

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
static int pretend_gc(int option) {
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

/* One step of the hash that spreads interned strings. */
static inline uint64_t mix(uint64_t hash, unsigned char byte) {
  return __builtin_bswap64((hash ^ byte) * 0x9e3779b97f4a7c15u);
}
