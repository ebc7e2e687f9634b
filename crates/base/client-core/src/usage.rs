//! Derives from a raw command's arguments how to send it: where its key is, whether it is safe to retry, and whether it
//! blocks. It covers the commands for which a caller cannot be expected to know.

use std::time::Duration;

use crate::Effect;

/// The timeout of a command that waits without a limit. It can still be added to any clock.
pub const FOREVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// How to send a command. All commands except scripts, publish/subscribe, stream reads and blocking commands get the
/// default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The position of the first key.
    pub key: Option<usize>,
    /// What happens if it is sent twice.
    pub effect: Option<Effect>,
    /// How long the command may block, and its connection with it. At most [`FOREVER`].
    pub blocks: Option<Duration>,
    /// Whether it changes subscriptions, after which the replies on a connection no longer match its commands.
    pub subscribes: bool,
}

impl Usage {
    /// Analyzes a command, which may be prefixed with `ONCE` (which makes a write exactly-once). A malformed command
    /// counts as not blocking, since the node refuses it.
    #[must_use]
    pub fn of(words: &[impl AsRef<[u8]>]) -> Self {
        let word = |at: usize| words.get(at).map_or(&[][..], AsRef::as_ref);
        let is = |at: usize, name: &str| word(at).eq_ignore_ascii_case(name.as_bytes());
        let first = match (is(0, "once"), is(3, "ack")) {
            (false, _) => 0,
            (true, false) => 3,
            (true, true) => 5,
        };
        let is_any = |names: &[&str]| names.iter().any(|name| is(first, name));
        let number = |at: usize| std::str::from_utf8(word(at)).ok()?.parse::<f64>().ok();
        let time = |at: usize, per_second: f64| timeout(number(at)? / per_second);
        // The keys follow their number.
        let counted = |at: usize| number(at).filter(|keys| *keys >= 1.0).map(|_| at + 1);
        let (once, read) = (Some(Effect::Once), Some(Effect::Read));
        let (key, effect, blocks) =
            if is_any(&["blpop", "brpop", "blmove", "brpoplpush", "bzpopmin", "bzpopmax"]) {
                (Some(first + 1), once, time(words.len() - 1, 1.0))
            } else if is_any(&["blmpop", "bzmpop"]) {
                (counted(first + 2), once, time(first + 1, 1.0))
            } else if is_any(&["lmpop", "zmpop"]) {
                (counted(first + 1), once, None)
            } else if is_any(&["eval", "evalsha", "fcall"]) {
                (counted(first + 2), once, None)
            } else if is_any(&["eval_ro", "evalsha_ro", "fcall_ro"]) {
                (counted(first + 2), read, None)
            } else if is(first, "function")
                && ["load", "delete", "flush", "restore"]
                    .iter()
                    .any(|name| is(first + 1, name))
                || is(first, "publish")
            {
                (None, once, None)
            } else if is(first, "spublish") {
                (Some(first + 1), once, None)
            } else if is_any(&["xread", "xreadgroup"]) {
                let (mut at, mut blocks) = (first + 1, None);
                // Skip the options' values: a group may be named "streams".
                while at < words.len() && !is(at, "streams") {
                    if is(at, "block") {
                        blocks = time(at + 1, 1000.0);
                    }
                    at += 2 + usize::from(is(at, "group")) - usize::from(is(at, "noack"));
                }
                (Some(at + 1), if is(first, "xread") { read } else { once }, blocks)
            } else if is(first, "wait") {
                (None, read, time(first + 2, 1000.0))
            } else if is(first, "waitaof") {
                (None, read, time(first + 3, 1000.0))
            } else {
                (None, None, None)
            };
        Self {
            key: key.filter(|at| *at < words.len()),
            effect,
            blocks,
            subscribes: is_any(&[
                "subscribe",
                "psubscribe",
                "ssubscribe",
                "unsubscribe",
                "punsubscribe",
                "sunsubscribe",
            ]),
        }
    }
}

/// Converts a blocking timeout. Zero means no limit, and a node rounds a negative value within a millisecond of zero to
/// zero.
fn timeout(seconds: f64) -> Option<Duration> {
    let time = Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|_| seconds > 0.0);
    (seconds >= -0.001).then(|| time.map_or(FOREVER, |time| time.min(FOREVER)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_effects_and_timeouts_are_found() {
        let (once, read) = (Some(Effect::Once), Some(Effect::Read));
        let ms = |ms| Some(Duration::from_millis(ms));
        for (line, key, effect, blocks) in [
            ("blpop a b 1.5", Some("a"), once, ms(1500)),
            ("BLMOVE a b LEFT LEFT 0", Some("a"), once, Some(FOREVER)),
            ("BRPOP a 1e300", Some("a"), once, Some(FOREVER)),
            ("BRPOP a -1", Some("a"), once, None),
            ("BRPOP a nan", Some("a"), once, None),
            ("BLPOP", None, once, None),
            ("BLMPOP 2 1 a LEFT COUNT 7", Some("a"), once, ms(2000)),
            ("ONCE s 1 ACK 1 BZMPOP 2 1 a MIN", Some("a"), once, ms(2000)),
            ("ONCE s 1 BLPOP a 2", Some("a"), once, ms(2000)),
            ("ONCE OPEN", None, None, None),
            ("EVAL text 1 a b", Some("a"), once, None),
            ("EVALSHA digest 0 b", None, once, None),
            ("EVAL_RO text 1 a", Some("a"), read, None),
            ("XREAD COUNT 2 STREAMS block 0", Some("block"), read, None),
            ("XREAD BLOCK 250 STREAMS a $", Some("a"), read, ms(250)),
            ("XREAD BLOCK", None, read, None),
            (
                "XREADGROUP GROUP block streams NOACK BLOCK 500 STREAMS a >",
                Some("a"),
                once,
                ms(500),
            ),
            ("WAIT 3 500", None, read, ms(500)),
            ("GET a", None, None, None),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let usage = Usage::of(&words);
            let found = (usage.key.map(|at| words[at]), usage.effect, usage.blocks);
            assert_eq!(found, (key, effect, blocks), "{line}");
        }
    }
}
