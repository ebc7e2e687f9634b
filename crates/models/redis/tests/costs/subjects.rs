//! Test data for the cost of commands (`table.rs`): the values that the key `k` holds in the cases of `cases.txt`, and
//! the histories of writes that produce them.

use super::shard::Shard;

/// Numbers of elements. A string has a thousand bytes for each.
pub(super) const SIZES: [usize; 2] = [2000, 200];
/// How many elements a key has had that has lost some.
const EVER: usize = 6000;
/// How often elements are rewritten.
const PASSES: usize = 12;
/// Elements are numbers from this one on, so that their texts have the same order.
const FIRST: usize = 100_000;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum History {
    Fresh,
    /// The last 200 elements were changed many times, as the top of a leaderboard is.
    Rewritten,
    /// The oldest elements are gone.
    Queue,
    /// Most elements were removed, and the remaining ones are evenly spaced.
    Thinned,
    /// Most elements were removed, and the remaining ones form ten runs with wide holes between them.
    Holes,
}

impl History {
    pub(super) const ALL: [Self; 5] = [
        Self::Fresh,
        Self::Rewritten,
        Self::Queue,
        Self::Thinned,
        Self::Holes,
    ];

    /// The elements that are left at a size. A greater size has them too.
    pub(super) fn left(self, size: usize) -> Vec<usize> {
        let stays = |number: &usize| match self {
            Self::Fresh | Self::Rewritten => *number < size,
            Self::Queue => *number >= EVER - size,
            Self::Thinned => number.is_multiple_of(EVER / size),
            Self::Holes => number % (EVER / 10) < size / 10,
        };
        (0..EVER).filter(stays).map(|number| FIRST + number).collect()
    }
}

/// Commands on a hundred elements at a time. A part in brackets is repeated for each, with the element in place of `#`.
/// `%` is the number of the pass.
pub(super) struct Subject {
    pub(super) name: &'static str,
    begin: &'static str,
    add: &'static str,
    /// Its passes end with 0, which restores what `add` has written.
    rewrite: &'static str,
    remove: &'static str,
    /// With the placeholders of a case.
    pub(super) end: &'static str,
    pub(super) histories: &'static [History],
}

const PLAIN: Subject = Subject {
    name: "",
    begin: "ping",
    add: "",
    rewrite: "",
    remove: "",
    end: "expire k 9000;sadd {k}few $a $m $z other",
    histories: &History::ALL,
};

pub(super) const SUBJECTS: [Subject; 13] = [
    Subject {
        name: "string",
        add: "append k [$1000]",
        rewrite: "setrange k 1%00 [$1000]",
        end: "expire k 9000;set {k}few x",
        histories: &[History::Fresh, History::Rewritten],
        ..PLAIN
    },
    Subject {
        name: "counter",
        add: "pfadd k[ a# b# c# d# e# f# g# h# i# j#]",
        histories: &[History::Fresh],
        ..PLAIN
    },
    Subject {
        name: "keys",
        add: "ping[;set # 7 px #]",
        rewrite: "ping[;set # 7 px 1%#]",
        remove: "del[ #]",
        end: "ping",
        ..PLAIN
    },
    Subject {
        name: "list",
        add: "rpush k[ #]",
        rewrite: "rpush k[ #];rpop k 100",
        remove: "lpop k 100",
        histories: &[History::Fresh, History::Rewritten, History::Queue],
        ..PLAIN
    },
    Subject {
        name: "set",
        add: "sadd k[ #]",
        rewrite: "sadd k[ %#];srem k[ %#]",
        remove: "srem k[ #]",
        ..PLAIN
    },
    Subject {
        name: "hash",
        add: "hset k[ # 7]",
        rewrite: "hset k[ %# 7];hdel k[ %#]",
        remove: "hdel k[ #]",
        ..PLAIN
    },
    Subject {
        name: "timed",
        add: "ping[;hsetex k px # fields 1 # 7]",
        rewrite: "hpexpire k 1%00 fields 100[ #][;hpexpire k # fields 1 #]",
        remove: "hdel k[ #]",
        histories: &[History::Fresh, History::Rewritten, History::Holes],
        ..PLAIN
    },
    Subject {
        name: "zset",
        add: "zadd k[ # #]",
        rewrite: "zadd k[ #.% #]",
        remove: "zrem k[ #]",
        ..PLAIN
    },
    Subject {
        name: "lex",
        add: "zadd k[ 0 #]",
        remove: "zrem k[ #]",
        histories: &[History::Fresh, History::Holes],
        ..PLAIN
    },
    Subject {
        name: "geo",
        add: "geoadd k[ 9.# 9 #]",
        rewrite: "geoadd k[ 9.# 9.0000% #]",
        histories: &[History::Fresh, History::Rewritten],
        ..PLAIN
    },
    Subject {
        name: "json",
        begin: r#"json.set k . {"n":1,"b":true,"s":"x","a":[]}"#,
        add: r##"json.arrappend k a[ "#-#-#-#-#-#-#"]"##,
        histories: &[History::Fresh],
        ..PLAIN
    },
    Subject {
        name: "bloom",
        begin: "bf.reserve k 0.01 100000",
        add: "bf.madd k[ #]",
        histories: &[History::Fresh],
        ..PLAIN
    },
    // All its entries are pending with the consumer `c` of the group `g`.
    Subject {
        name: "stream",
        begin: "xgroup create k g 0 mkstream;xgroup createconsumer k g idle",
        add: "[xadd k # f v;]xreadgroup group g c streams k >",
        rewrite: "[xgroup create k a%# 0;xgroup destroy k a%#;xgroup createconsumer k g a%#;xgroup delconsumer k g a%#;]\
                  xclaim k g b% 0[ #];xclaim k g c 0[ #];xgroup delconsumer k g b%",
        remove: "xack k g[ #];xdel k[ #]",
        end: "expire k 9000;xgroup create k late $b",
        ..PLAIN
    },
];

impl Subject {
    /// Shards with each of the [`SIZES`], which begin as copies of an empty one.
    pub(super) fn build(&self, empty: &Shard, history: History) -> [Shard; 2] {
        let filled = |elements: &[usize]| {
            let mut shard = empty.copy();
            shard.run(self.begin);
            for_each(&mut shard, self.add, elements);
            shard
        };
        if matches!(history, History::Fresh | History::Rewritten) {
            return SIZES.map(|size| {
                let elements = history.left(size);
                let mut shard = filled(&elements);
                let passes = if history == History::Fresh { 0 } else { PASSES };
                for pass in (0..passes).rev() {
                    let lines = self.rewrite.replace('%', &pass.to_string());
                    for_each(&mut shard, &lines, &elements[size - SIZES[1]..]);
                }
                shard
            });
        }
        let mut had = history.left(EVER);
        let mut shard = filled(&had);
        SIZES.map(|size| {
            let left = history.left(size);
            had.retain(|element| left.binary_search(element).is_err());
            for_each(&mut shard, self.remove, &had);
            had = left;
            shard.copy()
        })
    }
}

fn for_each(shard: &mut Shard, lines: &str, elements: &[usize]) {
    let lines = lines.replace("$1000", &"x".repeat(1000));
    for some in elements.chunks(100) {
        let parts = lines
            .split(['[', ']'])
            .enumerate()
            .map(|(at, part)| match at % 2 {
                0 => part.to_owned(),
                _ => some
                    .iter()
                    .map(|element| part.replace('#', &element.to_string()))
                    .collect(),
            });
        shard.run(&parts.collect::<String>());
    }
}
