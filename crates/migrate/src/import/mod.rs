//! `quorate import`: copies keys from a running Redis, an RDB file or an append-only file, or runs a file of commands.
//!
//! `batch` divides the source into batches of writes, `once` sends each exactly once, and `state` saves the position,
//! so that an interrupted import resumes. `users` imports ACL users, `hidden` refuses databases that clients could not
//! select, and `unsupported` lists the source's commands that Quorate lacks. `follow` is `import --follow`, which
//! replicates a running Redis.

pub(crate) mod batch;
pub(crate) mod follow;
mod hidden;
pub(crate) mod once;
mod state;
mod unsupported;
mod users;

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_client::Endpoint;
use quorate_client::resp::Reply;
use quorate_model_redis::DATABASES;

use crate::cluster::{Cluster, Nodes, Shape};
use crate::failure::{Cause, Failure};
use crate::item::Reason;
use crate::observer::Observer;
use crate::pace::Pace;
use crate::plan::{Choices, Planner, Write};
use crate::read::{File, Live, Log, Position, Source};
use crate::redis::Server;
use crate::tally::{Outcome, Tally};
use state::{State, StateFile};
use users::Users;

/// What is imported, and how.
pub struct Import {
    /// A file or a directory; `-` is standard input. Not looked at if there is a `redis`.
    pub path: String,
    /// The source, if it is a running Redis.
    pub redis: Option<Endpoint>,
    /// Which keys go where.
    pub choices: Choices,
    /// Whether the users of the running Redis are imported too.
    pub takes_users: bool,
    /// An ACL file whose users are imported too.
    pub acl_file: Option<PathBuf>,
    /// The most writes a second.
    pub rate: Option<NonZeroU32>,
    /// Receives progress and warnings.
    pub observer: Arc<dyn Observer>,
}

impl Import {
    /// Opens the source. For a file that begins like an append-only file, `replays` decides whether it is replayed
    /// locally or sent as commands.
    fn open(
        &self,
        shape: &Shape,
        replays: impl FnOnce(&File) -> Result<bool, Failure>,
    ) -> Result<Source, Failure> {
        let (path, only) = (&self.path, self.choices.database);
        if let Some(redis) = self.redis.clone() {
            return Ok(Source::Live(Box::new(Live::open(
                redis,
                only,
                shape.bytes_max,
                self.observer.clone(),
            )?)));
        }
        if let Some(log) = Log::open(path, only, shape.bytes_max, self.observer.clone())? {
            return Ok(Source::Log(Box::new(log)));
        }
        let file = File::open(path, shape.bytes_max)?;
        if [".base.rdb", ".base.aof", ".incr.aof"]
            .iter()
            .any(|end| path.ends_with(end))
        {
            return Err(Failure::usage(format!(
                "{path} is only a part of an append-only file; import its directory, or pass just this part on standard input"
            )));
        }
        Ok(if file.may_be_log && replays(&file)? {
            Source::Log(Box::new(Log::new(
                vec![file],
                only,
                shape.bytes_max,
                self.observer.clone(),
            )))
        } else {
            Source::File(Box::new(file))
        })
    }

    fn planner(&self, shape: &Shape, run: u64) -> Planner {
        Planner {
            choices: self.choices.clone(),
            sharded: Some(shape.spread),
            run,
        }
    }

    /// Reads the users that were asked for. This comes first, so that a mistake shows before any key is written.
    fn read_users(&self) -> Result<Users, Failure> {
        match (&self.acl_file, &self.redis) {
            (Some(path), _) => Users::of_file(path),
            _ if !self.takes_users => Ok(Users::default()),
            (None, Some(url)) => Users::of_server(Server::open(url)?),
            (None, None) => Err(Failure::usage("--users needs a running Redis; see --acl-file")),
        }
    }

    /// Names the source's users if they are left behind.
    fn mention_users(&self) {
        if let Some(url) = self
            .redis
            .as_ref()
            .filter(|_| !self.takes_users && self.acl_file.is_none())
            && let Ok(users) = Server::open(url).and_then(Users::of_server)
            && let names @ [_, ..] = &users.configured()[..]
        {
            self.observer.note(&format!(
                "the source's users and passwords are copied only with --users: {}",
                names.join(" ")
            ));
        }
    }

