//! Command declarations. Each command is declared once, and every list of commands is derived from the
//! declarations.
//!
//! Arity, flags, categories and key positions are Redis's, because cluster clients find the node for a
//! command by them.
//!
//! Codes such as Q1 name rules in `docs/internals/rules.md`.

mod addition;
mod index;
mod internal;
mod keys;
mod reach;
mod short;
pub mod syntax;
mod words;

use std::ops::{Deref, Range};

use bytes::Bytes;

pub use addition::Addition;
pub use index::Index;
pub use internal::Internal;
pub use keys::{Find, KeySpec};
pub use reach::Reach;
pub use short::{Compact, Form, Parsed, Parser};
pub use words::Words;

/// Declares the commands of a file, as its `COMMANDS`.
///
/// ```text
/// commands! {
///     for Function { group: "hash", acl: "hash" }
///
///     /// Delete one or more hash fields
///     "hdel" "key field..." => delete {
///         arity: -3, flags: "write fast", keys: &[key(1, "RW delete")], frees: Always, order: Plain,
///         added: DataTypes, since: "2.0.0", complexity: "O(N), N being the number of fields",
///     }
/// }
/// ```
///
/// The first line has the type of the functions, and fields that hold unless a command has its own. Each command has its
/// summary, its name, its syntax if it has arguments, its function if it needs one, and fields of
/// [`Spec`](crate::commands::spec::Spec).
#[macro_export]
macro_rules! declare_commands {
    (for $type:ty { $($shared:tt)* } $(
        $(#[doc = $summary:literal])+
        $($name:literal $($syntax:literal)?)? $($internal:ident)? $(=> $function:path)? { $($fields:tt)* }
    )+) => {
        pub(crate) static COMMANDS: &[$crate::commands::spec::Command<$type>] = {
            use $crate::commands::spec::{Command, Spec};
            const SHARED: Spec = $crate::declare_commands!(@spec $($shared)*, ..Spec::DEFAULT);
            &[$(Command {
                spec: $crate::declare_commands!(@spec
                    $(name: $name, $(syntax: $syntax,)?)?
                    $(name: $crate::commands::spec::Internal::$internal.name(), is_inner: true,)?
                    summary: concat!($($summary),+).trim_ascii(),
                    $($fields)*
                    ..SHARED
                ).checked(),
                function: $crate::declare_commands!(@option $($function as $type)?),
            }),+]
        };
    };
    (@spec $($fields:tt)*) => {{
        #[allow(unused_imports, reason = "not every declaration needs them")]
        use $crate::commands::spec::terms::*;
        Spec { $($fields)* }
    }};
    (@option) => { None };
    (@option $value:expr) => { Some($value) };
}
pub use declare_commands as commands;

/// Names that the fields of a declaration can use without importing them.
pub mod terms {
    pub use super::Addition::*;

    pub use super::PipelineRole::{Announces, Plain};
    pub use super::Reach;
    pub use super::Route::*;
    pub use super::When::*;
    pub use super::keys::{after, counted, counted_pairs, key, key_range, keys_from, streams, unknown};
    pub use crate::commands::Form;
}

/// A declaration with its function.
#[derive(Clone, Copy, Debug)]
pub struct Command<F> {
    /// The declaration.
    pub spec: Spec,
    /// `None` if its [parser](Route::Short) is all that it needs, or if its container or its subcommands have the function.
    pub function: Option<F>,
}

impl<F> Deref for Command<F> {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.spec
    }
}

/// Something that depends on a request's arguments.
pub type OfArgs<T> = fn(&dyn Words) -> T;

