//! Fixed lists of commands, sent to a real Redis and to a session. The replies are compared byte for byte.
//!
//! The tests that need Redis 8 (`QUORATE_REDIS_8`) are ignored by default; `.ci/run outside` runs them.

use quorate_testing::resp::encode;

use crate::client_support::redis::{Pair, Redis};
use crate::client_support::{FakeStore, Harness, view};

/// Every command on keys, with valid and invalid arguments. Times are either far away or in the past, so that the few
/// milliseconds between the two sides do not matter.
const KEYS: &str = r#"
    GET a
    SET a 1
    GET a
    get A
    GET
    GET a b
    SET a
    SET a b EX
    SET a b EX 0
    SET a b EX x
    SET a b EX -1
    SET a b EX 1.5
    SET a b PX 9223372036854775807
    SET a b EX 9223372036854775807
    SET a b EX 9223372036854775
    SET a b PX 0
    SET a b EXAT 0
    SET a b EXAT -1
    SET a b PXAT 0
    SET a b NX XX
    SET a b XX NX
    SET a b EX 1 PX 1
    SET a b PX 1 EXAT 1
    SET a b KEEPTTL EX 1
    SET a b EX 1 KEEPTTL
    SET a b PERSIST
    SET a b FOO
    SET a b NX GET
    SET a b GET
    SET a c XX GET
    SET new c XX GET
    SET new c XX
    SET new c NX GET
    SET new d NX
    SET new d NX GET
    SET a b GET GET
    SET a b KEEPTTL KEEPTTL
    SET a b EX 100 EX 200
    TTL a
    SET a c KEEPTTL
    TTL a
    SET a c
    TTL a
    set a b ex 1000 nx get xx
    SET a b EXAT 4102444800
    TTL nokey
    PTTL nokey
    EXPIRETIME a
    PEXPIRETIME a
    EXPIRETIME nokey
    PEXPIRETIME nokey
    SET a b PXAT 4102444800499
    EXPIRETIME a
    SET a b PXAT 4102444800500
    EXPIRETIME a
    PEXPIRETIME a
    SET a b EXAT 1
    GET a
    EXISTS a
    TTL a
    SET a b EXAT 9223372036854775
    PEXPIRETIME a
    SET a b PXAT 9223372036854775807
    PEXPIRETIME a
    SETNX a x
    SETNX nx x
    SETNX nx y
    SETNX nx
    GET nx
    SETEX a 0 b
    SETEX a -1 b
    SETEX a x b
    SETEX a 100 b
    TTL a
    SETEX a 9223372036854775807 b
    PSETEX a -1 b
    PSETEX a 100000 b
    TTL a
    GETSET a new
    TTL a
    GETSET fresh x
    GETSET a
    GETDEL fresh
    GETDEL fresh
    GETEX a
    GETEX nokey
    GETEX a EX 100
    TTL a
    GETEX a PERSIST
    TTL a
    GETEX a EXAT 4102444800
    PEXPIRETIME a
    GETEX a PXAT 4102444800001
    PEXPIRETIME a
    GETEX a PX 100000
    TTL a
    GETEX a EX 0
    GETEX a EX x
    GETEX a FOO
    GETEX a EX 1 PERSIST
    GETEX a PERSIST EX 1
    GETEX a PERSIST PERSIST
    GETEX a KEEPTTL
    GETEX a NX
    GETEX a EX
    GETEX nokey PERSIST
    GETEX nokey EX 10
    GETEX a PXAT 1
    GETEX a
    APPEND a one
    APPEND a two
    APPEND a ""
    APPEND a
    STRLEN a
    STRLEN nokey
    GETRANGE a 0 -1
    GETRANGE a 1 2
    GETRANGE a -3 -1
    GETRANGE a -1 -3
    GETRANGE a 5 100
    GETRANGE a 100 200
    GETRANGE a -100 1
    GETRANGE a -100 -100
    GETRANGE a 3 1
    GETRANGE nokey 0 -1
    GETRANGE a x 1
    GETRANGE a 1 x
    GETRANGE a 9223372036854775807 9223372036854775807
    GETRANGE a -9223372036854775808 9223372036854775807
    SUBSTR a 0 1
    SUBSTR a 0
    SETRANGE a 2 XYZ
    GET a
    SETRANGE a 10 end
    GET a
    SETRANGE pad 3 x
    GET pad
    SETRANGE a -1 x
    SETRANGE a x x
    SETRANGE a 536870912 x
    SETRANGE a 9223372036854775807 x
    SETRANGE a 9223372036854775808 x
    SETRANGE a 3 ""
    SETRANGE nokey 3 ""
    EXISTS nokey
    INCR a
    INCR n
    INCRBY n 41
    DECR n
    DECRBY n 1
    DECRBY n -5
    INCRBY n x
    INCRBY n 1.5
    INCRBY n ""
    INCRBY n 9223372036854775807
    INCRBY n 9223372036854775808
    DECRBY n -9223372036854775808
    DECRBY n 9223372036854775807
    DECRBY n 100
    SET n 9223372036854775807
    INCR n
    SET n -9223372036854775808
    DECR n
    SET n " 1"
    INCR n
    SET n 01
    INCR n
    SET n ""
    INCR n
    SET n 1.5
    INCR n
    INCRBYFLOAT n 1
    INCRBYFLOAT n 0.1
    INCRBYFLOAT n -5
    SET n 10.5
    INCRBYFLOAT n 1e3
    INCRBYFLOAT n +1.5e3
    INCRBYFLOAT n .5
    INCRBYFLOAT n 1.
    INCRBYFLOAT n x
    INCRBYFLOAT n ""
    INCRBYFLOAT n " 1"
    INCRBYFLOAT n "1 "
    INCRBYFLOAT n nan
    INCRBYFLOAT n inf
    INCRBYFLOAT n -inf
    INCRBYFLOAT n
    SET f 3.0e3
    INCRBYFLOAT f 200
    SET f text
    INCRBYFLOAT f 1
    INCRBYFLOAT nof 10.5
    GET nof
    SET f 100 EX 100
    INCRBYFLOAT f 1
    TTL f
    INCR f
    TTL f
    APPEND f 0
    TTL f
    SETRANGE f 0 9
    TTL f
    MSET x 1 y 2 z 3
    MGET x y z nokey x
    MGET nokey
    MGET
    MSET x
    MSET x 1 y
    MSET x 1 x 2
    GET x
    MSETNX {t}1 a {t}2 b
    MSETNX {t}2 c {t}3 d
    EXISTS {t}1 {t}2 {t}3
    MSETNX {t}3
    MSETNX {t}3 a {t}4
    MSETNX {u}1 a {u}1 b
    GET {u}1
    EXISTS x
    EXISTS x y x nokey
    EXISTS
    TOUCH x y nokey
    TOUCH nokey
    TYPE x
    TYPE nokey
    TYPE
    DEL x
    DEL x y z
    DEL
    UNLINK nokey
    MSET x 1 y 2
    UNLINK x y x
    SET e v
    EXPIRE e 100
    TTL e
    EXPIRE e 200 NX
    EXPIRE e 200 XX
    TTL e
    EXPIRE e 100 GT
    EXPIRE e 300 GT
    EXPIRE e 400 LT
    EXPIRE e 50 lt
    EXPIRE e 60 XX GT
    TTL e
    PERSIST e
    PERSIST e
    PERSIST nokey
    TTL e
    EXPIRE e 100 XX
    EXPIRE e 100 GT
    EXPIRE e 100 LT
    TTL e
    PERSIST e
    EXPIRE e 100 NX
    EXPIRE nokey 100
    EXPIRE e x
    EXPIRE e x FOO
    EXPIRE e 100 FOO
    EXPIRE e 100 NX XX
    EXPIRE e 100 NX GT
    EXPIRE e 100 LT NX
    EXPIRE e 100 GT LT
    EXPIRE e 100 NX NX
    EXPIRE e 9223372036854775807
    EXPIRE e 9223372036854775
    EXPIRE e -9223372036854775808
    PEXPIRE e 9223372036854775807
    PEXPIRE e 100000
    TTL e
    PEXPIREAT e 9223372036854775807
    PEXPIRETIME e
    EXPIREAT e 4102444800
    PEXPIRETIME e
    EXPIREAT e 9223372036854775807
    PEXPIREAT e 4102444800123 XX
    PEXPIRETIME e
    EXPIRE e -1
    GET e
    SET e v
    EXPIREAT e 0
    EXISTS e
    SET e v
    PEXPIREAT e -5
    EXISTS e
    EXPIRE e
    EXPIRE
    FLUSHALL
    DBSIZE
    KEYS *
    SCAN 0
    SET only key
    DBSIZE
    DBSIZE x
    KEYS *
    KEYS o?l*
    KEYS x*
    KEYS
    SCAN 0 COUNT 1000
    SCAN 0 MATCH on[a-z]y COUNT 1000
    SCAN 0 MATCH x* COUNT 1000
    SCAN 0 TYPE string COUNT 1000
    SCAN 0 TYPE list COUNT 1000
    SCAN x
    SCAN 1x
    SCAN " 0"
    SCAN ""
    SCAN 18446744073709551616
    SCAN 0 COUNT 0
    SCAN 0 COUNT -1
    SCAN 0 COUNT x
    SCAN 0 COUNT
    SCAN 0 MATCH
    SCAN 0 FOO
    SCAN 0 FOO x
    SCAN
    FLUSHDB SYNC
    FLUSHDB ASYNC
    FLUSHALL sync
    FLUSHALL FOO
    FLUSHALL ASYNC SYNC
    DBSIZE
