/* What Lua calls of Rust. binding/ffi.rs has the same declarations. */

#define NUMERAL_MAX 1024

struct lua_TValue;

/* How a native has ended. It has pushed its results, or the error. */
struct Conclusion {
  int64_t work, memory; /* Not charged yet. */
  int results;
  int status;
};

static _Thread_local struct Callbacks {
  void (*native)(void *natives, lua_State *L, size_t number, const struct lua_TValue *arguments, size_t count, struct Conclusion *out);
  int (*charge)(int64_t work); /* Charges the host's meter, which may suspend the script. Returns whether it is to stop. */
  void (*pace)(int64_t work);  /* The same for work that counts towards no limit. */
  double (*pow)(double base, double exponent);
  size_t (*print)(double number, char (*text)[LUAI_MAXNUMBER2STR]);
  size_t (*scan)(const char *text, size_t size, double *number);
} callbacks __attribute__((tls_model("initial-exec")));
