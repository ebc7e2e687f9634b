//! For `import --follow`, which replays a Redis master's replication stream in the cluster: rewrites commands that would
//! have another effect there, or when they run later or twice.
//!
//! Expiry times (*deadlines*) become absolute, XADD and XTRIM lose the options that the source has already decided, and
//! FUNCTION commands become repeatable. The caller may then *withhold* a deadline: it stores it far in the future, so that
//! only the source expires keys (see `deadlines`).

use bytes::Bytes;

use crate::item::parse;

/// A deadline among a command's words.
#[derive(PartialEq, Debug)]
pub(super) struct Deadline {
    /// The position of the word that must hold it, in milliseconds since the Unix epoch.
    pub(super) word: usize,
    pub(super) at_ms: i64,
}

/// Finds the deadline that a command sets, and changes the command to its form for absolute milliseconds. The number itself
/// is left as it is: the caller must write `at_ms`, or its withheld form, at `word`.
///
/// Before 7.0, Redis replicates relative times; they count from `now_ms`, as on its own replicas. The command's arity must
/// be right.
pub(super) fn deadline(words: &mut Vec<Bytes>, now_ms: i64) -> Option<Deadline> {
    let name = words[0].clone();
    // `unit` is the original command or option, such as `PEXPIRE` or `EXAT`: `P…` means milliseconds, and `…AT` absolute.
    let (word, unit) = match &name[..] {
        b"EXPIRE" | b"PEXPIRE" | b"EXPIREAT" | b"PEXPIREAT" => {
            // Drops NX, XX, GT or LT. Redis replicates the command only if that held, and here it might compare a
            // withheld deadline with a true one.
            words.truncate(3);
            words[0] = "PEXPIREAT".into();
            (2, name.to_vec())
        }
        b"HEXPIRE" | b"HPEXPIRE" | b"HEXPIREAT" | b"HPEXPIREAT" => {
            // The condition stays, since it may have held for only some of the fields. All deadlines of fields are
            // withheld by the same amount, so they compare as at the source.
            words[0] = "HPEXPIREAT".into();
            (2, name[1..].to_vec())
        }
        b"SETEX" | b"PSETEX" => {
            *words = vec![
                "SET".into(),
                words[1].clone(),
                words[3].clone(),
                "PXAT".into(),
                words[2].clone(),
            ];
            (4, name.to_vec())
        }
        _ => {
            let at = time_option(words)?;
            (
                at + 1,
                std::mem::replace(&mut words[at], "PXAT".into()).to_ascii_uppercase(),
            )
        }
    };
    let unit_ms = if unit.starts_with(b"P") { 1 } else { 1000 };
    let from_ms = if unit.ends_with(b"AT") { 0 } else { now_ms };
    let at_ms = parse::<i64>(words.get(word)?)?
        .saturating_mul(unit_ms)
        .saturating_add(from_ms);
    Some(Deadline { word, at_ms })
}

/// The position of the option EX, PX, EXAT or PXAT. Values and fields with those names are skipped.
fn time_option(words: &[Bytes]) -> Option<usize> {
    let count = |at: usize| Some(parse::<u32>(words.get(at)?)? as usize);
    let mut at = match &words[0][..] {
        b"SET" => 3,
        b"GETEX" | b"INCREX" | b"HSETEX" | b"HGETEX" => 2,
        b"MSETEX" => 2 + 2 * count(1)?,
        _ => return None,
    };
    loop {
        at += match &words.get(at)?.to_ascii_uppercase()[..] {
            b"EX" | b"PX" | b"EXAT" | b"PXAT" => return Some(at),
            b"IFEQ" | b"IFNE" => 2,
            b"FIELDS" if words[0] == "HSETEX" => 2 + 2 * count(at + 1)?,
            b"FIELDS" => 2 + count(at + 1)?,
            _ => 1,
        };
    }
}

/// What an XADD or XTRIM does in the cluster.
#[derive(PartialEq, Debug)]
pub(super) enum StreamWrite {
    Exact,
    /// It is a producer's duplicate, which the source has not added.
    Duplicate,
    /// It trims by `MAXLEN n ACKED`, after which Redis may keep more entries than Quorate.
    Uncertain,
}

/// Removes from XADD and XTRIM the options whose effect the source has already decided: the LIMIT of a trim that it has
/// made exact, and a producer's id.
pub(super) fn stream_write(words: &mut Vec<Bytes>) -> StreamWrite {
    let (mut at, mut has_maxlen, mut has_acked, mut has_producer) = (2, false, false, false);
    while let Some(option) = words.get(at).map(|word| word.to_ascii_uppercase()) {
        has_maxlen |= option == b"MAXLEN";
        has_acked |= option == b"ACKED";
        has_producer |= option.starts_with(b"IDMP");
        match &option[..] {
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => at += 1,
            b"MAXLEN" | b"MINID" => {
                at += 2 + usize::from(words.get(at + 1).is_some_and(|sign| sign == "=" || sign == "~"))
            }
            b"LIMIT" | b"IDMPAUTO" => drop(words.drain(at..words.len().min(at + 2))),
            b"IDMP" => drop(words.drain(at..words.len().min(at + 3))),
            b"*" if has_producer => return StreamWrite::Duplicate,
            _ => break,
        }
    }
    if has_maxlen && has_acked {
        StreamWrite::Uncertain
    } else {
        StreamWrite::Exact
    }
}

/// Makes a FUNCTION command succeed if it has run before, as after a crash or on another master of a cluster.
pub(super) fn function(mut words: Vec<Bytes>) -> Vec<Bytes> {
    let is = |at: usize, word: &str| {
        words
            .get(at)
            .is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
    };
    if is(1, "LOAD") && words.len() == 3 {
        words.insert(2, "REPLACE".into());
    } else if is(1, "RESTORE") && !is(3, "FLUSH") {
        words.truncate(3);
        words.push("REPLACE".into());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &'static str) -> Vec<Bytes> {
        line.split(' ').map(Bytes::from).collect()
    }

    #[test]
    fn deadlines_become_absolute_and_values_are_not_taken_for_options() {
        for (before, after) in [
            ("EXPIRE k 2 GT", "PEXPIREAT k 2007"),
            ("PSETEX k 2 v", "SET k v PXAT 9"),
            ("SET k EX IFEQ PX exat 3", "SET k EX IFEQ PX PXAT 3000"),
            ("MSETEX 1 EX 1 PX 1", "MSETEX 1 EX 1 PXAT 8"),
            ("HSETEX k FIELDS 1 EX 1", "HSETEX k FIELDS 1 EX 1"),
            ("HEXPIREAT k 1 GT FIELDS 1 f", "HPEXPIREAT k 1000 GT FIELDS 1 f"),
        ] {
            let mut all = words(before);
            if let Some(Deadline { word, at_ms }) = deadline(&mut all, 7) {
                all[word] = at_ms.to_string().into();
            }
            assert_eq!(all, words(after));
        }
    }

    #[test]
    fn stream_writes_lose_the_options_that_the_source_has_decided() {
        let mut all = words("XADD k IDMP p 1 MAXLEN = 5 LIMIT 9 1-1 LIMIT 2");
        assert_eq!(stream_write(&mut all), StreamWrite::Exact);
        assert_eq!(all, words("XADD k MAXLEN = 5 1-1 LIMIT 2"));
        assert_eq!(
            stream_write(&mut words("XADD k IDMPAUTO p * a 1")),
            StreamWrite::Duplicate
        );
        assert_eq!(
            stream_write(&mut words("XTRIM k MAXLEN 5 ACKED")),
            StreamWrite::Uncertain
        );
    }
}
