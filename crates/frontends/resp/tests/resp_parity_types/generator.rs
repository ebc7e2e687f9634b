//! Random commands of all families, over few keys.

use quorate_random::Rng;

/// A word in capitals stands for one of [`word`]'s, `a|b` for either, and `?` in front for perhaps nothing. Commas part words that
/// come together, and `*` in front repeats them, often enough for large collections.
const SHAPES: &str = "
    set K V ?nx|xx ?get ?keepttl|exat,AT; setnx|getset|append K V; get|getdel|strlen|incr|decr K; incrby|decrby K N
    getex K ?persist|exat,AT; getrange|substr K N N; setrange K C V; mget K K; mset|msetnx K V K V
    incrbyfloat FLOAT 1|-2|0.25; setex|psetex {k}timed 900000000|0 V; lcs K K ?len|idx ?minmatchlen,C ?withmatchlen
    msetex 2 K V K V ?nx|xx ?keepttl|exat,AT; increx K ?byint,N ?lbound,N ?ubound,N ?exat,AT|persist; digest K
    delex K ?ifeq,V|ifne,V
    setbit K C 0|1; getbit K C; bitcount K ?N,N|N,N,bit|N,N,byte; bitpos K 0|1 ?N|N,N|N,N,bit; bitop and|or|xor|not|diff|diff1|andor|one K K ?K
    bitfield K ?overflow,sat|overflow,fail get,u8,C|set,i5,C,N|incrby,u4,C,N; bitfield_ro K get i7 C
    pfadd SKETCH ?*M; pfcount SKETCH ?SKETCH; pfmerge SKETCH SKETCH
    del|unlink|exists|touch K ?K; type|persist|ttl|pttl|expiretime|pexpiretime K; rename|renamenx K K; copy K K ?replace
    expireat|pexpireat K AT|1 ?nx|xx|gt|lt; expire|pexpire K 0|-5 ?nx|xx|gt|lt; object nonsense K; restore|restore-asking K 0 V ?replace
    dump {k}none; sort K ?alpha ?desc ?get,# ?store,L; sort_ro K ?alpha ?limit,N,N; ping; echo V; unwatch
    keys *; dbsize; randomkey; scan 0 count 2 ?type,list|type,zset|match,*1; move K 1|2; swapdb 1 2
    hset|hmset H *M,V; hset|hsetnx H M V; hdel|hmget H *M; hget|hexists|hstrlen H M; hgetall|hkeys|hvals|hlen H
    hincrby H M N; hincrbyfloat H float 1|-2|0.25; hrandfield H ?N|N,withvalues; hscan H 0 count 40 ?match,1*
    hgetdel|hpersist|httl|hpttl|hexpiretime|hpexpiretime H fields 2 M M; hexpire|hpexpire H 0 ?nx|xx|gt|lt fields 1 M
    hexpireat|hpexpireat H 1 fields 1 M; hgetex H ?persist|exat,1 fields 1 M; hsetex H ?fnx|fxx ?keepttl fields 1 M V
    lpush|rpush L *V; lpush|rpush|lpushx|rpushx L V ?V; lpop|rpop L ?C; lmpop 2 L L left|right ?count,C; rpoplpush L L
    lmove L L left|right left|right; lset|lrem L N V; linsert L before|after V V; ltrim|lrange L N N; llen L; lindex L N
    lpos L V ?rank,N ?count,C ?maxlen,C; lrange L 0 -1
    sadd S *M; sadd|srem|smismember S *M; smove S S M; spop S ?C; srandmember S ?N; sismember S M; scard|smembers S
    sinter|sunion|sdiff S ?S ?S; sinterstore|sunionstore|sdiffstore S S ?S; sintercard 2 S S ?limit,C
    sscan S 0 count 40 ?match,1*
    zadd Z *F,M; zadd Z *F,M; zadd Z ?nx|xx ?gt|lt ?ch ?incr F M; zincrby Z F M; zrem|zmscore Z *M; zpopmin|zpopmax Z ?C
    zmpop 2 Z Z min|max ?count,C; zscore Z M; zrank|zrevrank Z M ?withscore; zcard Z; zcount|zremrangebyscore Z B B; zremrangebyrank Z N N
    zrange|zrevrange Z N N ?rev ?withscores; zrange Z B B byscore ?rev ?limit,N,N ?withscores
    zrangebyscore|zrevrangebyscore Z B B ?withscores ?limit,N,N; zrangestore Z Z N,N|B,B,byscore ?rev ?limit,C,N
    zrandmember Z ?N|N,withscores; zscan Z 0 count 40 ?match,1*; zintercard 2 Z Z|S ?limit,C
    zunion|zinter|zdiff 2 Z Z|S ?weights,2,0.5 ?aggregate,min|aggregate,max|aggregate,sum|aggregate,count ?withscores
    zunionstore|zinterstore|zdiffstore Z 2 Z|S Z ?weights,1,2 ?aggregate,min|aggregate,max
    zadd LEX *0,M; zrangebylex|zrevrangebylex LEX E E ?limit,N,N; zlexcount|zremrangebylex LEX E E
    zrange LEX E E bylex ?rev ?limit,C,N
    geoadd GEO ?nx|xx ?ch *X,X,M; geopos|geohash GEO M M; geodist GEO M M km; georadius|georadius_ro GEO X X 900 km ?withcoord ?asc
    georadiusbymember|georadiusbymember_ro GEO M 500 mi ?withhash ?count,C
    geosearch GEO frommember,M|fromlonlat,X,X byradius,700,km|bybox,900,400,km ?desc ?withdist
    geosearchstore Z GEO fromlonlat X X byradius 2000 km
