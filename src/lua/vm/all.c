/* The interpreter as one translation unit: Lua's files after lua.patch, without those that reach the system. */

#define LUA_CORE
#define LUA_USE_ULONGJMP
#define luaall_c
#define _GNU_SOURCE

#include <math.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "lua.h"

#include "callbacks.h"
#include "meter.h"
#include "strings.h"
#include "numbers.h"

static void push_object_name(lua_State *L, const struct lua_TValue *value);
static union TString *intern_again(lua_State *L, const char *text);
static void check_call_depth(lua_State *L);

#define check_writable(L, table) \
  if ((table)->is_readonly) luaG_runerror(L, "Attempt to modify a readonly table")

/* Replaced by check_call_depth. */
#undef LUAI_MAXCALLS
#define LUAI_MAXCALLS (1 << 20)

/* A native checks the number of its results itself, so only scripts get Lua's limit. */
#define VALUES_MAX 8000
#undef LUAI_MAXCSTACK
#define LUAI_MAXCSTACK (meter.is_on ? VALUES_MAX : 1 << 26)

/* The default depends on the C library. Up to 225 of these buffers can be on the thread's stack. */
#undef LUAL_BUFFERSIZE
#define LUAL_BUFFERSIZE 2048

/* Most strings are new, and each that shares their bucket costs a cache miss. The libraries alone have hundreds. */
#define MINSTRTABSIZE 2048

#include "lapi.c"
#include "lcode.c"
#include "ldebug.c"
#include "ldo.c"
#include "ldump.c"
#include "lfunc.c"
#include "lgc.c"
#include "llex.c"
#include "lmem.c"
#include "lobject.c"
#include "lopcodes.c"
#include "lparser.c"
#include "lstate.c"
#include "lstring.c"
#include "ltable.c"
#include "ltm.c"
#include "lundump.c"
#include "lvm.c"
#include "lzio.c"
#include "lauxlib.c"
#include "lbaselib.c"
#include "lmathlib.c"
#include "lstrlib.c"
#include "ltablib.c"

#include "sandbox.c"
#include "stress.c"
#include "garbage.c"
#include "binding.c"
#include "generation.c"
