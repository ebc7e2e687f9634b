//! Tests of the simulator's cost model, and of the throughput of clusters under it. Each kind of work has a *price* in
//! processor time, for which a simulated worker (event-loop thread) is busy. A *turn* is one iteration of its loop.
//!
//! ```text
//! cargo test --workspace --test sim throughput::nine_nodes_and_tikv -- --ignored --nocapture   # one load, with its figures
//! ```

use quorate_sim::{Benchmark, BenchmarkLoad, Item, Options, Plan, Profile, Throughput, World, real_prices};

/// A benchmark that does not wait for the schedulers.
fn quick(load: BenchmarkLoad, nodes: u64) -> Benchmark {
    Benchmark {
        clients: 32,
        settle_s_max: 1,
        ..Benchmark::new(load, nodes)
    }
}

fn measure(benchmark: Benchmark) -> Throughput {
    let throughput = benchmark.run().unwrap();
    let Benchmark {
        load, nodes, version, ..
    } = benchmark;
    println!("{load}, {nodes} nodes, version {version}: {throughput:.2?}");
    assert_eq!(throughput.failed, 0);
    throughput
}

#[test]
fn a_saturated_worker_does_as_much_as_its_prices_allow() {
    for workers in [1, 2] {
        let throughput = measure(Benchmark {
            workers,
            clients: 64,
            prices: |item| if item == Item::Command { 1e6 } else { 0.0 },
            ..quick(BenchmarkLoad::Keys, 1)
        });
        // A command costs a millisecond, and a worker idles only while all its clients wait for the disk.
        let allowed = 1000.0 * workers as f64;
        assert!((0.85..1.02).contains(&(throughput.per_second / allowed)));
        assert!((0.85..1.02).contains(&throughput.busiest_utilization));
    }
}

#[test]
fn a_client_waits_for_the_turns_that_serve_it() {
    let throughput = measure(Benchmark {
        clients: 1,
        prices: |item| if item == Item::Command { 20e6 } else { 0.0 },
        ..quick(BenchmarkLoad::Keys, 1)
    });
    // 20 ms, then the way to the client and back, and a sync: these do not overlap with the turn.
    assert!((47.0..49.0).contains(&throughput.per_second));
}

#[test]
fn nine_nodes_carry_more_single_keys_than_three() {
    let [three, nine] = [3, 9].map(|nodes| measure(quick(BenchmarkLoad::Keys, nodes)));
    assert!(nine.per_second > 1.5 * three.per_second);
    assert!(three.busiest_share < 0.4 && nine.busiest_share < 0.2);
}

#[test]
fn all_guarantees_hold_while_work_takes_time() {
    for (seed, workers) in [(1, 1), (2, 3)] {
        let options = Options {
            nodes: Some(3),
            workers: Some(workers),
            fault_ms: Some(2_000),
            ..Options::short()
        };
        let mut plan = Plan::derive(seed, Profile::Crashy, &options);
        plan.prices = Some(|item| 2.0 * real_prices(item));
        let mut world = World::new(seed, plan, None);
        world.run_until(2_000_000).unwrap();
        world.heal_and_check().unwrap();
        assert!(world.outcomes().writes_done > 0);
    }
}

/// Asserts that nine nodes carry at least twice the load of three, once the schedulers have settled both clusters.
fn assert_scales(load: BenchmarkLoad) {
    let [three, nine] = [3, 9].map(|nodes| measure(Benchmark::new(load, nodes)));
    assert!(nine.per_second >= 2.0 * three.per_second);
}

/// Asserts that conflicts between several coordinators cost little, compared with the single one of version 15.
fn assert_keeps_up(load: BenchmarkLoad) {
    let newest = Benchmark::new(load, 9);
    let [before, now] = [
        Benchmark {
            version: 15,
            ..newest
        },
        newest,
    ]
    .map(measure);
    assert!(now.per_second >= 0.95 * before.per_second);
}

#[test]
#[ignore = "long"]
fn nine_nodes_and_transactions() {
    assert_scales(BenchmarkLoad::Transactions);
}

#[test]
#[ignore = "long"]
fn nine_nodes_and_databases() {
    assert_scales(BenchmarkLoad::Databases);
}

#[test]
#[ignore = "long"]
fn nine_nodes_and_tikv() {
    assert_scales(BenchmarkLoad::Tikv);
}

#[test]
#[ignore = "long"]
fn nine_nodes_and_hot_keys() {
    assert_keeps_up(BenchmarkLoad::Hot);
}

#[test]
#[ignore = "long"]
fn nine_nodes_and_skewed_keys() {
    assert_keeps_up(BenchmarkLoad::Skewed);
}
