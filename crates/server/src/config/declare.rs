//! The macro that declares settings. One declaration yields the flag, the environment variable, the key in the file,
//! the default, the range check, and the texts for `--help` and `docs/reference/configuration.md`.

use std::fmt::Display;
use std::ops::RangeInclusive;

use clap::Arg;
use clap::builder::ValueParser;

use super::{ConfigError, invalid};

/// The headings that `-h` shows: what a first start needs.
const SHORT_HELP: [&str; 3] = ["Identity", "First start", "Addresses"];

/// Declares settings, under the headings that `--help` and `docs/reference/configuration.md` give them.
///
/// ```text
/// settings! {
///     "Consensus" {
///         /// The unit of the next two.
///         tick_ms: Milliseconds as u32 = 50, in 5..=1000;
///         /// Time without a leader until an election.
///         ///
///         /// The real timeout is drawn from one to two times this.
///         election_ticks: Ticks as u32 = 10, in 3 * heartbeat_ticks..=1000 => "three heartbeats";
///     }
/// }
/// ```
///
/// `tick_ms` is `--tick-ms`, `QUORATE_TICK_MS`, `tick_ms` in the file and `config.tick_ms`, a `u32`.
///
/// - `Milliseconds` is the type that a value is parsed into. Operators see its name, so the name gives the unit.
/// - `-h` shows the first paragraph; `--help` and the manual show all of them.
/// - `#[arg(method = value)]` calls further methods of the flag's [`Arg`].
/// - Default and range may refer to earlier settings. A text after `=>` describes a default that depends on the
///   machine, or explains the lower bound of a range.
/// - Without `as`, the setting is only a field of [`ConfigLayer`](super::ConfigLayer), and `resolve.rs` interprets it:
///   `store_id: Id = "what the data directory says", in "from 1";`
macro_rules! settings {
    ($($heading:literal { $(
        $(#[doc = $text:literal])+
        $(#[arg($($method:ident = $argument:expr),+)])?
        $key:ident: $given:ty
            $(= $told_default:literal $(, in $told_range:literal)?)?
            $(
                as $used:ty = $default:expr $(=> $default_words:literal)?
                $(, in $range:expr $(=> $begin:literal)?)?
            )?
        ;
    )+ })+) => {
        /// The settings from one source: flags and environment, or the file. An absent value falls through to the layer
        /// below.
        #[derive(serde::Deserialize, Clone, Default, Debug)]
        #[serde(deny_unknown_fields)]
        pub struct ConfigLayer {
            $($(pub(crate) $key: Option<$given>,)+)+
        }

        // Deriving this trait would build all flags in one function, which is very slow to optimize.
        impl clap::Args for ConfigLayer {
            fn augment_args(command: clap::Command) -> clap::Command {
                let flags: &[fn() -> clap::Arg] = &[$($(|| {
                    SETTINGS[stringify!($key)]
                        .flag($heading, clap::value_parser!($given).into())
                        $($(.$method($argument))+)?
                },)+)+];
                command.args(flags.iter().map(|flag| flag()))
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                Self::augment_args(command)
            }
        }

        impl clap::FromArgMatches for ConfigLayer {
            fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
                Ok(Self { $($($key: matches.get_one(stringify!($key)).cloned(),)+)+ })
            }

            fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
                *self = Self::from_arg_matches(matches)?.over(std::mem::take(self));
                Ok(())
            }
        }

        impl ConfigLayer {
            /// Overlays this layer on `below`.
            #[must_use]
            pub fn over(self, below: Self) -> Self {
                Self { $($($key: self.$key.or(below.$key),)+)+ }
            }

            /// Whether this layer sets the key.
            #[must_use]
            pub fn has(&self, key: &str) -> bool {
                match key {
                    $($(stringify!($key) => self.$key.is_some(),)+)+
                    _ => false,
                }
            }

            /// Each key with its value in this layer, or else its default if it has one. Secrets are hidden.
            pub(super) fn values(&self) -> Vec<(&'static str, Option<String>)> {
                let mut all = self.clone();
                $($($(
                    let $key: $given = self.$key.clone().unwrap_or_else(|| $default);
                    all.$key = Some($key.clone());
                )?)+)+
                vec![$($((stringify!($key), all.$key.as_ref().map($crate::config::forms::Shown::shown)),)+)+]
            }
        }

        /// The settings that are used as they are, each within its range. `settings.rs` documents them.
        #[derive(Clone, PartialEq, Debug)]
        #[allow(missing_docs, reason = "the declarations have the texts")]
        pub struct Settings {
            $($($(pub $key: $used,)?)+)+
        }

        impl Settings {
            /// Takes the layer's values, fills in the defaults and checks the ranges.
            pub(super) fn resolve(layer: &ConfigLayer) -> Result<Self, $crate::config::ConfigError> {
                $($($(
                    let $key: $given = layer.$key.clone().unwrap_or_else(|| $default);
                    $($crate::config::declare::check(
                        stringify!($key),
                        &$key,
                        &$range,
                        concat!("" $(, $begin)?),
                    )?;)?
                )?)+)+
                Ok(Self {
                    $($($($key: $crate::config::declare::convert::<$given, $used>(stringify!($key), $key)?,)?)+)+
                })
            }
        }

        /// The user documentation of each setting, by key.
        pub(super) static SETTINGS: std::sync::LazyLock<
            std::collections::BTreeMap<&str, $crate::config::declare::Setting>,
        > = std::sync::LazyLock::new(|| {
            $($($(let $key: $given = $default;)?)+)+
            std::collections::BTreeMap::from([$($((
                stringify!($key),
                $crate::config::declare::Setting::new(stringify!($key), stringify!($given), &[$($text),+])
                    $(.with_default($told_default) $(.with_range($told_range))?)?
                    $(
                        .with_default($crate::config::declare::shown(&$key, concat!("" $(, $default_words)?)))
                        $(.with_range($crate::config::declare::between(&$range, concat!("" $(, $begin)?))))?
                    )?,
            ),)+)+])
        });
    };
}
pub(super) use settings;

