//! The methods of [`RawNode`] that propose commands and membership changes.

use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::{ConfChange, Index, Message, MessageBody, Payload, RawNode, Role, StepError, Storage, Term};

impl<S: Storage> RawNode<S> {
    /// Proposes a command, and returns the term and index of its entry. The command has taken effect once an entry with
    /// that index and term is applied.
    ///
    /// A follower forwards the command to its leader and returns zero for both, because it does not know the index.
    ///
    /// # Errors
    ///
    /// [`StepError::Propose`] if it was not appended.
    pub fn propose(&mut self, data: Bytes) -> Result<(Term, Index), StepError> {
        if self.raft.role == Role::Leader {
            return self.raft.propose([Payload::Normal(data)]);
        }
        self.propose_payloads(vec![Payload::Normal(data)])
    }

    /// Like [`RawNode::propose`], for several commands. Returns the term and index of the first.
    ///
    /// # Errors
    ///
    /// As [`RawNode::propose`]; all are refused together.
    pub fn propose_batch(&mut self, data: Vec<Bytes>) -> Result<(Term, Index), StepError> {
        self.propose_payloads(data.into_iter().map(Payload::Normal).collect())
    }

    /// Like [`RawNode::propose_batch`], but copies the commands into one shared allocation.
    ///
    /// Turning separately owned commands into `Bytes` costs two allocations each, for the data and the reference count.
    /// This method needs two in total. The memory is freed when the last of the entries is dropped.
    ///
    /// # Errors
    ///
    /// As [`RawNode::propose`]; all are refused together.
    pub fn propose_copied(&mut self, commands: &[impl AsRef<[u8]>]) -> Result<(Term, Index), StepError> {
        let bytes = commands.iter().map(|command| command.as_ref().len()).sum();
        let mut all = Vec::with_capacity(bytes);
        for command in commands {
            all.extend_from_slice(command.as_ref());
        }
        let mut all = Bytes::from(all);
        let payloads = commands
            .iter()
            .map(|command| Payload::Normal(all.split_to(command.as_ref().len())))
            .collect();
        self.propose_payloads(payloads)
    }

    /// Proposes a membership change, which takes effect when it is applied with [`RawNode::apply_conf_change`].
    ///
    /// Unless [`crate::Config::disable_conf_change_validation`] is set, a leader first checks that no other change is
    /// pending, that a joint configuration is left before anything else changes, and that a voter remains. A follower
    /// forwards the change unchecked, and the leader then treats it as in [`RawNode::propose_payloads`].
    ///
    /// # Errors
    ///
    /// As [`RawNode::propose`], and [`crate::ProposeError::ConfChangePending`],
    /// [`crate::ProposeError::ConfChangeInJoint`] or [`crate::ProposeError::ConfChange`] for an invalid change. Nothing
    /// was appended.
    pub fn propose_conf_change(&mut self, change: ConfChange) -> Result<(Term, Index), StepError> {
        if self.raft.role == Role::Leader {
            self.raft.may_propose()?;
            self.raft.check_conf_change(&change)?;
        }
        self.propose_payloads(vec![Payload::ConfChange(Box::new(change))])
    }

    /// Proposes commands and membership changes together, and returns the term and index of the first entry.
    ///
    /// As in etcd, an invalid membership change is replaced by an empty entry instead of being refused, because a
    /// forwarded proposal has no response in which to report the error.
    ///
    /// # Errors
    ///
    /// As [`RawNode::propose`]; all are refused together.
    pub fn propose_payloads(&mut self, payloads: Vec<Payload>) -> Result<(Term, Index), StepError> {
        if self.raft.role == Role::Leader {
            return self.raft.propose(payloads);
        }
        let message = Message {
            from: self.raft.id,
            to: self.raft.id,
            term: Term(0),
            body: MessageBody::Propose { payloads },
        };
        self.raft.step(message).map(|()| (Term(0), Index(0)))
    }
}