    /// Only reads and counts the source.
    ///
    /// # Errors
    /// If it cannot be read to its end.
    pub fn count(&self) -> Result<Tally, Failure> {
        self.read_users()?;
        self.mention_users();
        let shape = Shape::default();
        let (mut source, planner) = (self.open(&shape, |_| Ok(true))?, self.planner(&shape, 0));
        source.tolerate_writes();
        let (mut tally, mut pace) = (Tally::default(), Pace::new(self.rate));
        let mut items = 0_usize;
        while let Some(item) = source.next()? {
            let plan = planner.plan(item);
            pace.wait(plan.writes.len());
            // Nothing is sent, so each write is counted as if its reply had reported success.
            let assumed = plan
                .writes
                .iter()
                .filter_map(|write| write.outcome(&Reply::Int(1)).ok()?);
            assumed
                .chain(plan.outcome)
                .for_each(|outcome| tally.count(outcome));
            plan.left_out
                .inspect(|left_out| self.observer.left_out(&left_out.to_string()));
            items += 1;
            if items.is_multiple_of(batch::ITEMS_MAX) {
                self.observer.progress(source.progress(), tally.moved());
            }
        }
        Ok(tally)
    }

    /// Runs the import, resuming from the file at `state_path` if it exists. `report` gets the counts before that file
    /// is removed.
    ///
    /// # Errors
    /// If it has stopped. It can be resumed unless the cause is [`Cause::UnknownOutcome`].
    pub fn run(
        &self,
        nodes: &Nodes,
        state_path: &Path,
        report: impl FnOnce(&Tally),
    ) -> Result<Tally, Failure> {
        let file = StateFile::lock(state_path)?;
        let (earlier, users) = (file.load()?, self.read_users()?);
        let mut cluster = Cluster::connect(nodes)?;
        once::check_transactions(&mut cluster)?;
        // When resuming, keep the first run's limits: they determined how the source is split into items.
        let shape = earlier
            .as_ref()
            .map_or(&cluster.shape, |state| &state.shape)
            .clone();
        let mut source = self.open(&shape, |input| match &earlier {
            Some(state) => Ok(matches!(state.position, Position::Log(_))),
            None if input.has_keys() || self.choices.existing.is_some() => Ok(true),
            // Commands alone may be meant for the keys that the cluster has.
            None => match self.check_empty(&mut cluster) {
                Err(failure) if failure.cause == Cause::Usage => {
                    self.observer.note("the cluster has keys, so the commands run on them; an append-only file needs --existing");
                    Ok(false)
                }
                checked => checked.map(|()| true),
            },
        })?;
        self.check_file(&source, &shape)?;
        let is_resumed = earlier.is_some();
        let mut state = match earlier {
            Some(state) => {
                if !shape.is_same_cluster(&cluster.shape) {
                    return Err(file.unfit("it went to another cluster"));
                }
                if state.choices != self.choices {
                    return Err(file.unfit("it had another --existing, --database or --into"));
                }
                source
                    .resume(&state.position)
                    .map_err(|why| file.unfit(&why.message))?;
                self.observer
                    .note(&format!("resuming after {}", state.tally.moved()));
                state
            }
            None => {
                self.check_existing(&source, &mut cluster)?;
                self.mention_users();
                State {
                    shape,
                    choices: self.choices.clone(),
                    run: RandomState::new().hash_one(0),
                    position: source.position(),
                    tally: Tally::default(),
                    sessions: once::Sessions::default(),
                    writes: Vec::new(),
                }
            }
        };
        if let Err(mut failure) = self.copy(source, &mut cluster, &mut state, &file, is_resumed) {
            if failure.cause != Cause::UnknownOutcome && state_path.exists() {
                let moved = state.tally.moved();
                failure.message +=
                    &format!("; stopped after {moved}, and the same command goes on from there");
            }
            return Err(failure);
        }
        users.create(
            &mut cluster,
            nodes,
            self.choices.existing,
            &mut state.tally,
            &*self.observer,
        )?;
        // Remove the state last: a user who has not seen the report will run the command again.
        report(&state.tally);
        file.remove()?;
        Ok(state.tally)
    }