";

/// A list that no command changes.
const OTHER_TYPE: &str = "{k}other";

pub(crate) struct Generator {
    pub(crate) rng: Rng,
    /// Whether all keys have one slot.
    pub(crate) has_tags: bool,
    shapes: Vec<&'static str>,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let shapes = SHAPES
            .split([';', '\n'])
            .map(str::trim)
            .filter(|shape| !shape.is_empty());
        Self {
            rng: Rng::new(seed),
            has_tags: true,
            shapes: shapes.collect(),
        }
    }

    /// The commands that it makes.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.shapes
            .iter()
            .flat_map(|shape| shape.split(' ').next().unwrap().split('|'))
    }

    pub(crate) fn key(&mut self) -> String {
        let key = word(&mut self.rng, "K");
        self.placed(&key)
    }

    pub(crate) fn other_type(&self) -> String {
        self.placed(OTHER_TYPE)
    }

    /// Empty braces are no tag, and still tell keys from other words.
    fn placed(&self, word: &str) -> String {
        word.replace("{k}", if self.has_tags { "{k}" } else { "{}" })
    }

    pub(crate) fn command(&mut self) -> Vec<String> {
        let (rng, mut words) = (&mut self.rng, Vec::new());
        for part in rng.pick(&self.shapes).split(' ') {
            if part.starts_with('?') && rng.one_in(2) {
                continue;
            }
            let choices: Vec<&str> = part.trim_start_matches('?').split('|').collect();
            let choice = *rng.pick(&choices);
            let (choice, times) = match choice.strip_prefix('*') {
                None | Some("") => (choice, 1),
                Some(choice) => (choice, rng.range_log(1, 500)),
            };
            for _ in 0..times {
                words.extend(choice.split(',').map(|kind| word(rng, kind)));
            }
        }
        // Sometimes there is an argument too many, too few or of the wrong kind.
        let at = rng.below(words.len() as u64) as usize;
        match rng.below(40) {
            0 => words.push("{k}x".to_owned()),
            1 => words.truncate(at.max(1)),
            2 | 3 if at > 1 && !words[at].starts_with('{') => words[at] = "x".to_owned(),
            _ => {}
        }
        // Redis needs the end of the range. The form without it is Valkey's, and another test compares it with Valkey.
        if words[0] == "bitcount" && words.len() == 3 && words[2].parse::<i64>().is_ok() {
            words.push("-1".to_owned());
        }
        words.iter().map(|word| self.placed(word)).collect()
    }
}

fn word(rng: &mut Rng, kind: &str) -> String {
    let one_of = |rng: &mut Rng, words: &[&str]| (*rng.pick(words)).to_owned();
    match kind {
        // Mostly a type keeps to its keys, so that collections grow.
        "H" | "L" | "S" | "Z" if !rng.one_in(12) => format!("{{k}}{kind}{}", rng.below(2)),
        "H" | "L" | "S" | "Z" | "K" => {
            let kind = if rng.one_in(4) {
                *rng.pick(&["H", "L", "S", "Z"])
            } else {
                "K"
            };
            format!("{{k}}{kind}{}", rng.below(2))
        }
        // On arbitrary values of their own type, these commands have documented differences or no defined result.
        "FLOAT" | "SKETCH" | "LEX" | "GEO" if rng.one_in(12) => OTHER_TYPE.to_owned(),
        "FLOAT" | "SKETCH" | "LEX" | "GEO" => format!("{{k}}{kind}{}", rng.below(2)),
        // A member, perhaps too long for a key of the engine, and a value.
        "M" if rng.one_in(200) => rng.below(9).to_string() + &"m".repeat(600),
        "M" => rng.range_log(1, 900).to_string(),
        "V" => one_of(rng, &["", "0", "1", "7", "-3", "25", "text", "a\r\nb"]),
        // A count, an integer, a score, a bound of scores, an edge of members, a coordinate.
        "C" => (rng.range_log(1, 200) - 1).to_string(),
        "N" if rng.one_in(2) => format!("-{}", rng.range_log(1, 200)),
        "N" => word(rng, "C"),
        "F" if rng.one_in(8) => one_of(rng, &["inf", "-inf", "0.1", "-2.5", "1e20"]),
        "F" => word(rng, "N"),
        "B" => one_of(rng, &["", "("]) + &word(rng, "F"),
        "E" if rng.one_in(8) => one_of(rng, &["-", "+"]),
        "E" => one_of(rng, &["[", "("]) + &word(rng, "M"),
        "X" => format!("{}.{}", rng.below(40), rng.below(1_000_000)),
        // Far away, in seconds as in milliseconds.
        "AT" => one_of(rng, &["4102444800000", "5102444800000"]),
        word => word.to_owned(),
    }
}
