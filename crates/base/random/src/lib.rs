//! Seeded pseudo-random numbers and simple hashes. The output for a given seed never changes, so that simulations can
//! be replayed.

/// What SplitMix64 adds to its state for each number.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// Scrambles a word so that every input bit affects all output bits: the finalizer of SplitMix64.
#[must_use]
pub fn scatter(word: u64) -> u64 {
    let mut z = word;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Mixes a word into a running hash.
#[must_use]
pub fn mix(hash: u64, word: u64) -> u64 {
    scatter((hash ^ word).wrapping_add(STEP))
}

/// A hash of bytes.
#[must_use]
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let hash = (words.iter()).fold(bytes.len() as u64, |hash, word| {
        mix(hash, u64::from_le_bytes(*word))
    });
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    mix(hash, u64::from_le_bytes(last))
}

/// The SplitMix64 generator: tiny, fast, and not cryptographically secure.
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Starts at `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        scatter(self.0)
    }

    /// A number in `[0, end)`; zero if `end` is zero. The bias is too small to matter.
    pub fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.next_u64() % end }
    }

    /// Like [`SplitMix64::below`], but without a division. For load generators, which draw a number for every command.
    pub fn scaled(&mut self, end: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(end)) >> 64) as u64
    }

    /// A number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Random bytes.
    pub fn fill(&mut self, out: &mut [u8]) {
        for chunk in out.chunks_mut(8) {
            let bytes = self.next_u64().to_le_bytes();
            chunk.copy_from_slice(&bytes[..chunk.len()]);
        }
    }
}

/// A generator for many independent streams. It hashes its seed, so that adjacent seeds, or seeds drawn from another
/// stream, give unrelated streams.
#[derive(Clone, Debug)]
pub struct Rng(SplitMix64);

impl Rng {
    /// The stream of `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let state = mix(seed, 0x51_75_6f_72_61_74_65);
        Self(SplitMix64(state.wrapping_add(STEP)))
    }

    /// Splits off an independent stream, so that one component's draws do not affect another's.
    #[must_use]
    pub fn fork(&mut self) -> Rng {
        Rng::new(self.next_u64())
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number in `[0, end)`; zero if `end` is zero.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0.below(end)
    }

    /// A number in `[low, high]`.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// As [`Rng::range`], but every order of magnitude is as likely as the next.
    pub fn range_log(&mut self, low: u64, high: u64) -> u64 {
        let (low, high) = (low.max(1), high.max(low).max(1));
        let spread = (high as f64 / low as f64).ln();
        let unit = self.below(1 << 32) as f64 / (1u64 << 32) as f64;
        ((low as f64 * (spread * unit).exp()) as u64).clamp(low, high)
    }

    /// True in `ppm` of a million cases.
    pub fn chance(&mut self, ppm: u64) -> bool {
        ppm > 0 && self.below(1_000_000) < ppm
    }

    /// True in one of `n` cases.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// One of the items.
    ///
    /// # Panics
    ///
    /// If there are none.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        assert!(!items.is_empty(), "nothing to pick from");
        &items[self.below(items.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seeds recorded in tests and bug reports depend on these exact numbers.
    #[test]
    fn numbers_never_change() {
        let mut one = SplitMix64::new(1_234_567);
        let published = [
            6_457_827_717_110_365_317,
            3_203_168_211_198_807_973,
            9_817_491_932_198_370_423,
        ];
        assert_eq!([0; 3].map(|_| one.next_u64()), published);
        let mut many = Rng::new(7);
        assert_eq!(
            [0; 3].map(|_| many.next_u64()),
            [
                808_026_170_323_658_945,
                11_998_872_798_196_273_607,
                5_611_553_773_291_055_907
            ]
        );
        assert_eq!(many.fork().next_u64(), 1_572_942_546_497_116_256);
    }

    #[test]
    fn ranges_hold_both_ends_and_nothing_else() {
        let mut rng = Rng::new(7);
        let (mut low, mut high) = (u64::MAX, 0);
        for _ in 0..1000 {
            let x = rng.range(3, 9);
            let y = rng.range_log(10, 1000);
            assert!((3..=9).contains(&x) && (10..=1000).contains(&y));
            (low, high) = (low.min(x), high.max(x));
        }
        assert_eq!((low, high), (3, 9));
    }

    #[test]
    fn hashes_tell_the_length() {
        assert_ne!(hash_bytes(b"ab"), hash_bytes(b"ab\0"));
    }
}
