/* Replaces the operations on numbers whose results depend on the C library or the processor. */

_Static_assert(LUAI_MAXNUMBER2STR == 32 && sizeof(long) == 8, "number.rs relies on these sizes");

static void print_number(char (*text)[LUAI_MAXNUMBER2STR], double number) {
  memset(text, 0, sizeof *text);
  spend(callbacks.print(number, text));
}

static double scan_number(const char *text, char **end) {
  double number = 0;
  size_t size = callbacks.scan(text, strnlen(text, NUMERAL_MAX), &number);
  if (size > 20) spend(2000); /* As number::scan_work. */
  *end = (char *)text + size;
  return number;
}

#undef luai_numpow
#define luai_numpow(a, b) (charge(20), callbacks.pow(a, b))
#undef lua_number2str
#define lua_number2str(text, number) print_number(&(text), number)
#undef lua_str2number
#define lua_str2number scan_number

/* C leaves conversions out of range undefined. These give the results of x86-64. */
#undef lua_number2int
#define lua_number2int(i, d) ((i) = fabs(d) < 0x1p31 ? (int)(d) : INT32_MIN)
#undef lua_number2integer
#define lua_number2integer(i, d) ((i) = fabs(d) < 0x1p63 ? (int64_t)(d) : INT64_MIN)
