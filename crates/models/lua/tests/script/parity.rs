//! Scripts that must be answered as Redis answers them.

use crate::peer::Pair;

#[test]
#[ignore = "needs Redis 8"]
fn the_listed_scripts_are_answered_as_by_redis() {
    let mut pair = Pair::start();
    // One script a line, with `¶` for a break within it.
    for line in include_str!("scripts.txt")
        .lines()
        .filter(|line| !line.is_empty())
    {
        pair.compare(&line.replace('¶', "\n"), &["one".into(), "2".into()]);
    }
    pair.assert_alike();
}
