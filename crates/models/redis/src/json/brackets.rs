//! Finds the brackets and commas in *canonical text* (validated, compact JSON), and so the end of an array or object, 64
//! bytes at a time.
//!
//! As in simdjson (Langdale and Lemire, 2019), vector instructions turn a block into a bit mask for each kind of character.
//! The quotes' mask tells which bytes are in strings. Only the brackets outside them are then looked at one by one.

use wide::u8x16;

const BLOCK_BYTES: usize = u64::BITS as usize;

/// The length of the array or object with which `text` begins, and the number of its children. Of other text it returns
/// some length that is within it.
pub(super) fn measure(text: &[u8]) -> (usize, usize) {
    let (blocks, rest) = text.as_chunks::<BLOCK_BYTES>();
    let mut last = [0; BLOCK_BYTES];
    let (mut strings, mut depth, mut commas) = (Strings::default(), 0isize, 0);
    for nth in 0..=blocks.len() {
        let block = Block::new(blocks.get(nth).unwrap_or_else(|| {
            last[..rest.len()].copy_from_slice(rest);
            &last
        }));
        let outside = !strings.next(&block, BLOCK_BYTES);
        let opening = (block.mask(b'[') | block.mask(b'{')) & outside;
        let mut brackets = opening | (block.mask(b']') | block.mask(b'}')) & outside;
        // The bits at which the text enters or leaves the outermost level.
        let (mut crossings, began_outermost, mut end) = (0, depth == 1, None);
        while brackets != 0 {
            let (bit, was_outermost) = (brackets.isolate_lowest_one(), depth == 1);
            brackets ^= bit;
            depth += if opening & bit == 0 { -1 } else { 1 };
            crossings |= if was_outermost || depth == 1 { bit } else { 0 };
            if depth == 0 {
                end = Some(nth * BLOCK_BYTES + bit.trailing_zeros() as usize + 1);
                break;
            }
        }
        commas += (block.mask(b',') & outside & between(crossings, began_outermost)).count_ones() as usize;
        if let Some(end) = end {
            return (end, commas + usize::from(end > 2));
        }
    }
    (text.len(), commas + 1)
}

/// What the text before a byte says about it. The default is that of a document's first byte.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Context {
    pub(super) strings: Strings,
    /// The number of arrays and objects that are open.
    pub(super) depth: u8,
}

/// What ends a child of an array or object, with the depth after it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    Comma(u8),
    Closed(u8),
}

impl Context {
    pub(super) fn between_values(depth: u8) -> Self {
        Self {
            strings: Strings::default(),
            depth,
        }
    }

    /// Returns the offset of the first comma or closing bracket that `is_wanted`. If there is none, the context becomes
    /// that of the byte after the text, which may begin and end anywhere in a document.
    #[inline]
    pub(super) fn scan(
        &mut self,
        text: &[u8],
        mut is_wanted: impl FnMut(usize, Mark) -> bool,
    ) -> Option<usize> {
        let (mut last, mut depth) = ([0; BLOCK_BYTES], self.depth);
        for (nth, bytes) in text.chunks(BLOCK_BYTES).enumerate() {
            let block = Block::new(bytes.first_chunk().unwrap_or_else(|| {
                last[..bytes.len()].copy_from_slice(bytes);
                &last
            }));
            let outside = !self.strings.next(&block, bytes.len());
            let (opening, commas) = (block.mask(b'[') | block.mask(b'{'), block.mask(b','));
            let mut marks = (opening | commas | block.mask(b']') | block.mask(b'}')) & outside;
            while marks != 0 {
                let (bit, at) = (
                    marks.isolate_lowest_one(),
                    nth * BLOCK_BYTES + marks.trailing_zeros() as usize,
                );
                marks ^= bit;
                let mark = if commas & bit != 0 {
                    Mark::Comma(depth)
                } else if opening & bit != 0 {
                    depth = depth.wrapping_add(1);
                    continue;
                } else {
                    depth = depth.wrapping_sub(1);
                    Mark::Closed(depth)
                };
                if is_wanted(at, mark) {
                    return Some(at);
                }
            }
        }
        self.depth = depth;
        None
    }
}