"#;

/// Databases: equal keys in each, commands on all keys of one, transactions, and what empties one or all.
const DATABASES: &str = r#"
    SET {a}1 zero
    SET other zero
    RPUSH list a
    GETEX list EX x
    INCRBYFLOAT list x
    LMPOP 1 list LEFT COUNT 0 x
    SELECT 1
    GET {a}1
    DBSIZE
    SCAN 0
    KEYS *
    SET {a}1 one PX 100000
    SET b one GET
    MSET c 1 d 2 e 3
    MGET a b c d nosuch
    MSETNX c 1 z 2
    MSETNX y 1 z 2
    EXISTS b c d nosuch
    DEL c d nosuch
    APPEND b more
    INCRBY e 5
    GETRANGE b 0 1
    SETRANGE b 1 xx
    STRLEN b
    TYPE b
    TYPE nosuch
    PERSIST {a}1
    EXPIRE {a}1 100 NX
    HSET h f v g w
    HGET h f
    LPUSH l 1 2 3
    LRANGE l 0 -1
    DBSIZE
    SCAN 0 COUNT 100 TYPE nosuch
    SCAN 0 COUNT 100 TYPE hash
    SCAN 0 COUNT 100 TYPE LIST MATCH l*
    SCAN 0 COUNT 100 MATCH b
    KEYS {a}*
    SET t 6
    MOVE t 2
    MOVE t 2
    MOVE t 1
    MOVE t 99
    COPY b b DB 2
    COPY b b
    SWAPDB 1 2
    SWAPDB 1 99
    SWAPDB x 1
    DBSIZE
    KEYS t*
    SELECT 2
    DBSIZE
    OBJECT ENCODING h
    RENAME l m
    FLUSHDB
    DBSIZE
    SELECT 16
    SELECT 15
    RANDOMKEY
    SET a 15
    RANDOMKEY
    SELECT 0
    GET {a}1
    GET a
    DBSIZE
    FLUSHALL
    DBSIZE
    SELECT 15
    DBSIZE
    SELECT 1
    GET b
    DBSIZE
