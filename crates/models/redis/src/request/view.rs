//! `View`: the questions that decide where a client's request runs and how it is ordered within its pipeline, such as which
//! keys it names. It is implemented both for a typed request and for one that is already encoded.
//!
//! A request consists of *steps*: commands, script calls or internal operations. Its `Scope` sums up which data they use.

use bytes::Bytes;

use super::script::ScriptCall;
use super::step::{Access, StepView};
use crate::commands::{self, Internal};
use crate::layout::slot_of;

/// The questions that can be asked of a request.
pub trait View {
    /// The database that is selected when the request begins.
    fn database(&self) -> u8;

    /// Whether the request goes through a log.
    fn access(&self) -> Access;

    /// The data that the request is known to use.
    fn scope(&self) -> Scope;

    /// Whether its steps come from MULTI and EXEC, or from a gathered pipeline.
    fn is_transaction(&self) -> bool;

    /// The keys that its steps declare.
    fn keys(&self) -> impl Iterator<Item = &Bytes>;

    /// The keys that must not have changed since WATCH, with their marks.
    fn watched(&self) -> &[(Bytes, u128)];

    /// Its steps, in order.
    fn steps(&self) -> impl Iterator<Item = StepView<'_>>;

    /// The slots of the declared and the watched keys, with repetitions. They mean nothing outside database 0.
    fn slots(&self) -> impl Iterator<Item = u16> {
        let watched = self.watched().iter().map(|(key, _)| key);
        self.keys().chain(watched).map(|key| slot_of(key))
    }

    /// Its calls of scripts and functions.
    fn scripts(&self) -> impl Iterator<Item = ScriptCall<'_>> {
        self.steps().filter_map(StepView::script)
    }

    /// Whether it calls a script or function.
    fn has_script(&self) -> bool {
        self.scripts().next().is_some()
    }

    /// The pairs of databases among 1 to 15 that a MOVE, COPY or SWAPDB uses together.
    fn database_pairs(&self) -> impl Iterator<Item = [u8; 2]> {
        self.steps()
            .filter_map(|step| commands::pair_of_databases(self.database(), step.command()?))
    }
}

/// The data that a request is known to use. A script may turn out to use more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    /// No data, as for PUBLISH. Any shard could run the request.
    Anywhere,
    /// Keys of one slot.
    Slot(u16),
    /// Keys of several slots of database 0.
    Slots,
    /// Keys of database 0, each of which is a write of its own in the client's exactly-once session.
    EachKey,
    /// Keys of the databases 1 to 15, which are not sharded.
    Unsharded,
    /// The stored scripts and functions.
    CodeStorage,
    /// Any keys, including some that the request does not name, as for KEYS or SELECT in a transaction.
    AllKeys,
    /// The whole cluster, as for a snapshot of all shards. No single shard could even attempt the request.
    Cluster,
}

impl Scope {
    /// The scope of a request that consists of steps.
    #[inline]
    pub(super) fn of_steps(request: &impl View) -> Self {
        let (database, mut uses_code, mut uses_data) =
            (request.database(), false, !request.watched().is_empty());
        for step in request.steps() {
            match step {
                StepView::Command(words) if commands::reaches_further(database, words) => {
                    return Self::AllKeys;
                }
                StepView::Internal(Internal::FlushTheRest | Internal::DefineIndex, _) if database == 0 => {
                    return Self::AllKeys;
                }
                step if step.is_on_stored_code() => uses_code = true,
                _ => uses_data = true,
            }
        }
        if uses_code && !uses_data {
            Self::CodeStorage
        } else {
            Self::of_keys(request)
        }
    }

    /// The scope of only the keys that a request names.
    #[inline]
    pub(super) fn of_keys(request: &impl View) -> Self {
        if request.database() > 0 {
            return Self::Unsharded;
        }
        let mut slots = request.slots();
        match slots.next() {
            None => Self::Anywhere,
            Some(first) if slots.all(|slot| slot == first) => Self::Slot(first),
            Some(_) => Self::Slots,
        }
    }
}