/// The user documentation of a setting.
pub(super) struct Setting {
    key: &'static str,
    /// The flag, without its leading dashes.
    long: String,
    /// The environment variable.
    variable: String,
    /// The placeholder for the value in `--help`, such as `MILLISECONDS`.
    pub(super) value_name: String,
    /// In Markdown, like `range` and `paragraphs`.
    pub(super) default: Option<String>,
    pub(super) range: Option<String>,
    pub(super) paragraphs: Vec<String>,
}

impl Setting {
    /// `given` is the name of the value's type, which may have a parameter. `text` is the lines of the doc comment.
    pub(super) fn new(key: &'static str, given: &str, text: &[&str]) -> Self {
        let unit = given.split('<').next().unwrap_or_default();
        let paragraph = |lines: &[&str]| lines.iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ");
        Self {
            key,
            long: key.replace('_', "-"),
            variable: format!("QUORATE_{}", key.to_uppercase()),
            value_name: unit.trim().to_uppercase(),
            default: None,
            range: None,
            paragraphs: text.split(|line| line.is_empty()).map(paragraph).collect(),
        }
    }

    pub(super) fn with_default(self, default: impl Into<String>) -> Self {
        let default = Some(default.into());
        Self { default, ..self }
    }

    pub(super) fn with_range(self, range: impl Into<String>) -> Self {
        let range = Some(range.into());
        Self { range, ..self }
    }

    /// The flag and environment variable of this setting, with its help.
    pub(super) fn flag(&'static self, heading: &'static str, parser: ValueParser) -> Arg {
        Arg::new(self.key)
            .long(&*self.long)
            .env(&*self.variable)
            .value_name(&*self.value_name)
            .value_parser(parser)
            .ignore_case(true)
            .help(self.on_terminal(&self.paragraphs[0]))
            .long_help(self.on_terminal(&self.paragraphs.join(" ")))
            .help_heading(heading)
            .hide_short_help(!SHORT_HELP.contains(&heading))
    }

    fn on_terminal(&self, text: &str) -> String {
        let mut told = without_markdown(text.trim_end_matches('.'));
        for (what, value) in [("range", &self.range), ("default", &self.default)] {
            if let Some(value) = value {
                told += &format!(" [{what}: {}]", without_markdown(value));
            }
        }
        told
    }
}

fn without_markdown(text: &str) -> String {
    let mut parts = text.split("](");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    // Every further part begins with the target of a link.
    plain.extend(parts.filter_map(|part| Some(part.split_once(')')?.1)));
    plain.replace(['[', '`'], "")
}

/// Formats a default in Markdown, or returns its description if there is one.
pub(super) fn shown(default: &impl Display, words: &str) -> String {
    if words.is_empty() {
        format!("`{default}`")
    } else {
        words.to_owned()
    }
}

/// Formats a range as `5 to 1000`, or as `6 (three heartbeats) to 1000` if the lower bound has an explanation.
pub(super) fn between<T: Display>(range: &RangeInclusive<T>, begin: &str) -> String {
    let (from, to) = (range.start(), range.end());
    if begin.is_empty() {
        format!("{from} to {to}")
    } else {
        format!("{from} ({begin}) to {to}")
    }
}

/// Refuses a value outside its range.
pub(super) fn check<T: PartialOrd + Display>(
    name: &'static str,
    value: &T,
    range: &RangeInclusive<T>,
    begin: &str,
) -> Result<(), ConfigError> {
    if range.contains(value) {
        return Ok(());
    }
    let rule = format!("it must be from {}", between(range, begin));
    Err(invalid(name, value, &rule))
}

/// Converts a parsed value to the type that the node uses.
pub(super) fn convert<Given, Used>(name: &'static str, value: Given) -> Result<Used, ConfigError>
where
    Given: Clone + Display + TryInto<Used, Error: Display>,
{
    let converted = value.clone().try_into();
    converted.map_err(|error| invalid(name, value, &error.to_string()))
}
