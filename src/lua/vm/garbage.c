/*
 * Collects a running script's garbage, and credits it. Only in a state that `is_collected`: cluster version 4 on.
 *
 * A state also holds what earlier runs have left, so Lua's own collector cannot say what this run holds. A heap walk does: it
 * walks from the run's stacks and arguments, stops at the read-only tables that all runs share, and adds up the prices
 * of `request`. Its result replaces the meter's count, and sets the count at which the next one is due. Lua's collector
 * then frees the memory, in a way that no script can see: it clears no weak table, kills no key and runs no finalizer.
 */

/* Less is not worth a collection, which also walks the cached chunks. */
#define GAP_MIN (8 << 20)
#define COLLECTION_WORK 20000

/* The same for one that the script asks for. */
#define ASKED_GAP_MIN (1 << 20)
#define ASKED_WORK 200000

/* Of the heap walk, and of Lua's collector, for each object that is alive. */
#define OBJECT_WORK 10

struct HeapWalk {
  GCObject *unvisited; /* Linked by `gclist`, which the collector needs only while it runs. */
  int64_t bytes;
  int64_t work;
};

/* Lets the core go on if the slice is over. Such work counts towards no limit. */
static void pace(int64_t work) {
  struct Suspended script;
  put_aside(&script);
  callbacks.pace(work);
  take_back(&script);
}

static GCObject **link_of(GCObject *object) {
  switch (object->gch.tt) {
    case LUA_TTABLE: return &object->h.gclist;
    case LUA_TFUNCTION: return &object->cl.c.gclist;
    case LUA_TTHREAD: return &object->th.gclist;
    default: return &object->p.gclist;
  }
}

static void count_values(struct HeapWalk *walk, const TValue *values, ptrdiff_t count);

/* A chunk that is being compiled has null pointers. */
static void count_object(struct HeapWalk *walk, void *pointer) {
  GCObject *object = pointer;
  if (!object || testbit(object->gch.marked, COUNTED_BIT)) return;
  if (object->gch.tt == LUA_TTABLE && object->h.is_readonly) return;
  l_setbit(object->gch.marked, COUNTED_BIT);
  walk->work += OBJECT_WORK;
  if (object->gch.tt == LUA_TSTRING) {
    walk->bytes += 48 + object->ts.tsv.len;
  } else if (object->gch.tt == LUA_TUPVAL) {
    walk->bytes += 48;
    count_values(walk, object->uv.v, 1);
  } else {
    *link_of(object) = walk->unvisited;
    walk->unvisited = object;
  }
}

static void count_values(struct HeapWalk *walk, const TValue *values, ptrdiff_t count) {
  walk->work += count;
  for (ptrdiff_t i = 0; i < count; i++) {
    if (iscollectable(values + i)) count_object(walk, gcvalue(values + i));
    if (i % REPORT_WORK == REPORT_WORK - 1) pace(OBJECT_WORK * REPORT_WORK);
  }
}

static void count_stack(struct HeapWalk *walk, lua_State *thread, ptrdiff_t first) {
  walk->bytes += 64 * (thread->slots_charged - first);
  count_values(walk, thread->stack + first, thread->top - thread->stack - first);
}

static void visit_table(struct HeapWalk *walk, Table *table) {
  int nodes = table->node == dummynode ? 0 : sizenode(table);
  walk->bytes += 80 + 16L * table->sizearray + 40L * nodes;
  count_object(walk, table->metatable);
  count_values(walk, table->array, table->sizearray);
  for (int i = 0; i < nodes; i++) {
    count_values(walk, key2tval(gnode(table, i)), 1);
    count_values(walk, gval(gnode(table, i)), 1);
    if (i % REPORT_WORK == REPORT_WORK - 1) pace(OBJECT_WORK * REPORT_WORK);
  }
}

/* Environments are shared by all runs. */
static void visit_function(struct HeapWalk *walk, Closure *function) {
  walk->bytes += 48 + (function->c.isC ? 16 : 8) * function->c.nupvalues;
  if (function->c.isC) return count_values(walk, function->c.upvalue, function->c.nupvalues);
  count_object(walk, function->l.p);
  for (int i = 0; i < function->l.nupvalues; i++) count_object(walk, function->l.upvals[i]);
}

