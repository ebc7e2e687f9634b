//! A restore is right or refused, after wrong clocks, stops, downtime and deleted objects (Y8 to Y11 in
//! `docs/internals/rules.md`).

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::time::Duration;

use quorate_archive::WriterOptions;
use quorate_archive::replay::{Error, Fault, Users, When};
use quorate_random::Rng;

use super::running::{Cluster, KEYS};
use super::world::{Keys, Stored, World, block_on};

const HOUR_MS: i64 = 3_600_000;
const RIGHT: (usize, i64) = (0, 0);

fn plain() -> WriterOptions {
    WriterOptions::default()
}

fn with_users(users: bool) -> WriterOptions {
    WriterOptions {
        users: Some(users),
        ..plain()
    }
}

/// A cluster, and its archive up to the present.
fn archived() -> (Cluster, Stored) {
    let (cluster, stored) = (Cluster::new(), Stored::new());
    catch_up(&cluster, &stored, with_users(true));
    (cluster, stored)
}

/// Runs an archiver for a while, and returns a time shortly before its stop.
fn catch_up(cluster: &Cluster, stored: &Stored, options: WriterOptions) -> u64 {
    cluster.archive(stored, options, async |archiver| {
        archiver.run(4).await;
        let time_ms = cluster.wait(0);
        archiver.stop().await.unwrap();
        time_ms
    })
}

fn counter(keys: &Keys, key: &str) -> usize {
    keys.redis.get(key).map_or(0, |count| count.parse().unwrap())
}

#[track_caller]
fn counted(stored: &Stored, when: When) -> usize {
    counter(&Keys::of(&stored.replay(when).unwrap()), "a")
}

#[track_caller]
fn assert_refused(stored: &Stored, time_ms: u64, cause: &str) {
    let error = stored.restore(time_ms).unwrap_err().to_string();
    assert!(error.contains(cause), "{error}");
}

/// Replaces the cluster by one whose log of `a` has the same indexes and terms, but counts another key.
fn rebuild(cluster: &Cluster, writes: usize) -> u64 {
    let now_ms = cluster.wait(100);
    cluster.state().connections += 1;
    cluster.state().world = World::new();
    cluster.state().world.now_ms = now_ms;
    for _ in 0..writes {
        cluster.count("{a}new");
    }
    cluster.wait(0)
}

#[test]
fn a_rebuilt_cluster_is_told_from_a_restart_without_the_controller() {
    // The last archived write is in a base, in a recent piece, or many pieces back.
    for (logged, idle_s) in [(0, 0), (1, 0), (1, 60)] {
        for (tracks, more) in [(None, 0), (None, 3), (Some(false), 3)] {
            let (cluster, stored) = (Cluster::new(), Stored::new());
            cluster.state().tracks = None;
            cluster.count("a");
            catch_up(&cluster, &stored, plain());
            for _ in 0..logged {
                cluster.count("a");
            }
            cluster.archive(&stored, plain(), async |archiver| archiver.run(idle_s).await);
            let before_ms = catch_up(&cluster, &stored, plain());
            assert_eq!(stored.times().len(), 1);

            let rebuilt_ms = rebuild(&cluster, 1 + logged + more);
            cluster.state().tracks = tracks;
            catch_up(&cluster, &stored, plain());
            assert_eq!(counted(&stored, When::At(before_ms)), 1 + logged);
            assert!(stored.restore(rebuilt_ms).is_err());
            assert_eq!(counted(&stored, When::Newest), 0);
        }
    }
}

#[test]
fn a_running_archiver_notices_a_rebuilt_cluster_whose_controller_refuses_to_tell() {
    for (tracks, writes) in [(None, 1), (None, 3), (Some(true), 3)] {
        let (cluster, stored) = (Cluster::new(), Stored::new());
        cluster.state().tracks = tracks;
        cluster.count("a");
        cluster.archive(&stored, plain(), async |archiver| {
            archiver.run(6).await;
            // A node's restart is no reason for a gap.
            cluster.state().connections += 1;
            archiver.run(6).await;
            rebuild(&cluster, writes);
            cluster.state().tracks = None;
            archiver.run(4).await;
            archiver.stop().await.unwrap();
        });
        assert_eq!((stored.times().len(), counted(&stored, When::Newest)), (2, 0));
    }
}

