/*
** Makes Lua's numbers behave on every processor as they do on x86-64, so that a script's result does not depend on
** which node leads. `build.rs` includes this file in `lua.h`, after `luaconf.h`.
** The C library is not covered: the sign of the NaN from `math.sqrt(-1)`, for example, still depends on the processor.
*/

#include <math.h>
#include <stdint.h>

/* C leaves a cast undefined if the number does not fit. x86-64 gives the lowest integer, and arm64 the nearest. */
static inline int32_t luai_toint32(double n) { return fabs(n) < 0x1p31 ? (int32_t)n : INT32_MIN; }
static inline int64_t luai_toint64(double n) { return fabs(n) < 0x1p63 ? (int64_t)n : INT64_MIN; }

/* With GCC on x86-64, a negative number wraps around, and one that is too large becomes 0. */
static inline uint64_t luai_touint64(double n) {
  if (n >= 0x1p64) return 0;
  return n >= 0x1p63 ? (uint64_t)n : (uint64_t)luai_toint64(n);
}

#undef lua_number2integer
#define lua_number2integer(i, n) ((i) = (lua_Integer)luai_toint64(n))

#if defined(LUA_CORE) && !defined(__x86_64__)
/* An invalid operation, such as 0/0, gives a negative NaN on x86-64 and a positive one on arm64. `tostring` shows the sign. */
static inline double luai_signnan(double result, double a, double b) {
  return isnan(result) && !isnan(a) && !isnan(b) ? -NAN : result;
}

#undef luai_numadd
#undef luai_numsub
#undef luai_nummul
#undef luai_numdiv
#undef luai_nummod
#define luai_numadd(a, b) luai_signnan((a) + (b), a, b)
#define luai_numsub(a, b) luai_signnan((a) - (b), a, b)
#define luai_nummul(a, b) luai_signnan((a) * (b), a, b)
#define luai_numdiv(a, b) luai_signnan((a) / (b), a, b)
#define luai_nummod(a, b) luai_signnan((a) - floor((a) / (b)) * (b), a, b)
#endif