static void visit_prototype(struct HeapWalk *walk, Proto *code) {
  walk->bytes += 128 + 16L * (code->sizecode + code->sizek + code->sizep + code->sizeupvalues + code->sizelocvars);
  count_object(walk, code->source);
  count_values(walk, code->k, code->sizek);
  for (int i = 0; i < code->sizep; i++) count_object(walk, code->p[i]);
  for (int i = 0; i < code->sizeupvalues; i++) count_object(walk, code->upvalues[i]);
  for (int i = 0; i < code->sizelocvars; i++) count_object(walk, code->locvars[i].varname);
}

/* Marks what it counts. A sweep must follow, which removes the marks. */
static struct HeapWalk walk_heap(lua_State *L) {
  struct HeapWalk walk = {0};
  count_stack(&walk, G(L)->mainthread, run.base);
  count_object(&walk, run.keys);
  count_object(&walk, run.args);
  for (int visits = 1; walk.unvisited; visits++) {
    GCObject *object = walk.unvisited;
    walk.unvisited = *link_of(object);
    switch (object->gch.tt) {
      case LUA_TTABLE: visit_table(&walk, &object->h); break;
      case LUA_TFUNCTION: visit_function(&walk, &object->cl); break;
      case LUA_TPROTO: visit_prototype(&walk, &object->p); break;
      default: walk.bytes += 1400; count_stack(&walk, &object->th, 0);
    }
    if (visits % REPORT_WORK == 0) pace(OBJECT_WORK * REPORT_WORK);
  }
  return walk;
}

/* One cycle of Lua's collector, in slices. */
static void free_garbage(lua_State *L) {
  struct Meter before = meter;
  meter.is_on = 0;
  G(L)->generation.newest_old = NULL;
  int64_t work = 0;
  do {
    work += singlestep(L);
    if (work > 16 * REPORT_WORK) pace(work / 2), work = 0;
  } while (G(L)->gcstate != GCSfinalize);
  G(L)->gcstate = GCSpause;
  /* The collector's lookups are charged like any, and depend on earlier runs. */
  meter = before;
}

static void await_collection(lua_State *L) {
  int64_t gap = meter.live + GAP_MIN;
  meter.collect_at = meter.live + (gap < meter.live_max / 2 ? gap : meter.live_max / 2);
  maybe_stress(L);
}

static __attribute__((noinline, cold)) void collect(lua_State *L) {
  stop_if_exhausted();
  struct HeapWalk walk = walk_heap(L);
  free_garbage(L);
  meter.memory = meter.live = walk.bytes;
  await_collection(L);
  if (meter.live > meter.live_max) {
    meter.memory_max = meter.live_max;
    meter.work = -1;
  }
  spend(COLLECTION_WORK + walk.work);
}

/* For collectgarbage(). */
static void collect_if_worthwhile(lua_State *L) {
  if (meter.collect_at == NEVER || meter.memory - meter.live < ASKED_GAP_MIN) return;
  spend(ASKED_WORK);
  collect(L);
}

/* Not for a library's top level: Rust holds the functions that it registers, where no walk finds them. */
static void begin_collecting(lua_State *L) {
  if (!G(L)->is_collected) return;
  run.base = L->base - L->stack;
  meter.live = 0;
  meter.memory_max = 2 * meter.live_max;
  await_collection(L);
}

/* After a native. A heap walk counts all registers of a frame, and must not find the native's arguments there. */
static void clear_dead_registers(lua_State *L) {
  StkId end = L->top;
  for (CallInfo *frame = L->ci - 1; frame > L->base_ci && frame->base + MAXSTACK > L->top; frame--) {
    if (frame->top > end) end = frame->top;
  }
  for (StkId slot = L->top; slot < end; slot++) setnilvalue(slot);
}

/* ---- Calls from Rust ---- */

/* Raises the limits of the running script. */
void sandbox_extend(int64_t work, int64_t memory) {
  if (meter.work < 0) return;
  meter.work += work;
  meter.reported += work;
  meter.report_below += work;
  meter.live_max += memory;
  meter.memory_max += 2 * memory;
}

/* Between runs. */
void sandbox_collect(lua_State *L, int in_slices) {
  G(L)->generation.newest_old = NULL;
  if (in_slices) free_garbage(L);
  else luaC_fullgc(L);
}