#[test]
fn a_rebuilt_cluster_is_not_continued_although_no_entry_contradicts_the_archive() {
    for is_compacted in [false, true] {
        let (cluster, stored) = (Cluster::new(), Stored::new());
        cluster.state().tracks = None;
        cluster.count("a");
        catch_up(&cluster, &stored, plain());
        rebuild(&cluster, 0);
        // The entry at the archived position is either gone, or older than the archive.
        cluster.set_clocks(0, if is_compacted { RIGHT } else { (2, -HOUR_MS) });
        cluster.count("{a}new");
        cluster.set_clocks(0, RIGHT);
        if is_compacted {
            let state = &mut *cluster.state();
            let entries = state.world.logs.values().flat_map(|log| &log.entries);
            state.compacted = entries.map(|entry| entry.index).max().unwrap();
        }
        cluster.count("{a}new");
        catch_up(&cluster, &stored, plain());
        assert_eq!((stored.times().len(), counted(&stored, When::Newest)), (2, 0));
    }
}

#[test]
fn an_archiver_with_a_wrong_clock_mislabels_no_time() {
    for skew_ms in [HOUR_MS, -HOUR_MS] {
        let (cluster, stored) = archived();
        let reported_ms = cluster.state().reported_ms;
        cluster.set_clocks(skew_ms, RIGHT);
        let first_ms = cluster.count("a");
        cluster.archive(&stored, plain(), async |archiver| {
            archiver.run(8).await;
            let error = archiver.stop().await.unwrap_err().to_string();
            assert!(error.contains("differ by 3600.0 s"), "{error}");
        });
        assert_eq!(cluster.state().reported_ms, reported_ms);
        assert!(cluster.state().report.clock_difference_ms > Some(3_590_000));
        cluster.set_clocks(0, RIGHT);
        let second_ms = cluster.count("a");
        cluster.count("a");
        catch_up(&cluster, &stored, plain());
        assert_eq!(
            [first_ms, second_ms].map(|time_ms| counted(&stored, When::At(time_ms))),
            [1, 2]
        );
    }
}

#[test]
fn after_all_clocks_were_ahead_times_are_refused_until_new_bases() {
    let (cluster, stored) = archived();
    cluster.count("a");
    let before_ms = catch_up(&cluster, &stored, plain());
    cluster.set_clocks(HOUR_MS, (3, HOUR_MS));
    cluster.count("a");
    catch_up(&cluster, &stored, plain());
    cluster.set_clocks(0, RIGHT);
    let within_ms = cluster.count("a");
    let stopped = cluster.archive(&stored, plain(), async |archiver| archiver.stop().await);
    assert!(stopped.unwrap_err().to_string().contains("--new-bases"));
    assert_refused(&stored, within_ms, "clock was set back");

    let after_ms = catch_up(
        &cluster,
        &stored,
        WriterOptions {
            checkpoint_at_start: true,
            ..plain()
        },
    );
    assert_refused(&stored, within_ms, "clock was set back");
    assert_eq!(
        [When::At(before_ms), When::At(after_ms), When::Newest].map(|when| counted(&stored, when)),
        [1, 3, 3]
    );
    assert!(*stored.times().last().unwrap().end() < cluster.wait(0));
}

#[test]
fn a_time_in_downtime_is_refused_if_a_leaders_clock_differs_afterwards() {
    let (cluster, stored) = archived();
    cluster.set_clocks(0, (1, -60_000));
    cluster.wait(300_000);
    let time_ms = cluster.count("a");
    cluster.wait(300_000);
    catch_up(&cluster, &stored, plain());
    assert_refused(
        &stored,
        time_ms,
        "the clocks of the archiver and of a node differed",
    );
    assert_eq!(counted(&stored, When::IgnoringClocks(time_ms)), 1);
}

#[test]
fn a_stop_keeps_the_last_write_even_of_a_leader_whose_clock_is_ahead() {
    let (cluster, stored) = archived();
    cluster.archive(&stored, plain(), async |archiver| {
        archiver.run(5).await;
        cluster.set_clocks(0, (3, 1_000));
        cluster.count("a");
        archiver.stop().await.unwrap();
    });
    assert_eq!(counted(&stored, When::Newest), 1);
}

#[test]
fn users_are_known_only_if_the_archiver_has_seen_no_change_around_the_time() {
    let (cluster, stored) = archived();
    let users = |time_ms| stored.replay(When::At(time_ms)).unwrap().users().clone();
    let unchanged_ms = cluster.wait(60_000);
    catch_up(&cluster, &stored, plain());
    assert_eq!(users(unchanged_ms), Users::Known("fired".into()));
    for changes in [&["app"][..], &["visitor", "app"]] {
        changes.iter().for_each(|users| cluster.set_users(users));
        let (down_ms, up_ms) = (cluster.wait(1_000), catch_up(&cluster, &stored, plain()));
        assert!(matches!(users(down_ms), Users::Unknown { .. }), "{changes:?}");
        assert_eq!(users(up_ms), Users::Known("app".into()));
    }
    assert_eq!(
        users(catch_up(&cluster, &stored, with_users(false))),
        Users::Absent
    );
}

