//! Password hashes: SHA-256 as Redis uses it, and Argon2id over that for storage.

use std::fmt;

use argon2::{Algorithm, Argon2, Params, Version};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

/// A password's SHA-256, by which Redis identifies it. It is easy to brute-force, so it is never stored or shown.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Digest(pub(crate) [u8; 32]);

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Digest")
    }
}

impl Digest {
    /// The digest of a password.
    #[must_use]
    pub fn of(password: &[u8]) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, password).as_ref());
        Self(bytes)
    }

    pub(crate) fn from_hex(digits: &[u8]) -> Option<Self> {
        from_hex(digits).map(Self)
    }
}

/// The stored hash of a password.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlowHash(pub [u8; 32]);

impl SlowHash {
    /// Hashes with Argon2id, which takes tens of milliseconds. The salt is derived from the cluster id and the user's
    /// name, so a login takes one hash however many passwords the user has, and takes just as long for an unknown user.
    #[must_use]
    pub fn of(cluster: u128, user: &[u8], password: Digest) -> Self {
        // Stored hashes depend on these parameters: 19 MiB, two passes, parallelism 1.
        let params = Params::new(19 << 10, 2, 1, None).expect("valid parameters");
        let salt = Digest::of(&[&cluster.to_le_bytes(), user].concat());
        let mut hash = [0; 32];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(&password.0, &salt.0, &mut hash)
            .expect("valid lengths");
        Self(hash)
    }
}

/// Hexadecimal digits in lower case.
pub(crate) fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

pub(crate) fn from_hex(digits: &[u8]) -> Option<[u8; 32]> {
    HEXLOWER.decode(digits).ok()?.try_into().ok()
}
