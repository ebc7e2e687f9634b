//! Random transactions on values that grow and shrink across every change of their encoding. The tests of real nodes
//! use this too.
//!
//! | change | at |
//! | --- | --- |
//! | a packed collection gets a row for each element | more than 128 elements, or 4,096 bytes |
//! | the pages of a tree split and merge | 1,024 and 256 bytes |
//! | a key of a tree gets a row for its tail | members of more than 120 bytes |
//! | a member is no longer part of its row's name | more than 512 bytes |
//! | the rows of members are renewed | 256 removals |
//! | a string is stored in chunks of 16 KiB | more than 64 KiB |

use quorate_random::Rng;

/// For each type the first letter of its keys, a command that reads a whole value, and the other commands.
///
/// A word in capitals stands for one of [`Large::word`]'s, `a|b` for either, and `?` in front for perhaps nothing. Commas part words
/// that come together, and `*` in front repeats them. `&` parts commands that come together, and `+` in front repeats a command.
const TYPES: [(char, &str, &str); 6] = [
    (
        'z',
        "zrange K 0 -1 ?withscores",
        "zadd K *F,M; zadd K *F,M; zadd K ?nx|xx|gt|lt ?ch F M; zadd K F M; zincrby K F M; zrem K *M; zrem K M; zmscore K *M
        zscore|zrank|zrevrank K M; zcard K; zpopmin|zpopmax K C; zmpop 2 K K min|max count C
        zrange|zrevrange K N N ?withscores; zrangebyscore K F inf limit C C; zcount|zremrangebyscore K F F; zremrangebyrank K N N
        zrangestore K K N N; zrandmember K C; zdiffstore K 2 K K; zintercard 2 K K|SET; zinter|zunion|zdiff 2 K K ?withscores
        zinterstore K 1 K weights 0|1; zinterstore K 2 K K|SET weights 0|1 0|1 aggregate min|max|sum
        zunionstore K 2 K K|SET weights 0|1 0|1 aggregate min|max|sum",
    ),
    (
        's',
        "smembers K",
        "sadd K *M; sadd K *M; sadd|srem K M; srem|smismember K *M; smove K K M; sismember K M; scard K; srandmember K N
        sinter|sunion|sdiff K K; sinterstore|sunionstore|sdiffstore K K K; sintercard 2 K K limit C; sort K alpha limit C C
        copy K SPARE & spop SPARE C & scard SPARE & del SPARE",
    ),
    (
        'h',
        "hgetall|hkeys K",
        "hset K *M,V; hset K *M,V; hset|hsetnx K M V; hdel|hmget K *M; hdel|hget|hexists|hstrlen K M; hincrby K M N; hlen K
        hrandfield K N ?withvalues; hpexpireat K AT ?nx|gt FIELDS; hpersist|hpexpiretime|hgetdel K FIELDS
        hgetex K persist|pxat,AT FIELDS; hsetex K keepttl|pxat,AT fields 1 M V",
    ),
    (
        'l',
        "lrange K 0 -1",
        "lpush|rpush K *M; lpush|rpush K *M; lpush|rpush K V; lpop|rpop K ?C; lmove K K left|right left|right; lindex K N; llen K
        lset|lrem K N M; linsert K before|after M V; ltrim K C -1; ltrim|lrange K N N; lpos K M ?count,C
        lmpop 2 K K left|right count C; sort K alpha limit 0 C get HASHES ?store,K",
    ),
    (
        'x',
        "xrange K - +",
        "+xadd K NEXT f V; +xadd K NEXT f M; xadd K maxlen C NEXT f V; xdel K *ID; xdel K ID; xtrim K maxlen,C|minid,ID; xlen K
        xrange K ID + ?count,C; xrevrange K ID - count C; xread count C streams K K ID ID; xgroup create K G 0 mkstream
        xgroup create K G 0 mkstream & xreadgroup group G WHO count C streams K >; xreadgroup group G WHO count C streams K >|0
        xack K G *ID; xack K G ID; xpending K G; xclaim K G WHO 0 *ID ?force ?justid; xautoclaim K G WHO 0 ID count C ?justid
        xgroup setid K G ID; xgroup delconsumer K G WHO; xgroup destroy K G",
    ),
    (
        't',
        "get K",
        "set|append K TEXT; setrange K AT_BYTE V|TEXT; append K V; getrange K WINDOW; strlen K; mget K K
        setbit K AT_BIT 0|1; getbit K AT_BIT; bitcount K ?WINDOW; bitpos K 0|1 AT_BYTE; bitop and|or|xor K K K
        bitfield K incrby u16 AT_BIT N get u8 AT_BIT; mset K V K TEXT",
    ),
];

/// Commands for keys of any type.
const ANY_TYPE: &str = "del K; rename K K; copy K K replace; exists K K; dbsize; pexpireat K AT; persist K";

/// With the one to three digits of a member, these lengths are close to the limits for members.
const PADDINGS: [usize; 10] = [0, 0, 0, 0, 0, 0, 30, 30, 118, 510];
const REPEATS: [u64; 10] = [2, 3, 5, 20, 20, 64, 127, 128, 129, 300];
const STRING_BORDERS: [u64; 5] = [100, 16 << 10, 64 << 10, 64 << 10, 80 << 10];