#[test]
fn a_deleted_object_is_noticed_at_the_start_and_while_running() {
    for name in ["pieces/000000000/001", "checkpoints/000000000001"] {
        for is_running in [false, true] {
            let (cluster, stored) = archived();
            let delete = || fs::remove_file(stored.directory.path().join(name)).unwrap();
            cluster.count("a");
            if !is_running {
                delete();
            }
            cluster.archive(&stored, plain(), async |archiver| {
                if is_running {
                    delete();
                    archiver.run(30).await;
                }
                archiver.run(8).await;
            });
            assert_eq!(counted(&stored, When::Newest), 1, "{name}");
        }
    }
}

#[test]
fn the_reports_show_a_hole_before_the_newest_bases_also_after_a_restart() {
    let (cluster, stored) = archived();
    let (id, piece) = (
        cluster.state().report.id,
        block_on(stored.archive.catalog()).unwrap().last + 1,
    );
    catch_up(&cluster, &stored, plain());
    fs::remove_file(
        stored
            .directory
            .path()
            .join(format!("pieces/000000000/{piece:03}")),
    )
    .unwrap();
    for _ in 0..2 {
        catch_up(&cluster, &stored, plain());
        let report = cluster.state().report.clone();
        assert_eq!(
            (report.id, report.missing_piece, report.times.len()),
            (id, Some(piece), 2)
        );
        let Err(Error::Refused(refusal)) = stored.replay(When::At(report.times[0].1 + 1)) else {
            panic!("a time in the hole is refused");
        };
        assert_eq!(
            report.times,
            Vec::from_iter(refusal.times.iter().map(|times| (*times.start(), *times.end())))
        );
    }
}

#[test]
fn an_interval_saves_pieces_and_loses_no_time() {
    let (cluster, stored) = archived();
    let pieces = || block_on(stored.archive.catalog()).unwrap().last;
    let (before, mut times) = (pieces(), Vec::new());
    cluster.archive(
        &stored,
        WriterOptions {
            interval: Duration::from_secs(20),
            ..plain()
        },
        async |archiver| {
            for _ in 0..70 {
                times.push(cluster.count("a"));
                archiver.run(1).await;
            }
        },
    );
    assert_eq!(pieces() - before, 3);
    assert_eq!(counted(&stored, When::At(times[29])), 30);
}

/// A random history, in which at most one machine has a wrong clock at a time.
struct History {
    cluster: Cluster,
    rng: Rng,
    /// The true times at which some leader's clock was wrong.
    wrong_leaders: Vec<Range<u64>>,
    has_wrong_clocks: bool,
    has_deletions: bool,
}

