/* Hashes and prices of strings, and the list of those that a run has made. */

/* A run with more new strings is left to Lua's collector. */
#define NEW_STRINGS_MAX 4096

/* The objects of the current run (generation.c). */
struct Generation {
  union GCObject *newest_old; /* The head of `rootgc` when the run began. NULL while no list is kept. */
  int string_count;
  union GCObject *strings[NEW_STRINGS_MAX];
};

static inline void note_string(struct Generation *generation, union GCObject *string) {
  if (!generation->newest_old) return;
  if (generation->string_count == NEW_STRINGS_MAX) generation->newest_old = NULL;
  else generation->strings[generation->string_count++] = string;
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
  uint64_t last = 0;
  if (size >= 8) {
    last = word_at(bytes + size - 8);
    for (size_t at = 0; at + 8 < size; at += 8) spread = fold(word_at(bytes + at) ^ spread, key | 1);
  } else {
    for (size_t at = 0; at < size; at++) last = last << 8 | (unsigned char)bytes[at];
  }
  return fold(last ^ spread, key | 1);
}

/* The hash that decides a string's place in tables. */
static __attribute__((noinline)) unsigned hash_string(const char *bytes, size_t size, int is_collected) {
  if (is_collected && size > SHORT_STRING_MAX) {
    if (size <= 2 * HASHED_END) return hash_words(bytes, size, 0);
    return hash_words(bytes + size - HASHED_END, HASHED_END, hash_words(bytes, HASHED_END, size));
  }
  unsigned hash = size;
  while (size > 0) hash ^= (hash << 5) + (hash >> 2) + (unsigned char)bytes[--size];
  return hash;
}

/* Most strings never become the key of a table, so that hash waits until it is needed. Until then `hash` has `is_collected`. */
#define hash_of(string) \
  ((string)->tsv.is_hashed ? (string)->tsv.hash \
   : ((string)->tsv.is_hashed = 1, (string)->tsv.hash = hash_string(getstr(string), (string)->tsv.len, (string)->tsv.hash)))