/// The declaration of a command.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    // What COMMAND tells clients.
    /// In lower case. A subcommand is named `container|subcommand`.
    pub name: &'static str,
    /// What the command does, in one line.
    pub summary: &'static str,
    /// Its arguments, in the notation of `docs/internals/commands.md`.
    pub syntax: &'static str,
    /// Its time complexity.
    pub complexity: &'static str,
    /// Redis's group, such as `string`.
    pub group: &'static str,
    /// The version of Redis that introduced it.
    pub since: &'static str,
    /// The number of arguments, including the name. If it is negative, it is a minimum.
    pub arity: i32,
    /// Redis's flags. This field, `acl` and `tips` are separated by spaces.
    pub flags: &'static str,
    /// Its ACL categories, except for those that [follow from its flags](Self::is_in).
    pub acl: &'static str,
    /// Redis's hints for cluster clients.
    pub tips: &'static str,
    /// Where its keys are.
    pub keys: &'static [KeySpec],
    /// The flags of the keys in one request, where they are declared as `variable_flags`.
    pub key_flags: Option<OfArgs<&'static str>>,

    // How a shard runs it.
    /// The addition that brought the command.
    pub added: Addition,
    /// The additions that brought further options, each with a test for whether a request has one. Old logs may
    /// hold such a request that was refused, so only a [later revision](super::correct) may accept them.
    pub later_options: &'static [(Addition, OfArgs<bool>)],
    /// The additions that have changed what the command does, each in a [revision](super::correct) of its own.
    pub corrections: &'static [Addition],
    /// Whether it goes through the log. For a command on keys that follows from the flag `write`.
    pub writes: bool,
    /// When a command that [`writes`](Self::writes) can change nothing, so that it is served as a read. Its flags, and with
    /// them its permissions, stay those of Redis.
    pub only_reads: When,
    /// When the command adds no data, so that it is allowed on a full disk.
    pub frees: When,
    /// Which keys a request may use, if it can be more than those that it names.
    pub reach: Option<fn(&[Bytes]) -> Reach>,
    /// Whether it empties or swaps whole databases, and so changes keys that it does not name.
    pub replaces_databases: bool,
    /// Whether it works on what databases 1 to 15 share, so that it never goes to a database's dedicated
    /// shard.
    pub is_common_to_databases: bool,
    /// Whether it never looks at the string that a key holds, so that the coordinator need not fetch it.
    pub ignores_strings: bool,
    /// Whether a long reply is [read in parts](super::part).
    pub has_parts: bool,
    /// Whether the leader appends arguments to those of the client.
    pub is_extended: bool,
    /// Whether it is an internal command, which only nodes send. True if it is declared as an [`Internal`].
    pub is_inner: bool,

    // How a connection sends it.
    /// How it reaches its keys in database 0.
    pub route: Route,
    /// Whether it waits for the earlier writes of its pipeline. A write that does not say so fails to compile.
    pub order: PipelineRole,
    /// How the answer to its short form becomes its reply.
    pub form: Form,
    /// The positions of arguments that are numbers of databases.
    pub databases: Option<OfArgs<Range<usize>>>,
    /// When the command is a write whose reply can be long, because it returns stored data.
    pub returns_data: When,
    /// Whether it must run alone on its connection, because it concerns all keys.
    pub alone: bool,
    /// Whether the node logs who has sent it.
    pub is_audited: bool,
    /// Whether it may have to wait for another shard before it is sent.
    pub may_be_put_off: bool,
    /// Whether it runs immediately between MULTI and EXEC, instead of being queued.
    pub skips_queue: bool,
    /// Whether later commands of a pipeline would mean something else if it were refused.
    pub sets_context: bool,
    /// Whether a subscribed connection may send it in RESP2.
    pub while_subscribed: bool,
}

/// How a write is ordered against the earlier writes of its pipeline that go to other slots (Q1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PipelineRole {
    /// The command does not write.
    Unstated,
    /// The write need not wait: it only removes something, or writes strings, hashes or deadlines.
    Plain,
    /// The write may hand work to another client, who must then see the pipeline's earlier writes. It can
    /// publish, add an element to a list, set, sorted set or stream, give entries to a consumer, or make a
    /// whole key appear under a new name.
    Announces,
}

/// A condition on a request.
#[derive(Clone, Copy, Debug)]
pub enum When {
    /// Never true.
    Never,
    /// Always true.
    Always,
    /// Decided by the arguments.
    If(fn(&dyn Words) -> bool),
}

impl When {
    /// Whether the condition holds for this request.
    #[inline]
    #[must_use]
    pub fn holds(self, args: &dyn Words) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::If(holds) => holds(args),
        }
    }
}

/// How a command reaches its keys in database 0. In other databases, transactions and scripts it is always sent whole.
#[derive(Clone, Copy, Debug)]
pub enum Route {
    /// As the client has sent it, to the shard that has all its keys.
    Whole,
    /// As the operation or the query that this parser makes of it.
    Short(Parser),
    /// As a read of each key's value.
    GetEach,
    /// As a write of each key's value.
    SetEach,
    /// As a removal of each key.
    DeleteEach,
    /// As a question whether each key exists.
    CountEach,
    /// As a flush of every shard.
    FlushShards,
    /// Whole, to the shard that has databases 1 to 15.
    ToDatabases,
    /// To every shard, for its part of a search index.
    ToIndexes,
}

impl Spec {
    /// The values of the fields that a declaration does not set.
    pub const DEFAULT: Self = Self {
        name: "",
        summary: "",
        syntax: "",
        complexity: "",
        group: "",
        since: "",
        arity: 0,
        flags: "",
        acl: "",
        tips: "",
        keys: &[],
        key_flags: None,
        // Older than any command on keys, so a test finds one that has not named its own.
        added: Addition::First,
        later_options: &[],
        corrections: &[],
        writes: false,
        only_reads: When::Never,
        frees: When::Never,
        reach: None,
        replaces_databases: false,
        is_common_to_databases: false,
        ignores_strings: false,
        has_parts: false,
        is_extended: false,
        is_inner: false,
        route: Route::Whole,
        order: PipelineRole::Unstated,
        form: Form::Plain,
        databases: None,
        returns_data: When::Never,
        alone: false,
        is_audited: false,
        may_be_put_off: false,
        skips_queue: false,
        sets_context: false,
        while_subscribed: false,
    };

