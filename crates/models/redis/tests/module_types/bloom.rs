//! What a Bloom filter promises.

use quorate_model_redis::commands::dump::module::FilterHeader;
use quorate_proto::Resp;
use quorate_random::Rng;
use quorate_testing::resp::Reply;

use super::send;
use crate::redis::line;
use crate::redis::peer::Ours;

/// For how many of these items the command replies 1.
fn ones(ours: &mut Ours, command: &str, items: std::ops::Range<u32>) -> u32 {
    let items = String::from_iter(items.map(|item| format!(" item:{item}")));
    ours.ask(&format!("{command} f{items}")).matches('1').count() as u32
}

#[test]
fn no_item_is_lost_and_false_positives_stay_within_the_rate_after_tenfold_growth() {
    const CAPACITY: u32 = 3000;
    for (rate, tries) in [(0.1, 10_000), (0.01, 100_000), (0.001, 300_000)] {
        let mut ours = Ours::default();
        ours.ask(&format!("bf.reserve f {rate} {CAPACITY}"));
        for (items, layers) in [(CAPACITY, "1"), (10 * CAPACITY, "4")] {
            ones(&mut ours, "bf.madd", 0..items);
            assert_eq!(ours.ask("bf.info f filters"), layers);
            assert_eq!(ones(&mut ours, "bf.mexists", 0..items), items);
            let found = f64::from(ones(&mut ours, "bf.mexists", items..items + tries)) / f64::from(tries);
            println!("rate {rate}, {items} items: {found}");
            assert!(found <= rate, "rate {rate}, {items} items: {found}");
        }
    }
}

#[test]
fn a_filter_that_cannot_grow_keeps_its_items() {
    let mut ours = Ours::default();
    ours.ask("bf.reserve f 1e-30 1000 expansion 32768");
    assert_eq!(ones(&mut ours, "bf.madd", 0..1000), 1000);
    assert!(ours.ask("bf.add f more").contains("larger than 512 MiB"));
    assert_eq!(ones(&mut ours, "bf.mexists", 0..1000), 1000);
}

#[test]
fn lists_of_bits_give_what_whole_pages_do() {
    let old_version = Some(quorate_model_redis::commands::spec::Addition::ModuleTypes.version());
    let pages = |ours: &Ours| {
        let rows = ours.rows().filter(|(row, _)| row[0] == b'e');
        Vec::from_iter(rows.map(|(row, page)| (u32::from_be_bytes(*row.last_chunk().unwrap()), page.clone())))
    };
    let mut lists = 0;
    for seed in 0..40 {
        let (mut rng, mut plain, mut ours) = (Rng::new(seed), Ours::default(), Ours::default());
        (plain.cluster_version, ours.cluster_version) = (old_version, old_version);
        // The filter grows, so its layers end in short pages, and its pages pass from lists to bytes.
        let capacity = rng.range_log(2, 20_000);
        let mut both = |ours: &mut Ours, words: &[&[u8]]| {
            let words = Vec::from_iter(words.iter().map(|word| word.to_vec().into()));
            let reply = plain.run(&words, Resp::Two);
            assert!(
                ours.run(&words, Resp::Two) == reply,
                "seed {seed}: {:?}",
                words[0]
            );
        };
        both(
            &mut ours,
            &[b"bf.reserve", b"f", b"0.01", capacity.to_string().as_bytes()],
        );
        for step in 0..60 {
            // Entries of the old revision still come after the switch.
            ours.cluster_version = old_version.filter(|_| step < 2 || rng.one_in(5));
            let items = Vec::from_iter(
                (0..rng.range_log(1, capacity / 4)).map(|_| rng.below(4 * capacity).to_string()),
            );
            let name = rng.pick(&["bf.madd", "bf.madd", "bf.mexists"]);
            both(
                &mut ours,
                &Vec::from_iter(
                    [*name, "f"]
                        .into_iter()
                        .chain(items.iter().map(String::as_str))
                        .map(str::as_bytes),
                ),
            );
            match rng.below(8) {
                0 => {
                    let bytes =
                        Vec::from_iter((0..rng.range_log(1, 700)).map(|_| *rng.pick(&[0, 0, 0, 0, 129])));
                    let cursor = 1 + bytes.len() as u64 + rng.below(capacity);
                    both(
                        &mut ours,
                        &[b"bf.loadchunk", b"f", cursor.to_string().as_bytes(), &bytes],
                    );
                }
                1 => {
                    let payload = send(&mut ours, &[b"dump", b"f"]);
                    both(&mut ours, &[b"restore", b"f", b"0", &payload, b"replace"]);
                }
                2 => {
                    both(&mut ours, &[b"copy", b"f", b"g"]);
                    both(&mut ours, &[b"rename", b"g", b"f"]);
                }
                _ => {}
            }
            both(&mut ours, &[b"dump", b"f"]);
            both(&mut ours, &[b"bf.scandump", b"f", b"1"]);
            both(&mut ours, &[b"memory", b"usage", b"f"]);
        }
        // A following export reads pages from their rows.
        let header = plain.run(&line("bf.scandump f 0"), Resp::Two);
        let Reply::Aggregate(_, chunk) = Reply::read(&mut &header[..]) else {
            panic!("no chunk")
        };
        let header = FilterHeader::decode(chunk[1].content().unwrap()).unwrap();
        let (whole, listed) = (pages(&plain), pages(&ours));
        assert_eq!(whole.len(), listed.len());
        for ((_, page), (offset, row)) in whole.into_iter().zip(listed) {
            lists += usize::from(row.len() < page.len());
            assert_eq!(header.page(offset.into(), None).unwrap(), vec![0; page.len()]);
            assert_eq!(
                header.page(offset.into(), Some(row)).unwrap(),
                page,
                "seed {seed}"
            );
        }
    }
    assert!(lists > 1000, "{lists}");
}
