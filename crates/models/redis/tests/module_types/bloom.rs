//! What a Bloom filter promises.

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