"#;

/// Each line is sent at once.
const TRANSACTIONS: &str = r#"
    EXEC; DISCARD; MULTI; MULTI; WATCH k; EXEC
    MULTI; SET k 1; NOSUCH; GET k; EXEC; GET k
    MULTI; SET k 1; GET; EXEC; GET k
    MULTI; SET k 1; DISCARD; GET k
    MULTI; SET k 1; CLIENT REPLY OFF; EXEC; CLIENT REPLY ON
    MULTI; SET k 1; CLIENT REPLY OFF; GET k; EXEC; PING; CLIENT REPLY ON
    MULTI; CLIENT REPLY SKIP; GET k; EXEC; ECHO a; ECHO b
    CLIENT REPLY OFF; MULTI; GET k; CLIENT REPLY ON; GET k; EXEC
    MULTI; CLIENT SETNAME a; RPUSH k 1 2; CLIENT GETNAME; INCR k; LRANGE k 0 -1; CLIENT SETNAME ""; EXEC
    MULTI; CLIENT SETNAME "a b"; SET k 1; EXEC
    WATCH k; SET k 1; MULTI; CLIENT SETNAME a; EXEC; CLIENT GETNAME
    WATCH k; MULTI; CLIENT GETNAME; EXEC
    MULTI; CLIENT SETNAME a; NOSUCH; EXEC; CLIENT GETNAME
    MULTI; CLIENT SETNAME a; DISCARD; CLIENT GETNAME
    SELECT 1; MULTI; SET k 1; CONFIG GET maxmemory-policy; PUBSUB NUMSUB c; EXEC; GET k
    MULTI; SUBSCRIBE a b; CLIENT GETNAME; UNSUBSCRIBE a b; MONITOR; SSUBSCRIBE a; EXEC
    MULTI; SET k 1; EXPIRE k 1 "a\r\nb"; LPOP k; INCR k; EXEC
    WATCH k; SET k 1; MULTI; UNWATCH; EXEC; MULTI; UNWATCH; EXEC
    WATCH k; SET k 1; WATCH k; MULTI; EXEC
    WATCH k; SET k 1; MULTI; EXEC x; MULTI; EXEC
    WATCH k; SET k 1; MULTI; DISCARD; MULTI; EXEC
    SET k 1; WATCH k; FLUSHDB; MULTI; EXEC
    SELECT 1; WATCH k; SET k 1; UNWATCH; MULTI; GET k; EXEC
    SELECT 1; SADD k 1; WATCH k; SWAPDB 1 2; MULTI; EXEC
    SET k 100; WATCH k; DECRBY k 30; GET k; INCRBY k 30; MULTI; EXEC
    SET k 1; WATCH k; SET k 1; MULTI; EXEC
    WATCH k; SET k 1; DEL k; MULTI; EXEC
    WATCH k; SET k 1 NX PXAT 1; MULTI; EXEC
    SET k 1 EXAT 9000000000; WATCH k; EXPIREAT k 9000000000; MULTI; EXEC
    SET k 1; WATCH k; SETNX k 2; LPOP k; PERSIST k; SET {k}2 1; BITFIELD k SET u8 0 49; MULTI; EXEC
    SET k 1; WATCH k; BITFIELD k INCRBY u8 0 1 INCRBY u8 0 -1; MULTI; EXEC
    RPUSH k a; SET {k}2 1; WATCH k; RPOPLPUSH k {k}2; MULTI; EXEC
    XADD k 1 a b; WATCH k; XDEL k 2; XTRIM k MAXLEN 5; MULTI; EXEC
    SET other 1; WATCH k; FLUSHALL; MULTI; EXEC
    SELECT 1; SET k 1; WATCH k; SWAPDB 1 2; SWAPDB 1 2; MULTI; EXEC
    SELECT 1; SET k 1; WATCH k; MOVE k 2; SELECT 2; MOVE k 1; SELECT 1; MULTI; EXEC
    SELECT 1; SET k 1; WATCH k; SELECT 2; SET k 1; FLUSHDB; SWAPDB 2 3; SELECT 1; MULTI; EXEC
    SELECT 2; SET k 1; SELECT 1; WATCH k; SWAPDB 1 2; SWAPDB 1 2; MULTI; EXEC
    SELECT 1; SET other 1; WATCH k; SWAPDB 1 2; FLUSHALL; MULTI; EXEC
