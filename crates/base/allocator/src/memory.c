// memcpy, memmove, memcmp and bcmp for static binaries, in place of musl's.
//
// Keys and headers are short. On x86-64 musl copies even a few bytes with `rep movs`, which takes dozens of cycles to start,
// and on every processor it compares one byte at a time. This is C, because only a C compiler can be told not to turn
// these loops into calls of the functions that they implement (-fno-builtin).

#include <stddef.h>
#include <stdint.h>

typedef unsigned char byte;
typedef uint32_t __attribute__((aligned(1), may_alias)) word4;
typedef uint64_t __attribute__((aligned(1), may_alias)) word8;
typedef byte __attribute__((vector_size(16), aligned(1), may_alias)) word16;

#define AT(type, place) (*(type *)(place))

// From this length on, `rep movsb` makes up for its start.
[[maybe_unused]] constexpr size_t STRING_COPY_MIN = 1024;

// Copies 32 to 64 bytes. Like the shorter cases it loads all of them first, so the ranges may overlap.
static inline void move_64(byte *to, const byte *from, size_t len) {
    word16 a = AT(word16, from), b = AT(word16, from + 16);
    word16 c = AT(word16, from + len - 32), d = AT(word16, from + len - 16);
    AT(word16, to) = a, AT(word16, to + 16) = b;
    AT(word16, to + len - 32) = c, AT(word16, to + len - 16) = d;
}

// Copies more than 64 bytes, in the direction in which no byte is overwritten before it is read.
static void *move_long(byte *to, const byte *from, size_t len) {
    bool is_forward = (uintptr_t)to - (uintptr_t)from >= len;
#ifdef __x86_64__
    // The instruction is slow if the ranges overlap.
    if (len >= STRING_COPY_MIN && is_forward && (uintptr_t)from - (uintptr_t)to >= len) {
        byte *next = to;
        __asm__ volatile("rep movsb" : "+D"(next), "+S"(from), "+c"(len) : : "memory");
        return to;
    }
#endif
    // The 64 bytes that the loop reaches last, and may leave incomplete.
    size_t last = is_forward ? len - 64 : 0;
    word16 a = AT(word16, from + last), b = AT(word16, from + last + 16);
    word16 c = AT(word16, from + last + 32), d = AT(word16, from + last + 48);
    if (is_forward) {
        for (size_t at = 0; at < last; at += 64) move_64(to + at, from + at, 64);
    } else {
        for (size_t end = len; end > 64; end -= 64) move_64(to + end - 64, from + end - 64, 64);
    }
    AT(word16, to + last) = a, AT(word16, to + last + 16) = b;
    AT(word16, to + last + 32) = c, AT(word16, to + last + 48) = d;
    return to;
}

void *quorate_memmove(void *destination, const void *source, size_t len) {
    byte *to = destination;
    const byte *from = source;
    if (len <= 16) {
        if (len >= 8) {
            uint64_t head = AT(word8, from), tail = AT(word8, from + len - 8);
            AT(word8, to) = head, AT(word8, to + len - 8) = tail;
        } else if (len >= 4) {
            uint32_t head = AT(word4, from), tail = AT(word4, from + len - 4);
            AT(word4, to) = head, AT(word4, to + len - 4) = tail;
        } else if (len > 0) {
            byte head = from[0], middle = from[len / 2], tail = from[len - 1];
            to[0] = head, to[len / 2] = middle, to[len - 1] = tail;
        }
    } else if (len <= 32) {
        word16 head = AT(word16, from), tail = AT(word16, from + len - 16);
        AT(word16, to) = head, AT(word16, to + len - 16) = tail;
    } else if (len <= 64) {
        move_64(to, from, len);
    } else {
        return move_long(to, from, len);
    }
    return to;
}

// Compares two words as the bytes that they were loaded from.
static inline int order(uint64_t left, uint64_t right) {
#if __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__
    left = __builtin_bswap64(left), right = __builtin_bswap64(right);
#endif
    return (left > right) - (left < right);
}

int quorate_memcmp(const void *first, const void *second, size_t len) {
    const byte *left = first, *right = second;
    if (len < 8) {
        for (size_t at = 0; at < len; at++) {
            if (left[at] != right[at]) return left[at] - right[at];
        }
        return 0;
    }
    for (size_t at = 0; at < len - 8; at += 8) {
        uint64_t of_left = AT(word8, left + at), of_right = AT(word8, right + at);
        if (of_left != of_right) return order(of_left, of_right);
    }
    // The last word may begin with bytes that are known to be equal.
    return order(AT(word8, left + len - 8), AT(word8, right + len - 8));
}

#ifdef REPLACES_MUSL
int memcmp(const void *, const void *, size_t) __attribute__((alias("quorate_memcmp")));
int bcmp(const void *, const void *, size_t) __attribute__((alias("quorate_memcmp")));
// On arm64 musl copies with Arm's own code.
#ifdef __x86_64__
void *memcpy(void *, const void *, size_t) __attribute__((alias("quorate_memmove")));
void *memmove(void *, const void *, size_t) __attribute__((alias("quorate_memmove")));
#endif
#endif
