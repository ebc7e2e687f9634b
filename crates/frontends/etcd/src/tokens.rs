//! The lifetime of the tokens that etcd's clients get when they log in.
//!
//! A token contains its expiry time (its *end*), so that all nodes accept it without a shared list. But etcd prolongs a token
//! with each use, and some clients never log in again. So a node remembers the tokens that are in use around their end, and
//! goes on accepting those.

use std::collections::HashMap;

/// The time from a login to the end that its token names.
pub(crate) const TOKEN_MS: u64 = 3_600_000;
/// A token lasts this long after each use, as in etcd.
const IDLE_MS: u64 = 300_000;

/// Whether a use at this time prolongs a token with this end, or needs an earlier use.
pub(crate) fn is_ending(end_ms: u64, now_ms: u64) -> bool {
    end_ms < now_ms + IDLE_MS
}

/// The tokens that are prolonged.
#[derive(Default)]
pub(crate) struct Prolonged {
    /// The new ends, by each token's user and the end that it names.
    ends_ms: HashMap<(Vec<u8>, u64), u64>,
    next_cleanup_ms: u64,
}

impl Prolonged {
    /// Notes a use of a token that [is ending](is_ending). Returns whether it is still valid.
    pub(crate) fn accept(&mut self, user: &[u8], end_ms: u64, now_ms: u64) -> bool {
        if now_ms >= self.next_cleanup_ms {
            self.ends_ms.retain(|_, end_ms| now_ms < *end_ms);
            self.next_cleanup_ms = now_ms + IDLE_MS;
        }
        let token = (user.to_vec(), end_ms);
        let is_valid = now_ms < self.ends_ms.get(&token).copied().unwrap_or(end_ms);
        if is_valid {
            self.ends_ms.insert(token, now_ms + IDLE_MS);
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_outlasts_its_end_only_while_it_is_used() {
        let (mut tokens, mut now_ms) = (Prolonged::default(), 0);
        while now_ms < 3 * TOKEN_MS {
            now_ms += IDLE_MS - 1;
            assert!(!is_ending(TOKEN_MS, now_ms) || tokens.accept(b"busy", TOKEN_MS, now_ms));
        }
        assert!(!tokens.accept(b"idle", TOKEN_MS, now_ms));
        assert!(!tokens.accept(b"busy", TOKEN_MS - 1, now_ms));
        assert!(!tokens.accept(b"busy", TOKEN_MS, now_ms + IDLE_MS));
        assert!(!tokens.accept(b"busy", TOKEN_MS, now_ms + 2 * IDLE_MS));
        assert!(tokens.ends_ms.is_empty());
    }
}