"#;

/// Commands about the connection and the server whose replies do not depend on the server.
const CONNECTION: &str = r#"
    PING
    ping hello
    PING a b
    ECHO "a b\x00\n"
    ECHO
    ECHO a b
    SELECT 0
    SELECT x
    SELECT -1
    SELECT 1000
    SELECT 99999999999
    SELECT
    HELLO 4
    HELLO 1
    HELLO x
    HELLO 2 FOO
    HELLO 2 AUTH a b
    HELLO 2 AUTH a
    HELLO 2 SETNAME
    HELLO 2 SETNAME "a b"
    HELLO 2 AUTH default anything SETNAME me
    CLIENT GETNAME
    HELLO
    CLIENT ID
    CLIENT ID x
    CLIENT SETNAME "a b"
    CLIENT SETNAME "a\nb"
    CLIENT SETNAME other
    CLIENT GETNAME
    CLIENT SETNAME ""
    CLIENT GETNAME
    CLIENT
    CLIENT FOO
    CLIENT "a\nb"
    CLIENT REPLY ON
    CLIENT REPLY FOO
    CLIENT KILL nobody
    CLIENT KILL ID 0
    CLIENT KILL ID x
    CLIENT KILL ID 999999
    CLIENT KILL TYPE foo
    CLIENT KILL TYPE master
    CLIENT KILL USER nobody
    CLIENT KILL SKIPME maybe
    CLIENT KILL ID 1 ADDR
    SLOWLOG GET -2
    SLOWLOG GET x
    SLOWLOG GET 0
    SLOWLOG GET 1 2
    SLOWLOG RESET
    LATENCY LATEST
    LATENCY HISTORY foo
    LATENCY GRAPH foo
    LATENCY HISTOGRAM foo
    LATENCY RESET
    CONFIG SET slowlog-max-len x
    CONFIG SET slowlog-log-slower-than -2
    CLIENT REPLY
    CLIENT NO-EVICT ON
    CLIENT NO-EVICT x
    CLIENT LIST FOO
    CLIENT LIST ID
    CLIENT LIST ID x
    CLIENT LIST ID 999999
    CLIENT LIST TYPE foo
    CLIENT LIST TYPE pubsub
    AUTH x
    AUTH a b
    AUTH default x
    AUTH a b c
    CONFIG
    CONFIG FOO
    CONFIG GET
    CONFIG GET nosuchsetting
    CONFIG GET maxmemory-policy
    CONFIG SET foo
    CONFIG SET foo bar
    CONFIG SET maxmemory-policy noeviction
    CONFIG SET maxmemory 0 timeout 0
    CONFIG SET timeout 0 timeout 0
    CONFIG GET hash-max-listpack-entries
    CLIENT PAUSE x
    CLIENT PAUSE -1
    CLIENT PAUSE 9223372036854775807 WRITE
    CLIENT PAUSE 1 foo
    CLIENT PAUSE 1 ALL x
    CLIENT PAUSE 0
    CLIENT UNPAUSE
    MEMORY PURGE
    MODULE FOO
    CONFIG REWRITE
    WAIT x 0
    WAIT 0 x
    WAIT 0 -1
    WAIT 0 1.5
    WAIT 0
    DEBUG
    INFO nosuchsection
    INFO cluster
    CLUSTER
    CLUSTER FOO
    COMMAND FOO
    COMMAND COUNT x
    COMMAND INFO nosuchcommand
    COMMAND INFO client|id config|get nosuch|thing
    COMMAND GETKEYS get a
    COMMAND GETKEYS get
    COMMAND GETKEYS get a b
    COMMAND GETKEYS ping a
    COMMAND GETKEYS foo a
    COMMAND GETKEYS mset a b c d
    COMMAND GETKEYS mset a b c
    COMMAND GETKEYS del a b c
    COMMAND GETKEYS ping
    COMMAND GETKEYS eval x 0
    COMMAND GETKEYS eval x 2 a
    COMMAND GETKEYS spublish a b
    COMMAND GETKEYS memory usage a
    COMMAND GETKEYSANDFLAGS lmove a b left left
    COMMAND GETKEYSANDFLAGS set a b
    COMMAND GETKEYSANDFLAGS set a b get
    COMMAND GETKEYSANDFLAGS mset a b c d
    COMMAND GETKEYSANDFLAGS eval x 1 a
    COMMAND GETKEYSANDFLAGS sort a store b
    COMMAND GETKEYSANDFLAGS bitfield a get u8 0
    COMMAND GETKEYSANDFLAGS foo a
    COMMAND LIST FOO
    COMMAND LIST FILTERBY MODULE x
    COMMAND LIST FILTERBY ACLCAT nosuch
    COMMAND LIST FILTERBY FOO x
    COMMAND LIST FILTERBY PATTERN getrang?
    COMMAND DOCS nosuchcommand
    FOO
    foo a "b c" d%s
    foo "a\r\nb\x00c" d
    "" x
