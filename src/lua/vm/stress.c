/*
 * For tests: a state that collects at every opportunity, moves its stack each time, and overwrites what it frees.
 * An object that lacks an anchor then fails at once, and not only when a collection happens to fall there.
 */

/* Leaves COUNTED_BIT clear, so that a heap walk does not skip a freed object. */
#define POISON 0x55

/* The allocator of binding/allocator.rs, which is the same for all states. */
static _Thread_local lua_Alloc allocate;

static void *allocate_and_poison(void *context, void *old, size_t old_size, size_t size) {
  void *block = size ? allocate(context, NULL, 0, size) : NULL;
  if (!old) return block;
  if (block) memcpy(block, old, size < old_size ? size : old_size);
  memset(old, POISON, old_size);
  allocate(context, old, old_size, 0);
  return block;
}

/* Where the next collection is planned. */
static void maybe_stress(lua_State *L) {
  if (G(L)->frealloc != allocate_and_poison) return;
  meter.collect_at = 0;
  luaD_reallocstack(L, L->stacksize - EXTRA_STACK - 1);
}

/* At most once for a state. */
void sandbox_stress(lua_State *L) {
  allocate = G(L)->frealloc;
  G(L)->frealloc = allocate_and_poison;
}