struct Block([u8x16; 4]);

impl Block {
    #[inline(always)]
    fn new(bytes: &[u8; BLOCK_BYTES]) -> Self {
        let vectors = bytes.as_chunks().0;
        Self([0, 1, 2, 3].map(|nth| u8x16::from_array(vectors[nth])))
    }

    /// Bit `n` is set if byte `n` is this one.
    #[inline(always)]
    fn mask(&self, byte: u8) -> u64 {
        let of = |nth: usize| u64::from(self.0[nth].simd_eq(u8x16::splat(byte)).to_bitmask()) << (16 * nth);
        of(0) | of(1) | of(2) | of(3)
    }
}

/// What the blocks so far say about the first byte of the next.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Strings {
    pub(super) is_inside: bool,
    pub(super) is_escaped: bool,
}

impl Strings {
    /// The bytes of the next block that are in strings. It has so many `bytes` of text, and then zeros.
    #[inline(always)]
    fn next(&mut self, block: &Block, bytes: usize) -> u64 {
        let mut escaped = u64::from(std::mem::take(&mut self.is_escaped));
        let mut backslashes = block.mask(b'\\') & !escaped;
        while backslashes != 0 {
            let bit = backslashes.isolate_lowest_one();
            (escaped, self.is_escaped) = (escaped | bit << 1, bit == 1 << (bytes - 1));
            backslashes &= !(bit | bit << 1);
        }
        let inside = between(block.mask(b'"') & !escaped, self.is_inside);
        self.is_inside = inside >> (u64::BITS - 1) == 1;
        inside
    }
}

/// The bits from each border that opens a range up to the one that closes it: a prefix XOR.
#[inline(always)]
fn between(borders: u64, begins_inside: bool) -> u64 {
    let first = borders ^ u64::from(begins_inside);
    [1, 2, 4, 8, 16, 32]
        .into_iter()
        .fold(first, |bits, shift| bits ^ bits << shift)
}

#[cfg(test)]
mod tests {
    use quorate_random::SplitMix64;

    use super::*;

    /// Appends a value, and returns the number of its children.
    fn put_value(dice: &mut SplitMix64, depth: u64, text: &mut String) -> usize {
        let put_string = |dice: &mut SplitMix64, text: &mut String| {
            let parts = [r"\\", r#"\""#, r"\n", "[", "]", "{", "}", ",", "é", "letters"];
            text.push('"');
            (0..dice.below(12)).for_each(|_| text.push_str(parts[dice.below(10) as usize]));
            text.push('"');
        };
        let kind = dice.below(if depth == 0 { 2 } else { 2 + depth });
        let count = if kind < 2 { dice.below(7) as usize } else { 0 };
        match kind {
            0 | 1 => text.push(['[', '{'][kind as usize]),
            2 => text.push_str("1.5"),
            _ => put_string(dice, text),
        }
        for nth in 0..count {
            text.extend((nth > 0).then_some(','));
            if kind == 1 {
                put_string(dice, text);
                text.push(':');
            }
            put_value(dice, depth + depth / 2 + 1, text);
        }
        text.extend([']', '}'].get(kind as usize));
        count
    }

    #[test]
    fn random_values_are_measured_whatever_follows_them() {
        let mut dice = SplitMix64::new(1);
        for _ in 0..5000 {
            let mut text = String::new();
            let children = put_value(&mut dice, 0, &mut text);
            let wanted = (text.len(), children);
            assert_eq!(measure(text.as_bytes()), wanted, "{text}");
            text.push_str(r#",[1,2],"a"],3}"#);
            assert_eq!(measure(text.as_bytes()), wanted, "{text}");
            let damaged = &text.as_bytes()[dice.below(9) as usize..wanted.0.max(9)];
            assert!(measure(damaged).0 <= damaged.len());
        }
    }
}