    /// Reads a file to its end, so that nothing of a damaged one is written. A pipe can be read only once.
    fn check_file(&self, source: &Source, shape: &Shape) -> Result<(), Failure> {
        if !matches!(source, Source::File(file) if file.bytes.is_some()) {
            return Ok(());
        }
        let mut file = File::open(&self.path, shape.bytes_max)?;
        let mut items = 0_usize;
        while file.next()?.is_some() {
            items += 1;
            if items.is_multiple_of(batch::ITEMS_MAX) {
                self.observer
                    .progress(file.progress(), "checking the file".to_owned());
            }
        }
        if let Some(place) = file.open_line() {
            self.observer.note(&format!(
                "warning: {place} has no line break; it is taken to be whole"
            ));
        }
        Ok(())
    }

    /// Fails if imported keys could collide with existing ones and `--existing` was not given.
    fn check_existing(&self, source: &Source, cluster: &mut Cluster) -> Result<(), Failure> {
        let has_keys = !matches!(source, Source::File(file) if !file.has_keys());
        match (has_keys, self.choices.existing) {
            (false, Some(_)) if self.acl_file.is_none() => Err(Failure::usage(
                "--existing is for keys; commands do what they say",
            )),
            (true, None) => self.check_empty(cluster),
            _ => Ok(()),
        }
    }

    fn check_empty(&self, cluster: &mut Cluster) -> Result<(), Failure> {
        let only = self.choices.into.or(self.choices.database);
        let wanted = |database: &u64| only.is_none_or(|only| only == *database);
        (0..u64::from(DATABASES)).filter(wanted).try_for_each(|database| {
            cluster.retry(|link| {
                link.expect(&format!("SELECT {database}"))?;
                link.check_empty(database)
            })
        })
    }

    fn copy(
        &self,
        source: Source,
        cluster: &mut Cluster,
        state: &mut State,
        file: &StateFile,
        is_resumed: bool,
    ) -> Result<(), Failure> {
        let mut pace = Pace::new(self.rate);
        // A resumed import first repeats the batch of its state file. A new one has no writes here.
        let replies = once::send(cluster, &state.sessions, &state.writes, is_resumed)?;
        settle(&state.writes, &replies, &mut state.tally, &*self.observer);
        // Under a rate limit, ten batches a second.
        let items_max = self
            .rate
            .map_or(usize::MAX, |rate| rate.get().div_ceil(10) as usize);
        let batches = batch::batches(
            source,
            self.planner(&state.shape, state.run),
            items_max.min(batch::PIPELINE_ITEMS_MAX),
            state.shape.bytes_max.min(batch::BYTES_MAX),
        )
        .map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        for next in batches {
            let (batch, position) = next?;
            let databases = batch.writes.iter().map(|write| write.database);
            hidden::check(databases, &cluster.shape, &self.choices)?;
            pace.wait(batch.writes.len());
            batch
                .left_out
                .iter()
                .for_each(|left_out| self.observer.left_out(&left_out.to_string()));
            batch
                .outcomes
                .into_iter()
                .for_each(|outcome| state.tally.count(outcome));
            state.sessions.advance(cluster, state.writes.len())?;
            (state.writes, state.position) = (batch.writes, position);
            file.save(state)?;
            let replies = once::send(cluster, &state.sessions, &state.writes, false)?;
            settle(&state.writes, &replies, &mut state.tally, &*self.observer);
            self.observer.progress(batch.progress, state.tally.moved());
            if batch.is_last {
                return Ok(());
            }
        }
        Err(Failure::new("the source was not read to its end"))
    }
}

/// Adds the outcomes of the writes to `tally`, and reports the refused ones.
fn settle(writes: &[Write], replies: &[Reply], tally: &mut Tally, observer: &dyn Observer) {
    for (write, reply) in writes.iter().zip(replies) {
        match write.outcome(reply) {
            Ok(outcome) => outcome.into_iter().for_each(|outcome| tally.count(outcome)),
            Err(why) => {
                tally.count(Outcome::LeftOut(Reason::Refused));
                observer.left_out(&format!("{}: {why}", write.refused()));
            }
        }
    }
}
