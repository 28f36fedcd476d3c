/* What Rust calls to open a state and to work on its values. binding/ffi.rs declares these functions. */

_Static_assert(sizeof(TValue) == 16 && offsetof(TValue, tt) == 8, "binding/ffi.rs reads values");
_Static_assert(sizeof(TString) == 32 && offsetof(TString, tsv.len) == 24, "binding/ffi.rs reads strings");

/* Only a bug raises an error outside a script. Unwinding would skip the destructors of Rust's frames. */
static int abort_on_error(lua_State *L) {
  fprintf(stderr, "error in the binding of Lua: %s\n", lua_isstring(L, -1) ? lua_tostring(L, -1) : "no message");
  abort();
}

lua_State *sandbox_open(lua_Alloc allocate, void *context, const struct Callbacks *own, int is_collected) {
  static const lua_CFunction libraries[] = {luaopen_base, luaopen_table, luaopen_string, luaopen_math};
  callbacks = *own;
  lua_State *L = lua_newstate(allocate, context);
  if (!L) abort();
  lua_atpanic(L, abort_on_error);
  G(L)->is_collected = is_collected;
  hvalue(registry(L))->is_metered = 0;
  for (size_t i = 0; i < sizeof libraries / sizeof *libraries; i++) {
    lua_pushcfunction(L, libraries[i]);
    lua_call(L, 0, 0);
  }
  open_sandbox(L);
  return L;
}

size_t sandbox_used_memory(lua_State *L) {
  return G(L)->totalbytes;
}

/* ---- Values. Nothing is collected while Rust runs, so they need no anchor until it calls a script ---- */

TString *sandbox_string(lua_State *L, const char *bytes, size_t size) {
  return luaS_newlstr(L, bytes, size);
}

Table *sandbox_table(lua_State *L, int elements, int fields) {
  return luaH_new(L, elements, fields);
}

/* The globals of stock Lua, until the first run replaces them. */
Table *sandbox_globals(lua_State *L) {
  return hvalue(gt(L));
}

TValue sandbox_get(Table *table, TValue key) {
  return *luaH_get(table, &key);
}

void sandbox_set(lua_State *L, Table *table, TValue key, TValue value) {
  check_writable(L, table);
  setobj2t(L, luaH_set(L, table, &key), &value);
  luaC_barriert(L, table, &value);
}

void sandbox_set_element(lua_State *L, Table *table, int index, TValue value) {
  check_writable(L, table);
  setobj2t(L, luaH_setnum(L, table, index), &value);
  luaC_barriert(L, table, &value);
}

/* Replaces a key and its value by the next ones. The price of a step includes a lookup of the key. */
int sandbox_next(lua_State *L, Table *table, TValue entry[2]) {
  luaH_get(table, entry);
  return luaH_next(L, table, entry);
}

/* Lookups in a frozen table are free, because Lua skips some once it has cached that a metamethod is absent. */
void sandbox_freeze(Table *table) {
  table->is_readonly = 1;
  table->is_metered = 0;
}

void sandbox_set_metatable(lua_State *L, Table *table, Table *metatable) {
  check_writable(L, table);
  table->metatable = metatable;
  luaC_objbarriert(L, table, metatable);
}

Table *sandbox_string_metatable(lua_State *L) {
  return G(L)->mt[LUA_TSTRING];
}

TValue sandbox_native(lua_State *L, size_t number) {
  luaD_checkstack(L, 1);
  lua_pushinteger(L, number);
  lua_pushcclosure(L, call_native, 1);
  return *--L->top;
}

int sandbox_to_number(TString *text, double *number) {
  return luaO_str2d(getstr(text), number);
}

void sandbox_push(lua_State *L, TValue value) {
  luaD_checkstack(L, 1);
  *L->top++ = value;
}

/* Not for a table, whose `__tostring` would run without limits. */
TString *sandbox_to_string(lua_State *L, TValue value) {
  if (ttistable(&value)) abort();
  luaD_checkstack(L, 2);
  lua_pushcfunction(L, luaB_tostring);
  *L->top++ = value;
  lua_call(L, 1, 1);
  return rawtsvalue(--L->top);
}

/* ---- Values that outlast a call of a script. They form a stack in the registry ---- */

int sandbox_keep(lua_State *L, TValue value) {
  sandbox_set_element(L, hvalue(registry(L)), ++G(L)->kept, value);
  return G(L)->kept;
}

TValue sandbox_kept(lua_State *L, int place) {
  return *luaH_getnum(hvalue(registry(L)), place);
}

int sandbox_kept_count(lua_State *L) {
  return G(L)->kept;
}

void sandbox_forget(lua_State *L, int count) {
  while (G(L)->kept > count) sandbox_set_element(L, hvalue(registry(L)), G(L)->kept--, *luaO_nilobject);
}

/* ---- The meter ---- */

/* Charges work and memory of Rust's, and returns the script's ending if that is the limit. */
int sandbox_spend(int64_t work, int64_t memory) {
  meter.work -= work;
  add_memory(memory);
  if (meter.work >= 0 && meter.work < meter.report_below) report();
  return ending(0);
}

/* Charges one step of a lookup in a table, which is never the point at which a script stops. */
void sandbox_charge_lookup(void) {
  meter.work--;
}

struct Reading {
  int64_t work, memory, live_max;
};

void sandbox_read_meter(struct Reading *reading) {
  *reading = (struct Reading){meter.work, meter.memory, meter.live_max};
}

/* Calls `pause`, during which other scripts may use the thread's meter. */
void sandbox_put_aside(void (*pause)(const void *), const void *context) {
  struct Suspended script;
  put_aside(&script);
  pause(context);
  take_back(&script);
}