"#;

#[test]
#[ignore = "needs redis-server"]
fn replies_are_those_of_redis() {
    let redis = Redis::start();
    let mut compared = 0;
    for protocol in ["HELLO 2", "HELLO 3"] {
        let mut pair = Pair::new(&redis);
        pair.lines(protocol);
        pair.lines(KEYS);
        pair.lines(protocol);
        let transactions =
            b"SELECT 1\r\nMULTI\r\nSET t 1\r\nINCR t\r\nLPUSH t x\r\nPING\r\nECHO a\r\nMOVE t 2\r\n\
            FLUSHDB\r\nEXEC\r\nWATCH t\r\nSET t 5\r\nMULTI\r\nSET t 6\r\nEXEC\r\nFLUSHALL\r\nSELECT 0\r\n";
        pair.compare("transactions in a database", transactions);
        for line in TRANSACTIONS.lines() {
            pair.compare(
                line,
                format!("{}\r\nFLUSHALL\r\nSELECT 0\r\n", line.replace(';', "\r\n")).as_bytes(),
            );
        }
        pair.lines(DATABASES);
        pair.lines(CONNECTION);
        // The script contains HELLO 2.
        pair.lines(protocol);
        let long = "x".repeat(300);
        pair.lines(&format!(
            "{long}\n{long} a\nfoo {long} b\nfoo a {long} b\nclient {long}\nHELLO 2 {long}"
        ));
        pair.compare("zeros", &encode(&[b"foo\0bar", b"a\0b", b""]));
        pair.compare("no trailer check", b"*1\r\n$4\r\nPINGxx*1\r\n$4\r\nPING\r\n");
        pair.compare("empty ones", b"\r\n  \r\n*0\r\n*-1\r\n*-5\r\nPING\r\n");
        pair.compare("binary", &encode(&[b"SET", b"k\r\n\0\xff", &[0xff, 0, 13, 10]]));
        pair.compare("binary", &encode(&[b"GET", b"k\r\n\0\xff"]));
        pair.lines("RESET\nCLIENT GETNAME\nGET nokey");
        compared += pair.finish();
    }
    println!("{compared} replies compared");
}

