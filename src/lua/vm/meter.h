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

/* The bit of an object's `marked` that Lua leaves free. A census sets it. */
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
  int is_on;            /* Off while Rust runs: it must not be unwound, and what mlua allocates depends on its past. */
  int meters_all_bytes; /* The rule of that name holds for this run. */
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

/* One step of the hash that spreads interned strings. */
static inline uint64_t mix(uint64_t hash, unsigned char byte) {
  return __builtin_bswap64((hash ^ byte) * 0x9e3779b97f4a7c15u);
}

static inline uint64_t word_at(const char *bytes) {
  uint64_t word;
  memcpy(&word, bytes, sizeof word);
  return __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__ ? __builtin_bswap64(word) : word;
}

static inline uint64_t fold(uint64_t left, uint64_t right) {
  unsigned __int128 product = (unsigned __int128)left * right;
  return (uint64_t)product ^ (uint64_t)(product >> 64);
}

/* `size` is at least 64. The four lanes do not wait for each other. */
static uint64_t hash_words(const char *bytes, size_t size, uint64_t seed) {
  uint64_t key = mix(seed, 1), a = mix(key, 2), b = mix(a, 3), c = mix(b, 4), d = mix(c, 5);
  for (const char *last = bytes + size - 64;; bytes += 64) {
    const char *block = bytes < last ? bytes : last;
    a = fold(word_at(block) ^ key, word_at(block + 8) ^ a);
    b = fold(word_at(block + 16) ^ key, word_at(block + 24) ^ b);
    c = fold(word_at(block + 32) ^ key, word_at(block + 40) ^ c);
    d = fold(word_at(block + 48) ^ key, word_at(block + 56) ^ d);
    if (block == last) return fold(a ^ size, b) ^ fold(c, d);
  }
}

/* Charges a string, and hashes it for interning. No script can see this hash. */
static inline uint64_t bucket_of(const char *bytes, size_t size, int is_collected, uint64_t seed) {
  if (is_collected && size > SHORT_STRING_MAX) {
    if (meter.is_on) add_memory(size + 48);
    if (size > CACHED_STRING_MAX) surcharge((size - CACHED_STRING_MAX) / 32);
    spend(60 + size / 32);
  } else {
    request(size + 48);
    spend(size / 4);
  }
  if (size >= 64) return hash_words(bytes, size, seed);
  uint64_t key = mix(seed, 1), spread = mix(key, size);
  for (; size >= 8; size -= 8, bytes += 8) spread = fold(word_at(bytes) ^ spread, key | 1);
  while (size > 0) spread = mix(spread, bytes[--size]);
  return spread;
}

/* The hash of a new string, which decides its place in tables. */
static inline unsigned hash_string(const char *bytes, size_t size, int is_collected) {
  if (is_collected && size > SHORT_STRING_MAX) {
    if (size <= 2 * HASHED_END) return hash_words(bytes, size, 0);
    return hash_words(bytes + size - HASHED_END, HASHED_END, hash_words(bytes, HASHED_END, size));
  }
  unsigned hash = size;
  while (size > 0) hash ^= (hash << 5) + (hash >> 2) + (unsigned char)bytes[--size];
  return hash;
}