/// The generator. It starts on an empty database, and has covered its ground after [`Large::COMMANDS`].
pub(crate) struct Large {
    pub(crate) rng: Rng,
    /// What all keys begin with.
    prefix: &'static str,
    padding: String,
    /// How many different members, and how many different scores there are.
    members: u64,
    scores: u64,
    last_id: u64,
}

impl Large {
    pub(crate) const COMMANDS: u64 = 1_000;

    pub(crate) fn new(seed: u64, prefix: &'static str) -> Self {
        let mut rng = Rng::new(seed);
        Self {
            prefix,
            padding: "m".repeat(*rng.pick(&PADDINGS)),
            members: *rng.pick(&[140, 200, 400, 999]),
            scores: *rng.pick(&[3, 1000]),
            last_id: 0,
            rng,
        }
    }

    /// A few commands, most of them on the same key.
    pub(crate) fn transaction(&mut self) -> Vec<Vec<String>> {
        // Sorted sets have the most encodings, so they get more than their share.
        let (letter, read_all, shapes) = if self.rng.one_in(3) {
            TYPES[0]
        } else {
            *self.rng.pick(&TYPES)
        };
        let (favorite, mut commands) = (self.rng.below(3), Vec::new());
        // A coordinator then has some kinds of the value's rows and lacks others, such as a tree's pages but not its members.
        if self.rng.one_in(3) {
            commands.push(self.command(read_all, (letter, favorite)));
        }
        for _ in 0..=self.rng.below(10) {
            let shapes = if self.rng.one_in(12) { ANY_TYPE } else { shapes };
            let shapes = Vec::from_iter(shapes.split([';', '\n']).map(str::trim));
            for shape in self.rng.pick(&shapes).split(" & ") {
                let (shape, times) = match shape.strip_prefix('+') {
                    Some(shape) => (shape, self.rng.range_log(1, 40)),
                    None => (shape, 1),
                };
                commands.extend((0..times).map(|_| self.command(shape, (letter, favorite))));
            }
        }
        commands
    }

    fn command(&mut self, shape: &str, key: (char, u64)) -> Vec<String> {
        let mut words = Vec::new();
        for part in shape.split(' ') {
            if part.starts_with('?') && self.rng.one_in(2) {
                continue;
            }
            let choices = Vec::from_iter(part.trim_start_matches('?').split('|'));
            let choice = *self.rng.pick(&choices);
            let (choice, times) = match choice.strip_prefix('*') {
                Some(choice) => (choice, *self.rng.pick(&REPEATS)),
                None => (choice, 1),
            };
            for kind in (0..times).flat_map(|_| choice.split(',')) {
                self.add_words(kind, key, &mut words);
            }
        }
        words
    }

    fn add_words(&mut self, kind: &str, (letter, favorite): (char, u64), words: &mut Vec<String>) {
        match kind {
            "K" if self.rng.one_in(5) => words.push(format!("{}{letter}{}", self.prefix, self.rng.below(3))),
            "K" => words.push(format!("{}{letter}{favorite}", self.prefix)),
            "FIELDS" => {
                let count = *self.rng.pick(&REPEATS);
                words.extend(["fields".to_owned(), count.to_string()]);
                words.extend((0..count).map(|_| self.word("M")));
            }
            "WINDOW" => {
                let start = self.near_border();
                words.extend([start, start + self.rng.range_log(1, 20_000)].map(|at| at.to_string()));
            }
            kind => words.push(self.word(kind)),
        }
    }

    fn word(&mut self, kind: &str) -> String {
        match kind {
            // Keys other than the transaction's own.
            "SET" => format!("{}s{}", self.prefix, self.rng.below(3)),
            "SPARE" => format!("{}spare", self.prefix),
            "HASHES" => format!("{}h*->", self.prefix) + &self.word("M"),
            // A member, a value, a long string.
            "M" => format!("{}{}", self.padding, self.rng.below(self.members)),
            "V" if self.rng.one_in(60) => "v".repeat(4090 + self.rng.below(10) as usize),
            "V" => self.rng.below(100).to_string(),
            "TEXT" => self.rng.below(10).to_string().repeat(self.near_border() as usize),
            // A count, an index, a score, offsets in a string.
            "C" => self.rng.range_log(1, 200).to_string(),
            "N" if self.rng.one_in(2) => format!("-{}", self.word("C")),
            "N" => (self.rng.range_log(1, 200) - 1).to_string(),
            "F" => self.rng.below(self.scores).to_string(),
            "AT_BYTE" => self.near_border().to_string(),
            "AT_BIT" => (8 * self.near_border() + self.rng.below(8)).to_string(),
            // A deadline that no test lives to see.
            "AT" => (4_102_444_800_000 + self.rng.below(self.scores)).to_string(),
            // Of streams: a new id, a recent one, a group, a consumer.
            "NEXT" => {
                self.last_id += 1;
                format!("{}-1", self.last_id)
            }
            "ID" => format!("{}-1", self.last_id.saturating_sub(self.rng.below(150))),
            "G" => format!("g{}", self.rng.below(2)),
            "WHO" => format!("c{}", self.rng.below(3)),
            word => word.to_owned(),
        }
    }

    fn near_border(&mut self) -> u64 {
        *self.rng.pick(&STRING_BORDERS) + self.rng.below(5) - 2
    }
}
