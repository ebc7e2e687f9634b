//! Applies one operation to a shard. Those that concern the shard as a whole are handled here: flushes, merges, the
//! two-phase commit, and the removal of sessions. All others go to the shard's data model.

use std::borrow::Cow;

use quorate_proto::{Answer, Command, Feature, Finish, Op};
use quorate_storage::engine::EngineError;

use super::merge::apply_merge_step;
use crate::host::spaces::FreshSpaces;
use crate::model::{Applying, Model, Note, prepared};
use crate::records::descriptor::{Applied, Descriptor};

/// A shard's state besides its rows, as the entries so far have left it. The replica's own descriptor and applied index
/// stay unchanged, so the entries can still be abandoned.
pub(super) struct WorkingShard<'a> {
    pub(super) model: &'a mut Model,
    pub(super) descriptor: Cow<'a, Descriptor>,
    /// The last entry that is completely executed, and the shard's time for the current command.
    pub(super) applied: Applied,
    spaces: &'a FreshSpaces,
}

impl<'a> WorkingShard<'a> {
    #[inline]
    pub(super) fn new(
        model: &'a mut Model,
        descriptor: &'a Descriptor,
        applied: Applied,
        spaces: &'a FreshSpaces,
    ) -> Self {
        Self {
            model,
            descriptor: Cow::Borrowed(descriptor),
            applied,
            spaces,
        }
    }

    pub(super) fn apply(
        &mut self,
        state: &mut Applying<'_>,
        command: &Command,
    ) -> Result<Answer, EngineError> {
        match &command.op {
            Op::Flush => self.flush(state),
            Op::Merge(step) => return apply_merge_step(state, self.descriptor.to_mut(), self.applied, step),
            Op::Prepare(prepare) => {
                if prepare.batch.lane > 0 {
                    state.notes.push(Note::Needs(Feature::Coordinators));
                }
                return prepared::put(state, &self.descriptor, self.applied, prepare).map(Answer::from);
            }
            Op::Finish(finish) => return self.finish_batch(state, finish),
            Op::ExpireSessions { clients } => return state.expire_sessions(clients).map(Answer::Int),
            Op::DropAnswers(answers) => return state.drop_answers(answers).map(Answer::Int),
            // The next two answer with the address at which their sender is to continue.
            Op::ForgetSessions { slot } => {
                let are_left = state.forget_sessions()?;
                let next = if are_left {
                    *slot
                } else {
                    self.descriptor.span.slots().end
                };
                return Ok(Answer::Int(next.into()));
            }
            Op::ForgetSessionsAt(address) => {
                let are_left = state.forget_sessions()?;
                let next = if are_left {
                    address
                } else {
                    self.descriptor.span.end()
                };
                return Ok(next.key().cloned().map_or(Answer::Nil, Answer::Bulk));
            }
            _ => {}
        }
        self.model
            .apply(state, &self.descriptor, self.applied.stamp_ms, command)
    }

    /// Empties the shard in constant time, by switching to an unused key prefix.
    #[inline(never)]
    fn flush(&mut self, state: &mut Applying<'_>) {
        state.dropped.push(self.descriptor.spaces());
        let descriptor = self.descriptor.to_mut();
        (descriptor.space, descriptor.is_shared) = (self.spaces.take(), false);
    }

    #[inline(never)]
    fn finish_batch(&mut self, state: &mut Applying<'_>, finish: &Finish) -> Result<Answer, EngineError> {
        if let Some(prepare) = prepared::take(&mut state.txn, &self.descriptor, finish)? {
            if prepare.flushes {
                self.flush(state);
            }
            self.model
                .commit(state, &self.descriptor, self.applied.stamp_ms, prepare)?;
        }
        Ok(Answer::Ok)
    }
}
