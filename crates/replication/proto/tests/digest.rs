//! Compares digests of the encodings of many seeded values, and of the decode errors for corrupted copies of them.
//! `golden.rs` shows what has changed; this test catches changes that one value per kind does not reveal.
//!
//! A new kind of value or a changed generator also changes the digests. In that case run with `QUORATE_GOLDEN=write`.

use std::fmt::Write as _;

use bytes::Bytes;

use crate::common::Gen;
use crate::common::forms::FORMS;

const VALUES: u64 = 200;
/// The number of corrupted copies per value, in addition to all truncations.
const ALTERED: u64 = 20;

/// FNV-1a, 64 bits.
struct Digest(u64);

impl Digest {
    fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}

#[test]
fn bytes_and_errors_stay_the_same() {
    let mut text = String::new();
    for form in FORMS {
        let mut g = Gen::new(31);
        let (mut values, mut errors) = (Digest(0), Digest(0));
        let mut damaged = |bytes: &Bytes| match (form.again)(bytes) {
            Ok(again) => errors.add(&again),
            Err(error) => errors.add(format!("{} {:?}", error.at, error.problem).as_bytes()),
        };
        for _ in 0..VALUES {
            let bytes = Bytes::from((form.generate)(&mut g));
            assert_eq!((form.again)(&bytes).as_deref(), Ok(&bytes[..]), "{}", form.name);
            values.add(&bytes);
            (0..bytes.len()).for_each(|end| damaged(&bytes.slice(..end)));
            for _ in 0..ALTERED {
                let mut bytes = bytes.to_vec();
                let at = g.below(bytes.len() as u64) as usize;
                bytes[at] = g.next() as u8;
                damaged(&bytes.into());
            }
        }
        writeln!(
            text,
            "{}: bytes {:016x} errors {:016x}",
            form.name, values.0, errors.0
        )
        .expect("a string takes everything");
    }
    crate::common::compare_golden("digests.txt", &text);
}
