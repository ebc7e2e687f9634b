//! Compares the functions of `memory.c` with plain loops, for every length and overlap at which they choose another way.

#![allow(unsafe_code, reason = "the functions are written in C")]

use std::ffi::c_int;

unsafe extern "C" {
    fn quorate_memmove(to: *mut u8, from: *const u8, len: usize) -> *mut u8;
    fn quorate_memcmp(left: *const u8, right: *const u8, len: usize) -> c_int;
}

fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

#[test]
fn a_move_changes_exactly_its_destination_whatever_the_overlap() {
    for len in (0..=260).chain([1023, 1024, 1025, 3001]) {
        for distance in (0..=70).chain([len / 2, len.max(1) - 1, len, len + 1]) {
            for (from, to) in [(3, 3 + distance), (3 + distance, 3)] {
                let before = pattern(len + distance + 8);
                let mut after = before.clone();
                let start = after.as_mut_ptr();
                // SAFETY: both ranges end within `after`.
                unsafe {
                    assert_eq!(
                        quorate_memmove(start.add(to), start.add(from), len),
                        start.add(to)
                    )
                };
                let expected = |at: usize| {
                    before[if (to..to + len).contains(&at) {
                        at - to + from
                    } else {
                        at
                    }]
                };
                let wrong = (0..after.len()).find(|at| after[*at] != expected(*at));
                assert_eq!(wrong, None, "{len} bytes from {from} to {to}");
            }
        }
    }
}

#[test]
fn the_first_byte_that_differs_decides_and_those_beyond_the_length_do_not() {
    for len in 0..=70 {
        for at in 0..=len {
            let (mut low, mut high) = (pattern(len + 1), pattern(len + 1));
            // The bytes after it differ the other way round, and 0x80 would be negative if it were signed.
            low[at..].fill(0xff);
            high[at..].fill(0);
            (low[at], high[at]) = (0x7f, 0x80);
            // SAFETY: both have more than `len` bytes.
            let compare =
                |left: &[u8], right: &[u8]| unsafe { quorate_memcmp(left.as_ptr(), right.as_ptr(), len) };
            let expected = c_int::from(at < len);
            let signs = [compare(&low, &high).signum(), compare(&high, &low).signum()];
            assert_eq!(signs, [-expected, expected], "byte {at} of {len}");
        }
    }
}
