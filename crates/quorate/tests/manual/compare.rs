//! Compares what a page shows with what was printed.

const ANY: &str = "…";

/// The lines of both, with `-` before those that are only shown and `+` before those that were only printed. `None` if
/// there are no such lines.
pub(crate) fn difference(shown: &str, printed: &str) -> Option<String> {
    let (shown, printed) = (lines(shown), lines(printed));
    // From the rest of `shown` and the rest of `printed` on: the fewest lines that differ, and the first step.
    let mut best = vec![vec![(0, ' ', 0, 0); printed.len() + 1]; shown.len() + 1];
    for s in (0..=shown.len()).rev() {
        for p in (0..=printed.len()).rev() {
            let (want, got) = (shown.get(s), printed.get(p));
            let is_any = want.is_some_and(|want| want.trim() == ANY);
            let is_same = want.zip(got).is_some_and(|(want, got)| fits(want, got));
            let steps = [
                (is_same, ' ', s + 1, p + 1),
                (want.is_some(), if is_any { ' ' } else { '-' }, s + 1, p),
                (got.is_some(), if is_any { ' ' } else { '+' }, s, p + 1),
            ];
            let steps = steps.into_iter().filter(|(is_possible, ..)| *is_possible);
            let steps = steps.map(|(_, sign, s, p)| (best[s][p].0 + usize::from(sign != ' '), sign, s, p));
            best[s][p] = steps.min_by_key(|(differing, ..)| *differing).unwrap_or_default();
        }
    }
    let (mut s, mut p, mut text) = (0, 0, String::new());
    while s < shown.len() || p < printed.len() {
        let (_, sign, next_s, next_p) = best[s][p];
        if next_p > p {
            text += &format!("{sign} {}\n", printed[p]);
        } else if sign == '-' {
            text += &format!("- {}\n", shown[s]);
        }
        (s, p) = (next_s, next_p);
    }
    (best[0][0].0 > 0).then_some(text)
}

fn lines(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.trim().is_empty()).collect()
}

fn fits(shown: &str, printed: &str) -> bool {
    let plain = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let (shown, printed) = (plain(shown), plain(printed));
    let Some((first, others)) = shown.split_once(ANY) else {
        return shown == printed;
    };
    let (middle, last) = others.rsplit_once(ANY).unwrap_or(("", others));
    let rest = printed
        .strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last));
    let mut parts = middle.split(ANY);
    rest.and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

#[test]
fn only_what_is_marked_may_differ() {
    for (shown, printed) in [
        ("a  b\n\nc", " a b\nc\n\n"),
        ("in … s, … ms", "in 1.5 s, 3 ms"),
        ("a\n…\nd", "a\nb\nc\nd"),
        ("…\na\n…", "a"),
        ("", ""),
    ] {
        assert_eq!(difference(shown, printed), None, "{shown}");
    }
    for (shown, printed, told) in [
        ("a\nb\nc", "a\nx\nc", "  a\n- b\n+ x\n  c\n"),
        ("a b", "ab", "- a b\n+ ab\n"),
        ("a…a", "a", "- a…a\n+ a\n"),
        ("a …", "a b\nc", "  a b\n+ c\n"),
        ("…\nz", "a", "  a\n- z\n"),
        ("", "a", "+ a\n"),
    ] {
        assert_eq!(difference(shown, printed).as_deref(), Some(told), "{shown}");
    }
}
