//! The command line options of the mutation tester.

use crate::table::{Mutant, mutants};

/// The options, as `--help` prints them.
pub const HELP: &str = "\
Runs every mutant until something catches it.

OPTIONS
  --only NAMES    these mutants, comma-separated
  --sample K/N    every Nth mutant, from number K modulo N on; N consecutive values of K cover all
  --seeds N       give up after so many seeds (default 400; 8000 of the suites core, log and sessions, whose seeds are short)
  --start S       the first seed (default 1)
  --threads T     default: one per processor
  --profile P     look in this profile of the simulator, or in the suite core, log, recovery, scenes, schedulers, sessions, timing or workers, instead of the
                  listed one
  --short         short seeds of the simulator: a few virtual seconds instead of a minute
  --verbose       the seed, and what the property saw
  --control       no mutant at all: the seeds must pass
  --markdown      the results as a table in Markdown
  --check         run nothing, only see that every mutant compiles
";

/// See [`HELP`].
#[derive(Debug)]
pub struct Options {
    /// The mutants to run.
    pub mutants: Vec<Mutant>,
    /// The number of seeds to try for each mutant. `None` for the suite's default.
    pub seeds: Option<u64>,
    /// The first seed.
    pub start: u64,
    /// The number of mutants that run in parallel.
    pub threads: usize,
    /// A suite to use instead of the one that the table lists.
    pub suite: Option<String>,
    /// Use the simulator's short runs.
    pub short: bool,
    /// Print the seed and the violation's details.
    pub verbose: bool,
    /// Run without mutants.
    pub control: bool,
    /// Print the documentation's table.
    pub markdown: bool,
    /// Only compile.
    pub check: bool,
}

impl Options {
    /// Parses the arguments. Returns `None` if they ask for help.
    ///
    /// # Errors
    /// An unknown option or mutant, or a missing or invalid value.
    pub fn parse(words: impl IntoIterator<Item = String>) -> Result<Option<Self>, String> {
        let mut options = Self {
            mutants: mutants(),
            seeds: None,
            start: 1,
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            suite: None,
            short: false,
            verbose: false,
            control: false,
            markdown: false,
            check: false,
        };
        let mut words = words.into_iter();
        while let Some(word) = words.next() {
            let mut value = || words.next().ok_or_else(|| format!("{word} needs a value"));
            let number = |text: String| text.parse::<u64>().map_err(|_| format!("{text}: not a number"));
            match word.as_str() {
                "--only" => {
                    let names = value()?;
                    let known = |name: &str| mutants().into_iter().find(|mutant| mutant.name == name);
                    let found = names
                        .split(',')
                        .map(|name| known(name).ok_or_else(|| format!("{name}: no such mutant")));
                    options.mutants = found.collect::<Result<_, _>>()?;
                }
                "--sample" => {
                    let text = value()?;
                    let (first, step) = text
                        .split_once('/')
                        .ok_or_else(|| format!("{text}: not of the form K/N"))?;
                    let (first, step) = (number(first.into())?, number(step.into())?);
                    let first = first.checked_rem(step).ok_or("--sample: N must be at least 1")?;
                    options.mutants = options
                        .mutants
                        .into_iter()
                        .skip(first as usize)
                        .step_by(step as usize)
                        .collect();
                }
                "--seeds" => options.seeds = Some(number(value()?)?),
                "--start" => options.start = number(value()?)?,
                "--threads" => options.threads = number(value()?)?.max(1) as usize,
                "--profile" => options.suite = Some(value()?),
                "--short" => options.short = true,
                "--verbose" => options.verbose = true,
                "--control" => options.control = true,
                "--markdown" => options.markdown = true,
                "--check" => options.check = true,
                "--help" | "-h" => return Ok(None),
                other => return Err(format!("{other}: no such option")),
            }
        }
        Ok(Some(options))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(value: &str) -> Result<Vec<&'static str>, String> {
        let options = Options::parse(["--sample".into(), value.into()])?.expect("no help is asked for");
        Ok(options.mutants.iter().map(|mutant| mutant.name).collect())
    }

    #[test]
    fn consecutive_samples_have_each_mutant_once() {
        let mut sampled = ["20/3", "21/3", "22/3"]
            .map(|value| sample(value).unwrap())
            .concat();
        let mut all = Vec::from_iter(mutants().iter().map(|mutant| mutant.name));
        sampled.sort_unstable();
        all.sort_unstable();
        assert_eq!(sampled, all);
        assert!(["1", "1/0", "a/2"].iter().all(|value| sample(value).is_err()));
    }
}
