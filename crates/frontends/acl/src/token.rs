//! Tokens, which etcd's clients send in place of their password.
//!
//! A client uses its token on all nodes, so no node keeps a list of them. A token is the password's digest, encrypted with
//! a key that is derived from the user's stored hash and the token's end. The node recovers the digest, and logs in with
//! it as usual. So a token tells nothing about the password, and a stolen hash does not suffice to make one.

use ring::hmac;

use crate::password::{Digest, from_hex, hex};
use crate::table::Table;
use crate::user::User;

/// What the digest is combined with, and a tag by which a node recognizes an outdated token without a slow hash.
fn pad_and_tag(user: &User, end_ms: u64) -> ([u8; 32], String) {
    let secret = user.first_password().map_or([0; 32], |hash| hash.0);
    let keys = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, &secret), &end_ms.to_le_bytes());
    let (pad, rest) = keys.as_ref().split_first_chunk().expect("SHA-512 has 64 bytes");
    (*pad, hex(&rest[..8]))
}

fn xor(one: [u8; 32], other: [u8; 32]) -> [u8; 32] {
    std::array::from_fn(|at| one[at] ^ other[at])
}

impl User {
    /// A token for a password that the user has just logged in with. It is valid until `end_ms`.
    #[must_use]
    pub fn token(&self, password: Digest, end_ms: u64) -> String {
        // Without a password there is no secret to encrypt with, and nothing to prove.
        let password = self.first_password().map_or([0; 32], |_| password.0);
        let (pad, tag) = pad_and_tag(self, end_ms);
        format!("{}.{end_ms}.{tag}.{}", hex(self.name()), hex(&xor(password, pad)))
    }
}

impl Table {
    /// The name and the password in a token, which are yet to be checked, and its end. `None` if the user's first password
    /// has changed.
    #[must_use]
    pub fn open_token(&self, token: &str) -> Option<(Vec<u8>, Digest, u64)> {
        let mut parts = token.split('.');
        let (name, end_ms) = (parts.next()?, parts.next()?.parse().ok()?);
        let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let name = name.as_bytes().chunks(2).map(byte).collect::<Option<Vec<u8>>>()?;
        // A user who logs in only by certificate has no secret, so anybody could compute its tag.
        let user = self.get(&name).filter(|user| user.passwords() != Some(0))?;
        let (pad, tag) = pad_and_tag(user, end_ms);
        let is_valid = parts.next()? == tag;
        let sealed = from_hex(parts.next()?.as_bytes()).filter(|_| is_valid)?;
        Some((name, Digest(xor(sealed, pad)), end_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_opens_only_unchanged() {
        let table = Table::default();
        let token = table.get(b"default").unwrap().token(Digest::of(b"secret"), 10);
        assert_eq!(
            table.open_token(&token),
            Some((b"default".to_vec(), Digest([0; 32]), 10))
        );
        for wrong in [
            &token.replace(".10.", ".11.")[..],
            &token[1..],
            &token[..token.len() - 1],
            "",
            "é.1..",
            "...",
        ] {
            assert_eq!(table.open_token(wrong), None, "{wrong}");
        }
    }
}
