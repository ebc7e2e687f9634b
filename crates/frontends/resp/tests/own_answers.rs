//! Shards store the replies to exactly-once writes (`ONCE`), to answer retries. A user never gets another user's stored
//! reply, nor a reply that the user has lost the permission for (S7 and W4 in `docs/internals/rules.md`).

use quorate_model_redis::{self as kv, Space, Txn, sessions};
use quorate_proto::{Answer, CLUSTER_VERSION_MAX, ForwardBody, Outcome, Query, SessionTotals, SessionWrite};
use quorate_storage::engine::{Engine as _, ModelDisk, ModelEngine};
use quorate_store::{ClientOutcome, ClientRequest, Refusal, Standing};

use crate::client_support::{FakeStore, Harness, Random, view};

/// A store with a real table of sessions.
struct Shard {
    keys: FakeStore,
    table: ModelEngine,
    totals: SessionTotals,
}

impl Shard {
    fn new() -> Self {
        Self {
            keys: FakeStore::new(Vec::new()),
            table: ModelEngine::open(&ModelDisk::new()).unwrap(),
            totals: SessionTotals::default(),
        }
    }

    fn ask(&mut self, client: &mut Harness, line: &str) -> String {
        client.line(line);
        while !client.requests.is_empty() {
            let request = client.requests.remove(0);
            let outcome = self.outcome(&request, client.wall_ms);
            client.complete(&request, outcome);
        }
        client.output()
    }

    fn outcome(&mut self, request: &ClientRequest, now_ms: u64) -> ClientOutcome {
        let (Some(session), ForwardBody::Write(op)) = (request.session, &request.body) else {
            return ClientOutcome::Done(self.keys.answer(request, now_ms));
        };
        let write = SessionWrite {
            session,
            fingerprint: sessions::fingerprint(op),
        };
        let mut txn = Txn::new(&self.table);
        match sessions::standing(|key| txn.get(key), Space(1), &self.totals, now_ms, &write, op).unwrap() {
            sessions::Standing::Settled(Outcome::Done(answer)) => ClientOutcome::Done(answer),
            sessions::Standing::Settled(Outcome::Unknown(why)) => ClientOutcome::Unknown(why),
            sessions::Standing::Settled(_) => ClientOutcome::NotApplied(Refusal::OtherCommand),
            sessions::Standing::New(place) => {
                let answer = self.keys.answer(request, now_ms);
                sessions::record(
                    &mut txn,
                    Space(1),
                    &mut self.totals,
                    place,
                    &write,
                    kv::address_of_op(op),
                    &answer,
                );
                let batch = txn.into_batch();
                self.table.write(batch).unwrap();
                ClientOutcome::Done(answer)
            }
        }
    }

    fn open(&mut self, client: &mut Harness) -> String {
        self.ask(client, "ONCE OPEN")[5..37].to_owned()
    }
}

/// Connections of the default user, and of one that has only the keys `cart*`.
fn users(shard: &mut Shard, secret: u64) -> [Harness; 2] {
    let mut view = view(&[0]);
    (view.cluster_version, view.secret) = (CLUSTER_VERSION_MAX, secret.into());
    let [mut admin, mut shop] = [1, 2].map(|id| Harness::new(view.clone(), id));
    assert_eq!(
        shard.ask(&mut admin, "ACL SETUSER shop on >word ~cart* +@all"),
        "+OK\r\n"
    );
    shop.follow(&admin);
    assert_eq!(shard.ask(&mut shop, "AUTH shop word"), "+OK\r\n");
    [admin, shop]
}

fn another_user_tries_the_id(seed: u64) {
    let (mut shard, mut random) = (Shard::new(), Random(seed << 1 | 1));
    let [mut owner, mut other] = users(&mut shard, seed);
    let id = shard.open(&mut owner);
    shard.ask(&mut owner, "SET secret hunter0");
    for seq in 1..10 {
        let write = format!("ONCE {id} {seq} GETSET secret hunter{seq}");
        for _ in 0..2 {
            let mut changed = id.clone();
            let at = random.below(32);
            changed.replace_range(at..=at, &format!("{:x}", random.below(16)));
            for tried in [id.clone(), format!("0{}", &id[1..]), changed] {
                let line = match random.below(4) {
                    0 => format!("ONCE {tried} {seq} INCR cart"),
                    1 => format!("ONCE {tried} {0} ACK {0} INCR cart", i64::MAX),
                    _ => format!("ONCE STATUS {tried} {seq} cart"),
                };
                let reply = shard.ask(&mut other, &line);
                assert!(
                    !reply.contains("hunter") && (tried != id || reply.starts_with("-NOPERM")),
                    "a session is its owner's alone: {line}: {reply}"
                );
            }
            let reply = shard.ask(&mut owner, &write);
            assert!(
                reply == format!("$7\r\nhunter{}\r\n", seq - 1),
                "a session is its owner's alone: {write}: {reply}"
            );
        }
        assert!(
            shard
                .ask(&mut owner, &format!("ONCE STATUS {id} {seq} secret"))
                .contains("hunter")
        );
    }
}

