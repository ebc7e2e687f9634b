//! Calls and answers that are too large.

use quorate_proto::ordered::OrderedError::TooLarge;

use crate::harness::*;

fn zeros(length: usize) -> Bytes {
    vec![0; length].into()
}

fn puts(names: &str, length: usize) -> OrderedWrite {
    let value = zeros(length);
    prewrite_with(names, 1, |call| {
        call.mutations
            .iter_mut()
            .for_each(|it| it.change = Change::Put(value.clone()))
    })
}

#[test]
fn a_call_over_a_limit_changes_nothing() {
    let longest = "k".repeat(KEY_BYTES_MAX);
    empty().ok(puts(&longest, VALUE_BYTES_MAX));
    for (call, limit) in [
        (
            raw_write(Column::Default, &format!("a=1 {longest}k=1")),
            Limit::Key,
        ),
        (
            prewrite_with("a=1", 1, |call| call.primary = zeros(KEY_BYTES_MAX + 1)),
            Limit::Key,
        ),
        (
            OrderedWrite::DestroyRange {
                range: KeyRange::new("", zeros(KEY_BYTES_MAX + 2)),
            },
            Limit::Key,
        ),
        (puts("a", VALUE_BYTES_MAX + 1), Limit::Value),
        (rollback(&"a ".repeat(BATCH_KEYS_MAX + 1), 1), Limit::BatchKeys),
        (puts("a b c", VALUE_BYTES_MAX), Limit::BatchBytes),
        (
            prewrite(&format!("{longest} {}", many(4000)), 1),
            Limit::BatchBytes,
        ),
    ] {
        empty().only_answers(call, TooLarge(limit));
    }
    let get = OrderedRead::Get {
        at: 1.into(),
        keys: vec![zeros(1 << 20)],
    };
    assert_eq!(empty().read(get), TooLarge(Limit::Key).into());
    assert_eq!(
        TooLarge(Limit::Key).to_string(),
        "a key may have at most 8192 bytes"
    );
}

#[test]
fn an_answer_is_refused_or_says_that_it_is_cut() {
    let mut region = empty();
    region.apply_all(&[
        puts("a b", VALUE_BYTES_MAX),
        puts("c d", VALUE_BYTES_MAX),
        commit("a b c d", 1, 2),
    ]);
    assert_eq!(
        region.read(OrderedRead::Get {
            at: 2.into(),
            keys: keys("a a a a")
        }),
        TooLarge(Limit::Answer).into()
    );
    region.only_answers(lock_for_update("a b c d", 3, 3), TooLarge(Limit::Answer));
    let page = region.page(OrderedRead::Scan {
        at: 2.into(),
        scan: Scan {
            bytes_max: u32::MAX,
            ..Scan::new(all(), 9)
        },
    });
    assert_eq!(
        (page.pairs.len(), page.stop, page.rest),
        (3, Stop::Budget, all().above(b"c"))
    );
}

#[test]
fn a_page_ends_among_many_invisible_keys() {
    let region = empty().put(&many(5000), 3, 4).put("z=Z", 1, 2);
    let scan = |range| {
        region.page(OrderedRead::Scan {
            at: 2.into(),
            scan: Scan::new(range, 1),
        })
    };
    let first = scan(all());
    assert_eq!((first.pairs.len(), first.stop), (0, Stop::Budget));
    assert_eq!(shown_pairs(&scan(first.rest.unwrap()).pairs), "z=Z");
}

#[test]
fn a_write_whose_answer_has_no_room_changes_nothing() {
    let swap = |bytes_max| OrderedWrite::RawCompareAndSwap {
        column: Column::Default,
        key: bytes("a"),
        expected: Some(bytes("four")),
        value: None,
        bytes_max,
    };
    let mut region = empty();
    region.ok(raw_write(Column::Default, "a=four"));
    region.only_answers(swap(3), TooLarge(Limit::Answer));
    assert_eq!(region.apply(swap(4)).bytes(), 4);

    let lock = |bytes_max| match lock_for_update("a b", 3, 3) {
        OrderedWrite::PessimisticLock(call) => {
            OrderedWrite::PessimisticLock(PessimisticLock { bytes_max, ..call })
        }
        other => other,
    };
    // Each value is padded to 256 bytes.
    let mut region = empty().put("a=AA b=BB", 1, 2);
    region.only_answers(lock(511), TooLarge(Limit::Answer));
    assert_eq!(region.apply(lock(512)).bytes(), 512);
}

#[test]
fn a_refusal_names_only_the_first_of_many_long_locks() {
    let mut region = empty();
    region.ok(prewrite_with(&many(100), 1, |call| {
        call.primary = zeros(KEY_BYTES_MAX)
    }));
    let answer = region.apply(prewrite(&many(100), 2));
    assert!(matches!(answer, OrderedAnswer::Refused(errors) if errors.len() == 32));
}