impl History {
    fn step(&mut self, stored: &Stored) {
        let (cluster, rng) = (&self.cluster, &mut self.rng);
        match rng.below(12) {
            0..=2 if self.has_wrong_clocks => {
                let (now_ms, sign) = (cluster.wait(0), *rng.pick(&[-1, 1]));
                if let Some(last) = self.wrong_leaders.last_mut() {
                    last.end = last.end.min(now_ms);
                }
                match rng.below(5) {
                    0 => cluster.set_clocks(sign * rng.pick(&[3_000, 60_000, HOUR_MS]), RIGHT),
                    // If a leader's clock is wrong by less than a downtime lasts, and only within it, nothing shows that.
                    1 => {
                        cluster.set_clocks(0, (1 + rng.below(3) as usize, sign * HOUR_MS));
                        self.wrong_leaders.push(now_ms..u64::MAX);
                    }
                    _ => cluster.set_clocks(0, RIGHT),
                }
            }
            3 if self.has_deletions && rng.below(2) == 0 => {
                let folder = stored.directory.path().join(rng.pick(&[
                    "pieces/000000000",
                    "pieces/000000000",
                    "checkpoints",
                ]));
                let mut files =
                    Vec::from_iter(fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()));
                files.sort();
                if let Some(file) = files.iter().nth_back(rng.below(4).pow(2) as usize) {
                    fs::remove_file(file).unwrap();
                }
            }
            4 => cluster.set_users(["fired", "app"][rng.below(2) as usize]),
            _ => drop(cluster.count(KEYS[rng.below(2) as usize])),
        }
    }

    /// Some downtime, and one archiver's life. Returns how that ended.
    fn live(&mut self, stored: &Stored) -> &'static str {
        let cluster = self.cluster.clone();
        for _ in 0..self.rng.below(5) {
            cluster.wait(self.rng.below(10_000));
            self.step(stored);
        }
        let options = WriterOptions {
            users: *self.rng.pick(&[None, Some(true), Some(true), Some(false)]),
            checkpoint_at_start: self.rng.below(6) == 0,
            ..plain()
        };
        let stopped = cluster.archive(stored, options, async |archiver| {
            for _ in 0..self.rng.below(10) {
                archiver.run(self.rng.below(4)).await;
                self.step(stored);
            }
            if self.rng.below(3) == 0 {
                None
            } else {
                Some(archiver.stop().await)
            }
        });
        match stopped {
            None => "killed",
            Some(Err(error)) => {
                assert!(
                    self.has_wrong_clocks && error.to_string().contains("clocks"),
                    "{error}"
                );
                "failed to stop"
            }
            Some(Ok(())) => {
                let keys = Keys::of(&stored.replay(When::Newest).unwrap());
                assert_eq!(
                    KEYS.map(|key| counter(&keys, key)),
                    KEYS.map(|key| self.model(key, u64::MAX))
                );
                "stopped"
            }
        }
    }

    fn model(&self, key: &str, time_ms: u64) -> usize {
        self.cluster
            .state()
            .writes
            .iter()
            .filter(|(at_ms, of)| *at_ms < time_ms && *of == key)
            .count()
    }

    /// Restores a time, and returns the kind of the outcome.
    fn check(&self, stored: &Stored, time_ms: u64) -> &'static str {
        let reported = self.cluster.state().report.times.clone();
        let is_reported = reported
            .iter()
            .any(|(from_ms, to_ms)| (from_ms..=to_ms).contains(&&time_ms));
        assert!(
            is_reported || self.has_deletions,
            "the status lacks {time_ms}: {reported:?}"
        );
        let state = match stored.replay(When::At(time_ms)) {
            Ok(state) => state,
            Err(Error::Failed(Fault::Clocks { .. })) if self.has_wrong_clocks => return "refused for a clock",
            Err(Error::Refused(refusal)) if self.has_deletions => {
                assert!(
                    !refusal.times.iter().any(|times| times.contains(&time_ms)),
                    "{refusal}"
                );
                assert!(!is_reported, "the status has promised {time_ms}");
                return "refused for a loss";
            }
            Err(error) => panic!("{time_ms}: {error}"),
        };
        // A leader's wrong clock may move the moment within the rounds around it, which span less than 5 s.
        let is_near = |wrong: &Range<u64>| wrong.start < time_ms + 5_000 && time_ms - 5_000 < wrong.end;
        let slack_ms = if self.wrong_leaders.iter().any(is_near) {
            5_000
        } else {
            0
        };
        let keys = Keys::of(&state);
        for key in KEYS {
            let expected = self.model(key, time_ms - slack_ms)..=self.model(key, time_ms + slack_ms);
            assert!(
                expected.contains(&counter(&keys, key)),
                "{time_ms}: {keys:?}, but {key} is in {expected:?}"
            );
        }
        let (_, users) = *self
            .cluster
            .state()
            .users
            .iter()
            .rfind(|(at_ms, _)| *at_ms < time_ms)
            .unwrap();
        match state.users() {
            Users::Known(dump) => assert_eq!(dump, users, "{time_ms}"),
            Users::Absent | Users::Unknown { .. } => return "right without users",
        }
        "right"
    }
}

#[test]
fn after_random_mishaps_every_restore_is_right_or_refused() {
    let mut outcomes = BTreeMap::<_, u32>::new();
    for seed in 0..std::env::var("QUORATE_SEEDS")
        .map_or(12, |seeds| seeds.parse().unwrap())
        .max(12)
    {
        println!("seed {seed}");
        let (cluster, stored) = archived();
        let mut history = History {
            cluster: cluster.clone(),
            rng: Rng::new(seed),
            wrong_leaders: Vec::new(),
            has_wrong_clocks: seed % 3 > 0,
            has_deletions: seed % 2 > 0,
        };
        let first_ms = cluster.wait(2);
        for _ in 0..6 {
            *outcomes.entry(history.live(&stored)).or_default() += 1;
        }
        cluster.set_clocks(0, RIGHT);
        let last_ms = catch_up(&cluster, &stored, plain());
        let mut times = Vec::from_iter((0..8).map(|_| first_ms + history.rng.below(last_ms - first_ms)));
        times.extend(
            cluster
                .state()
                .writes
                .iter()
                .map(|(at_ms, _)| at_ms + history.rng.below(2)),
        );
        for time_ms in times {
            *outcomes.entry(history.check(&stored, time_ms)).or_default() += 1;
        }
    }
    println!("{outcomes:?}");
    assert_eq!(outcomes.len(), 7, "every kind of outcome occurs");
    assert!(outcomes["right"] > outcomes["refused for a clock"] + outcomes["refused for a loss"]);
}
