//! The large values (*subjects*) on which Redis's commands run while their memory is measured. Each gets a test that no
//! command allocates much more than its memory budget.

use crate::entry::{DATA_BYTES, LIMITS};

/// Commands that fill the key `k`. A part in brackets is repeated for each element, with the element in place of `#`, and its
/// number in place of `%`.
pub(crate) struct Subject {
    pub(crate) name: &'static str,
    begin: &'static str,
    add: &'static str,
    /// The length of an element, which is its number with leading zeros.
    width: usize,
    pub(crate) elements: usize,
    /// This many keys have such a value: `k`, `{k}1x`, `{k}2x` and so on. Each lacks the first element of the one before.
    pub(crate) keys: usize,
}

const COLLECTION: Subject = Subject {
    name: "",
    begin: "ping",
    add: "",
    width: 500,
    elements: DATA_BYTES / 500,
    keys: 2,
};

/// Short elements take far more memory than disk.
const OF_NUMBERS: Subject = Subject {
    width: 6,
    elements: DATA_BYTES / 150,
    ..COLLECTION
};

/// No such value is longer than a budget, but a command can name many.
const LONGEST: Subject = Subject {
    elements: LIMITS.value / 504,
    keys: 8,
    ..COLLECTION
};

/// Defines the subjects, and a test for each.
macro_rules! subjects {
    ($($name:ident: $base:ident $(, $begin:literal)? => $add:literal;)+) => {
        pub(crate) const SUBJECTS: &[Subject] = &[
            $(Subject { name: stringify!($name), add: $add, $(begin: $begin,)? ..$base }),+
        ];

        mod no_command_allocates_much_more_than_its_budget {
            $(#[test]
            fn $name() {
                crate::redis::assert_within_budget(stringify!($name));
            })+
        }
    };
}

subjects! {
    list: COLLECTION => "rpush k[ #]";
    list_of_numbers: OF_NUMBERS => "rpush k[ #]";
    list_of_one_number: OF_NUMBERS => "rpush k[ 000001]";
    set: COLLECTION => "sadd k[ #]";
    set_of_numbers: OF_NUMBERS => "sadd k[ #]";
    hash: COLLECTION => "hset k[ # %]";
    hash_with_deadlines: COLLECTION => "ping[;hsetex k px 90% fields 1 # %]";
    hash_that_has_expired: COLLECTION => "ping[;hsetex k px 1 fields 1 # %]";
    sorted_set: COLLECTION => "zadd k[ % #]";
    sorted_set_of_numbers: OF_NUMBERS => "zadd k[ 0 #]";
    places: COLLECTION => "geoadd k[ 1.% 1 #]";
    stream: COLLECTION, "xgroup create k g 0 mkstream" => "[xadd k % f #;]ping";
    pending_stream: OF_NUMBERS, "xgroup create k g 0 mkstream" => "[xadd k % f #;]xreadgroup group g c streams k >";
    string: LONGEST => "append k [#]";
    counter: LONGEST => "pfadd k[ #]";
    document: LONGEST, r#"json.set k . {"n":1,"b":true,"s":"x","a":null};json.set k a []"# => r##"json.arrappend k a[ "#"]"##;
    filter: COLLECTION, "bf.reserve k 0.01 1500000" => "bf.madd k[ %]";
    keys: COLLECTION => "ping[;set {k}% # px 90%]";
}

impl Subject {
    /// Elements are numbered from 1.
    pub(crate) fn element(&self, number: usize) -> String {
        format!("{number:0width$}", width = self.width)
    }

    /// The subject with values whose payloads have a little less than so many bytes.
    pub(crate) fn cut_to(&self, bytes: usize) -> Self {
        Self {
            elements: self.elements.min(bytes / (self.width + 50)),
            keys: 2,
            ..*self
        }
    }

    /// The commands that make all large keys, and the small key `few`.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let large = (0..self.keys).map(|nth| (large_key(nth), Vec::from_iter(1 + nth..=self.elements)));
        let few = ("{k}few".to_owned(), vec![1, self.elements / 2, self.elements + 1]);
        large.chain([few]).flat_map(move |(key, numbers)| {
            let adds = Vec::from_iter(numbers.chunks(500).map(|some| self.add_line(some)));
            let lines = [self.begin.to_owned()].into_iter().chain(adds);
            lines.map(move |line| line.replace(" k ", &format!(" {key} ")))
        })
    }

    fn add_line(&self, numbers: &[usize]) -> String {
        let for_each = |part: &str| -> String {
            let filled = |number: &usize| {
                part.replace('%', &number.to_string())
                    .replace('#', &self.element(*number))
            };
            numbers.iter().map(filled).collect()
        };
        let parts = self.add.split(['[', ']']).enumerate();
        parts
            .map(|(at, part)| {
                if at % 2 == 0 {
                    part.to_owned()
                } else {
                    for_each(part)
                }
            })
            .collect()
    }
}

pub(crate) fn large_key(nth: usize) -> String {
    match nth {
        0 => "k".to_owned(),
        _ => format!("{{k}}{nth}x"),
    }
}
