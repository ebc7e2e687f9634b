//! The dynamic programming table of LCS: the length of the common subsequence for each pair of prefixes.
//!
//! From one column to the next, the length grows by one or not at all. So a cell needs one bit, and one
//! addition computes 64 cells. (H. Hyyrö: Bit-parallel LCS-length computation revisited, 2004.)

/// A run of consecutive bytes that both strings have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Match {
    pub(super) in_a: usize,
    pub(super) in_b: usize,
    pub(super) length: usize,
}

/// Computes the table row by row, and returns the LCS length of the whole strings. A row has a bit for each
/// byte of `b`, which is 0 where the length grows.
fn fill(a: &[u8], b: &[u8], mut see: impl FnMut(&[u64])) -> u64 {
    let words = b.len().div_ceil(64);
    // For each byte value in `a`, a bitmap of its positions in `b`.
    let mut places = vec![Vec::new(); 256];
    for byte in a {
        places[usize::from(*byte)].resize(words, 0u64);
    }
    for (at, byte) in b.iter().enumerate() {
        if let Some(word) = places[usize::from(*byte)].get_mut(at / 64) {
            *word |= 1 << (at % 64);
        }
    }
    let mut row = vec![u64::MAX; words];
    for byte in a {
        let mut carry = false;
        for (word, places) in row.iter_mut().zip(&places[usize::from(*byte)]) {
            let (sum, is_over) = word.overflowing_add(*word & places);
            let (sum, is_over_by_carry) = sum.overflowing_add(carry.into());
            carry = is_over || is_over_by_carry;
            *word = sum | *word & !places;
        }
        see(&row);
    }
    row.iter().map(|word| u64::from(word.count_zeros())).sum()
}

pub(super) fn length(a: &[u8], b: &[u8]) -> u64 {
    fill(a, b, |_| {})
}

/// The matches, from last to first. Of several longest subsequences, this finds the same one as Redis.
pub(super) fn matches(a: &[u8], b: &[u8]) -> Vec<Match> {
    let row_bytes = b.len().div_ceil(8);
    let mut rows = Vec::with_capacity(a.len() * row_bytes + size_of::<u64>());
    fill(a, b, |row| {
        let end = rows.len() + row_bytes;
        for word in row {
            rows.extend_from_slice(&word.to_le_bytes());
        }
        rows.truncate(end);
    });
    let mut matches: Vec<Match> = Vec::new();
    let (mut in_a, mut in_b) = (a.len(), b.len());
    while in_a > 0 && in_b > 0 {
        let (row, column) = (in_a - 1, in_b - 1);
        if a[row] == b[column] {
            match matches.last_mut() {
                Some(next) if (next.in_a, next.in_b) == (in_a, in_b) => {
                    (next.in_a, next.in_b, next.length) = (row, column, next.length + 1);
                }
                _ => matches.push(Match {
                    in_a: row,
                    in_b: column,
                    length: 1,
                }),
            }
            (in_a, in_b) = (row, column);
        } else if rows[row * row_bytes + column / 8] & 1 << (column % 8) == 0 {
            // This byte of `b` is needed.
            in_a = row;
        } else {
            in_b = column;
        }
    }
    matches
}

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;

    /// The length by the definition, cell by cell.
    fn slow_length(a: &[u8], b: &[u8]) -> u64 {
        let mut row = vec![0; b.len() + 1];
        for byte in a {
            let mut diagonal = 0;
            for (at, other) in b.iter().enumerate() {
                let above = row[at + 1];
                row[at + 1] = if byte == other {
                    diagonal + 1
                } else {
                    above.max(row[at])
                };
                diagonal = above;
            }
        }
        row[b.len()]
    }

    #[test]
    fn matches_are_common_and_the_most() {
        let mut rng = Rng::new(5);
        for _ in 0..3000 {
            let letters = 1 + rng.below(5);
            let [a, b] = [(); 2].map(|()| {
                let length = rng.below(200);
                (0..length).map(|_| rng.below(letters) as u8).collect::<Vec<_>>()
            });
            let expected = slow_length(&a, &b);
            assert_eq!(length(&a, &b), expected, "{a:?} {b:?}");
            let matches = matches(&a, &b);
            let total: usize = matches.iter().map(|found| found.length).sum();
            assert_eq!(total as u64, expected, "{a:?} {b:?}");
            let mut end = (a.len(), b.len());
            for found in matches {
                let Match { in_a, in_b, length } = found;
                assert!(in_a + length <= end.0 && in_b + length <= end.1);
                assert_eq!(a[in_a..in_a + length], b[in_b..in_b + length]);
                end = (in_a, in_b);
            }
        }
    }
}