/// The names before `separator`, in order.
fn names(text: &str, separator: char) -> Vec<&str> {
    let names = text
        .split_whitespace()
        .filter_map(|field| field.split_once(separator));
    names.map(|(name, _)| name).collect()
}

#[test]
#[ignore = "needs redis-server"]
fn fields_are_those_of_redis() {
    let redis = Redis::start();
    let (mut node, mut store) = (Harness::new(view(&[0]), 1), FakeStore::new(view(&[0]).routes));
    let mut peer = redis.connect();
    let mut both = |line: &str| {
        let theirs = peer.ask(format!("{line}\r\n").as_bytes());
        (
            node.ask(&mut store, line),
            String::from_utf8_lossy(&theirs).into_owned(),
        )
    };
    for line in ["CLIENT INFO", "CLIENT LIST"] {
        let (ours, theirs) = both(line);
        let (ours, theirs) = (names(&ours, '='), names(&theirs, '='));
        // Redis 8 has further fields between and after those of 7.4.
        let common = Vec::from_iter(theirs.into_iter().filter(|name| ours.contains(name)));
        assert_eq!((ours.len(), ours), (31, common), "{line}");
    }
    both("SET a 1");
    both("SET b 1");
    let (ours, theirs) = both("INFO keyspace");
    // No shard counts its hashes that have fields with a TTL.
    assert_eq!(
        ours.split_once('#').unwrap().1,
        theirs.split_once('#').unwrap().1.replace(",subexpiry=0", "")
    );
    let (ours, theirs) = both("INFO everything");
    let (ours, theirs) = (names(&ours, ':'), names(&theirs, ':'));
    let own = ours.iter().position(|name| *name == "cluster_id").unwrap();
    let is_own = |name: &str| {
        [
            "quorate_version",
            "quorate_cluster_version",
            "commands_across_shards",
            "held_slots",
            "cmdstat_",
            "errorstat_",
            "latency_percentiles_usec_",
        ]
        .iter()
        .any(|own| name.starts_with(own))
    };
    for name in &ours[..own] {
        assert!(theirs.contains(name) || is_own(name), "{name}");
    }
    // redis-cli --stat, redis-py and the exporter for Prometheus read these.
    for name in "redis_version redis_mode os process_id run_id tcp_port uptime_in_seconds connected_clients maxclients \
                 blocked_clients used_memory used_memory_rss used_memory_peak total_system_memory maxmemory \
                 used_memory_peak_perc maxmemory_policy loading rdb_bgsave_in_progress aof_enabled aof_rewrite_in_progress \
                 total_connections_received total_commands_processed instantaneous_ops_per_sec total_net_input_bytes \
                 total_net_output_bytes rejected_connections evicted_keys role connected_slaves master_repl_offset \
                 used_cpu_sys used_cpu_user used_cpu_sys_main_thread cmdstat_set cluster_enabled db0"
        .split_whitespace()
    {
        assert!(theirs.contains(&name) && ours.contains(&name), "{name}");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn protocol_errors_are_those_of_redis() {
    let redis = Redis::start();
    let requests: Vec<Vec<u8>> = vec![
        b"*abc\r\n".to_vec(),
        b"*2147483648\r\n".to_vec(),
        b"*+1\r\n".to_vec(),
        b"*01\r\n".to_vec(),
        b"*-0\r\n".to_vec(),
        b"*\r\n".to_vec(),
        b"*1\r\nfoo\r\n".to_vec(),
        b"*1\r\n\r\n".to_vec(),
        b"*1\r\n\x01\x02\r\n".to_vec(),
        b"*1\r\n\xffa\r\n".to_vec(),
        b"*1\r\n$abc\r\n".to_vec(),
        b"*1\r\n$-1\r\n".to_vec(),
        b"*1\r\n$04\r\n".to_vec(),
        b"*1\r\n$536870913\r\n".to_vec(),
        b"PING 'a\r\n".to_vec(),
        b"\"a\"b\r\n".to_vec(),
        b"PING\r\n*1\r\n$x\r\n".to_vec(),
    ];
    for request in requests {
        let mut pair = Pair::new(&redis);
        pair.compare(
            &String::from_utf8_lossy(&request[..request.len().min(40)]),
            &request,
        );
        assert!(pair.ours.session.closing());
        pair.finish();
    }
}