    /// Validates a declaration and returns it. The macro calls this at compile time.
    ///
    /// # Panics
    ///
    /// If it is a write that does not state its [`order`](Self::order).
    #[must_use]
    pub const fn checked(self) -> Self {
        let (mut writes, mut flags) = (self.writes, self.flags.as_bytes());
        while let [_, rest @ ..] = flags {
            writes |= matches!(flags, [b'w', b'r', b'i', b't', b'e', ..]);
            flags = rest;
        }
        assert!(
            !writes || !matches!(self.order, PipelineRole::Unstated),
            "a write must declare `order: Plain` or `order: Announces`"
        );
        self
    }

    /// Whether Redis gives the command this flag.
    #[must_use]
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.split(' ').any(|of| of == flag)
    }

    /// Whether it is in a category of ACL, which is named in lower case and without `@`.
    #[must_use]
    pub fn is_in(&self, category: &str) -> bool {
        let by_flags = match category {
            "write" | "admin" | "pubsub" | "fast" | "blocking" => self.has_flag(category),
            "read" => self.has_flag("readonly") && !self.is_in("scripting"),
            "dangerous" => self.has_flag("admin"),
            "slow" => !self.has_flag("fast"),
            _ => false,
        };
        by_flags || self.acl.split_whitespace().any(|of| of == category)
    }

    /// Whether a request may change anything.
    #[inline]
    #[must_use]
    pub fn may_change(&self, args: &dyn Words) -> bool {
        self.writes && !self.only_reads.holds(args)
    }

    /// Whether a request may add data, so that a full disk refuses it.
    #[must_use]
    pub fn adds_data(&self, args: &dyn Words) -> bool {
        self.may_change(args) && !self.frees.holds(args)
    }

    /// Whether a request may have this many arguments.
    #[inline]
    #[must_use]
    pub fn arity_fits(&self, arguments: usize) -> bool {
        let wanted = self.arity.unsigned_abs() as usize;
        if self.arity < 0 {
            arguments >= wanted
        } else {
            arguments == wanted
        }
    }

    /// The first position, last position and step of the keys at fixed positions. All are zero if there are
    /// none.
    #[must_use]
    pub fn key_range(&self) -> (i32, i32, i32) {
        let ranges = self.keys.iter().map_while(|keys| match keys.find {
            Find::Range { last, step } => Some((keys.at, last, step)),
            _ => None,
        });
        ranges
            .reduce(|(first, ..), (_, last, step)| (first, last, step))
            .unwrap_or_default()
    }

    /// The positions of the keys in a request with a valid arity. `None` if there are fewer keys than the
    /// request claims.
    #[must_use]
    pub fn key_places(&self, args: &dyn Words) -> Option<Vec<usize>> {
        let mut places = Vec::new();
        self.each_key(args, |at, _| places.push(at))?;
        Some(places)
    }

    /// Calls `found` with the position and the declared flags of each key. Returns `None` like
    /// [`Self::key_places`].
    pub fn each_key(&self, args: &dyn Words, mut found: impl FnMut(usize, &'static str)) -> Option<()> {
        let count = args.count();
        for keys in self.keys {
            let at = keys.at as usize;
            let mut found = |at| found(at, keys.flags);
            match keys.find {
                Find::Range { last, step } => {
                    let end = if last < 0 {
                        count.saturating_add_signed(last as isize + 1)
                    } else {
                        last as usize + 1
                    };
                    (at..end).step_by(step as usize).for_each(found);
                }
                Find::Counted { step } => {
                    let keys = usize::try_from(args.int(at).ok()?).ok()?;
                    let words = keys.checked_mul(step as usize)?;
                    let end = (at + 1).checked_add(words).filter(|end| *end <= count)?;
                    (at + 1..end).step_by(step as usize).for_each(found);
                }
                Find::Streams => {
                    let mut at = 1;
                    // An option's value may be the word STREAMS too.
                    while !args.is(at, "streams") {
                        let options = [
                            ("group", 3),
                            ("count", 2),
                            ("block", 2),
                            ("claim", 2),
                            ("noack", 1),
                        ];
                        at += options.iter().find(|(word, _)| args.is(at, word))?.1;
                    }
                    let words = Some(count - at - 1).filter(|words| words.is_multiple_of(2))?;
                    (at + 1..=at + words / 2).for_each(found);
                }
                Find::Unknown("") => {}
                Find::After(word) | Find::Unknown(word) => {
                    let words = (at..count.saturating_sub(1)).filter(|at| args.is(*at, word));
                    words.for_each(|at| found(at + 1));
                }
            }
        }
        Some(())
    }
}