fn a_waiter_is_woken(seed: u64) {
    let mut shard = Shard::new();
    let [mut admin, mut shop] = users(&mut shard, seed);
    let (is_in_doubt, case) = (seed & 1 == 1, seed / 2 % 4);
    shop.line("BLPOP cart 0\r\nPING");
    let wait = shop.take().remove(0);
    shard.ask(&mut admin, "RPUSH cart element");
    if is_in_doubt {
        shop.view.access.standing = Standing::InDoubt;
        shop.complete(&wait, ClientOutcome::Done(Answer::Ok));
        assert!(
            shop.requests.is_empty(),
            "a waiter takes only what it may: the users are in doubt"
        );
    }
    let (rule, wanted) = [
        ("~more", "*2"),
        ("resetkeys", "-NOPERM"),
        ("-blpop", "-NOPERM"),
        ("on", "-CLUSTERDOWN"),
    ][case as usize];
    shard.ask(&mut admin, &format!("ACL SETUSER shop {rule}"));
    let length = format!(":{}\r\n", u8::from(case > 0));
    if case == 3 {
        admin.view.access.standing = Standing::CutOff;
    }
    shop.follow(&admin);
    admin.view.access.standing = Standing::Current;
    if !is_in_doubt {
        shop.complete(&wait, ClientOutcome::Done(Answer::Ok));
    }
    let leaves = shop
        .requests
        .pop_if(|request| matches!(request.body, ForwardBody::Read(Query::Leave { .. })));
    shop.settle(&mut shard.keys);
    let reply = shop.output();
    assert!(
        reply.starts_with(wanted),
        "a waiter takes only what it may: {rule}: {reply}"
    );
    assert_eq!(leaves.is_some(), case > 0, "the next waiter gets its turn");
    assert_eq!(shard.ask(&mut admin, "LLEN cart"), length);
    assert!(shop.session.idle());
}

/// The key is given after the session was opened and taken again, so the rules end as they began.
fn the_owner_loses_a_key_and_then_its_name(seed: u64) {
    let mut shard = Shard::new();
    let [mut admin, mut shop] = users(&mut shard, seed);
    let id = shard.open(&mut shop);
    let (count, status) = (
        format!("ONCE {id} 1 INCR cart"),
        format!("ONCE STATUS {id} 1 cart"),
    );
    shard.ask(&mut shop, &count);
    shard.ask(&mut admin, "ACL SETUSER shop >second");
    shop.follow(&admin);
    assert_eq!(shard.ask(&mut shop, &status), "*2\r\n$3\r\nran\r\n:1\r\n");

    shard.ask(&mut admin, "SET secret hunter");
    shard.ask(&mut admin, "ACL SETUSER shop ~secret");
    shop.follow(&admin);
    assert!(
        shard
            .ask(&mut shop, &format!("ONCE {id} 2 GETDEL secret"))
            .contains("hunter")
    );
    shard.ask(&mut admin, "ACL SETUSER shop resetkeys ~cart*");
    shop.follow(&admin);
    let reply = shard.ask(&mut shop, &format!("ONCE STATUS {id} 2 cart"));
    assert!(
        reply.starts_with("*2\r\n$3\r\nran\r\n-NOPERM"),
        "an answer needs the right to its key: {reply}"
    );
    assert_eq!(shard.ask(&mut shop, &count), ":1\r\n");

    for line in [
        "ACL DELUSER shop",
        "ACL SETUSER shop on >word ~* +@all",
        "AUTH shop word",
    ] {
        shard.ask(&mut admin, line);
    }
    let reply = shard.ask(&mut admin, &status);
    assert!(
        reply.starts_with("-NOPERM"),
        "a session is its owner's alone: a namesake: {reply}"
    );
}

pub(crate) fn run(seed: u64) {
    another_user_tries_the_id(seed);
    a_waiter_is_woken(seed);
    the_owner_loses_a_key_and_then_its_name(seed);
}

#[test]
fn answers_go_only_to_the_user_who_may_have_them() {
    (0..32).for_each(run);
}

/// The pop is woken twice for an element that another client takes first. STATUS is asked before or after the third time.
#[test]
fn status_tells_how_a_pop_has_ended_that_was_woken_in_vain() {
    for asks_first in [false, true] {
        let mut shard = Shard::new();
        let [mut asker, _] = users(&mut shard, 1);
        let mut popper = Harness::new(asker.view.clone(), 3);
        let id = shard.open(&mut popper);
        popper.line(&format!("ONCE {id} 1 BLPOP cart 0"));
        let mut wake = |shard: &mut Shard| {
            let wait = popper.take().remove(0);
            popper.complete(&wait, ClientOutcome::Done(Answer::Ok));
            let pop = popper.take().remove(0);
            popper.complete(&pop, shard.outcome(&pop, popper.wall_ms));
        };
        wake(&mut shard);
        wake(&mut shard);
        let status = format!("ONCE STATUS {id} 1 cart");
        let early = asks_first.then(|| shard.ask(&mut asker, &status));
        shard.ask(&mut asker, "RPUSH cart element");
        wake(&mut shard);
        let told = early.unwrap_or_else(|| shard.ask(&mut asker, &status));
        assert_eq!(told.contains("element"), !asks_first, "{told}");
        assert_eq!(shard.ask(&mut asker, "LLEN cart") == ":1\r\n", asks_first);
    }
}
