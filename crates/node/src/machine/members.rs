//! Membership changes and leadership transfers: validates and proposes them, applies committed changes, and answers the
//! caller once the outcome is known.
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::NodeMessage;
use quorate_raft::{
    ConfChange, ConfChangeForm, ConfChangeKind, ConfChangeSingle, ConfChangeTransition, ConfState, Entry,
    Index, Payload, ProposeError, Role, SnapshotMeta, StepError, Term,
};
use quorate_storage::log::{LogBatch, LogOp};

use super::{Effects, Machine, MembershipVersion, Reply, RequestId};
use crate::durable::LOG;
use crate::members::{AddressBook, decode_addresses, encode_addresses};
use crate::{Applied, Change, ChangeError, FatalError, Membership, NodeId, TransferError};

/// The membership as it was applied, and the pending change and transfer.
pub(super) struct Members {
    /// The history of the membership since the newest snapshot, oldest first. Never empty. A new snapshot needs the
    /// membership as of its index.
    versions: VecDeque<MembershipVersion>,
    change: Option<PendingChange>,
    transfer: Option<PendingTransfer>,
}

struct PendingChange {
    request: RequestId,
    index: Index,
    term: Term,
    deadline_us: u64,
    /// Whether the change is applied. If it entered a joint configuration, that one is still in effect.
    entered: bool,
}

struct PendingTransfer {
    request: RequestId,
    to: NodeId,
    deadline_us: u64,
}

fn members_of(conf: &ConfState) -> impl Iterator<Item = NodeId> + '_ {
    conf.voters
        .iter()
        .chain(&conf.learners)
        .chain(&conf.voters_outgoing)
        .chain(&conf.learners_next)
        .copied()
}

impl Members {
    pub(super) fn new(conf_state: ConfState, book: AddressBook, from: Index) -> Self {
        Self {
            versions: VecDeque::from([MembershipVersion {
                from,
                conf_state,
                book,
            }]),
            change: None,
            transfer: None,
        }
    }

    fn newest(&self) -> &MembershipVersion {
        &self.versions[self.versions.len() - 1]
    }

    pub(super) fn current(&self) -> Membership {
        let MembershipVersion { conf_state, book, .. } = self.newest();
        Membership::new(conf_state, &book.addresses, &book.removed)
    }

    pub(super) fn is_removed(&self, id: NodeId) -> bool {
        self.newest().book.removed.contains(&id)
    }

    /// The membership at `index`, which must not be before the newest snapshot.
    pub(super) fn at(&self, index: Index) -> &MembershipVersion {
        let after = self.versions.partition_point(|version| version.from <= index);
        &self.versions[after.saturating_sub(1)]
    }

    /// Drops the versions that were superseded at or before `index`.
    pub(super) fn forget_before(&mut self, index: Index) {
        while self.versions.get(1).is_some_and(|next| next.from <= index) {
            self.versions.pop_front();
        }
    }

    /// Resets the membership to that of an installed snapshot. The outcome of a pending change is then unknown.
    pub(super) fn installed(&mut self, at: &SnapshotMeta, book: AddressBook, effects: &mut Effects) {
        effects.addresses = Some(book.addresses.clone());
        self.versions = VecDeque::from([MembershipVersion {
            from: at.index,
            conf_state: at.conf_state.clone(),
            book,
        }]);
        if let Some(change) = self.change.take() {
            let error = ChangeError::Unknown("a snapshot replaced its log entry");
            effects.replies.push((change.request, Reply::Change(Err(error))));
        }
    }

    /// Fails the pending change if this committed entry shows that it will never take effect.
    pub(super) fn committed(&mut self, entry: &Entry, effects: &mut Effects) {
        let Some(change) = self.change.take_if(|change| !change.entered) else {
            return;
        };
        let error = if entry.term > change.term {
            Some(ChangeError::NotApplied)
        } else if (entry.index, entry.term) == (change.index, change.term) {
            // The core replaces a change that is not allowed by an empty entry.
            matches!(entry.payload, Payload::Normal(_)).then_some(ChangeError::Pending)
        } else {
            None
        };
        match error {
            Some(error) => effects.replies.push((change.request, Reply::Change(Err(error)))),
            None => self.change = Some(change),
        }
    }

    /// Records an applied membership change, notifies removed members, and answers the caller if the change is
    /// complete.
    pub(super) fn applied(
        &mut self,
        own: NodeId,
        entry: &Entry,
        change: &ConfChange,
        conf_state: ConfState,
        effects: &mut Effects,
    ) -> Result<(), FatalError> {
        let added = decode_addresses(&change.context)
            .map_err(|reason| FatalError::Data(format!("membership change at {}: {reason}", entry.index)))?;
        let MembershipVersion {
            conf_state: before,
            mut book,
            ..
        } = self.newest().clone();
        book.addresses.extend(added);
        for gone in members_of(&before).filter(|id| !members_of(&conf_state).any(|member| member == *id)) {
            book.addresses.remove(&gone);
            if book.removed.insert(gone) && gone != own {
                effects.sends.push((gone, NodeMessage::Removed)); // M4
            }
        }
        effects.addresses = Some(book.addresses.clone());
        let joint = !conf_state.voters_outgoing.is_empty();
        self.versions.push_back(MembershipVersion {
            from: entry.index,
            conf_state,
            book,
        });
        if let Some(mut pending) = self.change.take() {
            pending.entered |= (pending.index, pending.term) == (entry.index, entry.term);
            if pending.entered && !joint {
                let reply = Reply::Change(Ok(self.current()));
                effects.replies.push((pending.request, reply));
            } else {
                self.change = Some(pending);
            }
        }
        Ok(())
    }
}

impl Machine {
    /// Proposes a membership change. [`Reply::Change`] comes once it is in effect.
    pub(crate) fn change(&mut self, request: RequestId, changes: &[Change]) {
        if let Err(error) = self.propose_change(request, changes) {
            self.effects.replies.push((request, Reply::Change(Err(error))));
        }
    }

    fn propose_change(&mut self, request: RequestId, changes: &[Change]) -> Result<(), ChangeError> {
        if self.member.role() != Role::Leader || self.removed {
            return Err(ChangeError::NotLeader { hint: self.hint() });
        }
        let version = self.members.newest();
        if self.members.change.is_some() || !version.conf_state.voters_outgoing.is_empty() {
            return Err(ChangeError::Pending);
        }
        check(&self.members.current(), changes)?;
        let single = |change: &Change| {
            let (kind, replica) = match change {
                Change::AddLearner { id, .. } => (ConfChangeKind::AddLearner, *id),
                Change::AddVoter { id, .. } => (ConfChangeKind::AddVoter, *id),
                Change::Remove { id } => (ConfChangeKind::Remove, *id),
            };
            ConfChangeSingle { kind, replica }
        };
        let addresses: BTreeMap<NodeId, String> = changes
            .iter()
            .filter_map(|change| match change {
                Change::AddLearner { id, address } | Change::AddVoter { id, address } => {
                    Some((*id, address.clone()))
                }
                Change::Remove { .. } => None,
            })
            .collect();
        let proposed = self.member.propose_conf_change(ConfChange {
            form: ConfChangeForm::V2,
            transition: ConfChangeTransition::Auto,
            changes: changes.iter().map(single).collect(),
            context: encode_addresses(&addresses),
        });
        match proposed {
            Ok((term, index)) => {
                self.members.change = Some(PendingChange {
                    request,
                    index,
                    term,
                    deadline_us: self.now_us + self.limits.request_timeout_us,
                    entered: false,
                });
                Ok(())
            }
            Err(StepError::Propose(ProposeError::TransferInProgress { target })) => {
                Err(ChangeError::TransferInProgress { to: target })
            }
            Err(StepError::Propose(
                ProposeError::ConfChangePending { .. } | ProposeError::ConfChangeInJoint,
            )) => Err(ChangeError::Pending),
            Err(StepError::Propose(ProposeError::NotLeader { leader })) => {
                Err(ChangeError::NotLeader { hint: leader })
            }
            Err(error) => Err(ChangeError::Invalid(error.to_string())),
        }
    }

    /// Transfers leadership. [`Reply::Transfer`] comes once the target leads.
    pub(crate) fn transfer(&mut self, request: RequestId, to: NodeId) -> Result<(), FatalError> {
        let error = if self.member.role() != Role::Leader || self.removed {
            Some(TransferError::NotLeader { hint: self.hint() })
        } else if !self.members.current().voters.contains(&to) {
            Some(TransferError::NotVoter(to))
        } else {
            None
        };
        let superseded = self.members.transfer.take_if(|_| error.is_none());
        if let Some(old) = superseded {
            let reply = Reply::Transfer(Err(TransferError::Failed(old.to)));
            self.effects.replies.push((old.request, reply));
        }
        match error {
            Some(error) => self.effects.replies.push((request, Reply::Transfer(Err(error)))),
            None => {
                self.member.transfer_leader(to).map_err(self.fatal())?;
                self.members.transfer = Some(PendingTransfer {
                    request,
                    to,
                    deadline_us: self.now_us + self.limits.request_timeout_us,
                });
            }
        }
        Ok(())
    }

    /// Answers the pending transfer if the target leads, or if it failed.
    pub(super) fn check_transfer(&mut self) {
        let Some(transfer) = &self.members.transfer else {
            return;
        };
        let to = transfer.to;
        let leads = self.member.role() == Role::Leader;
        let outcome = if self.member.leader() == Some(to) {
            Ok(())
        } else if (leads && self.member.transferring_to() != Some(to))
            || (!leads && self.member.leader().is_some())
            || transfer.deadline_us <= self.now_us
        {
            Err(TransferError::Failed(to))
        } else {
            return;
        };
        if let Some(transfer) = self.members.transfer.take() {
            self.effects
                .replies
                .push((transfer.request, Reply::Transfer(outcome)));
        }
    }

    pub(super) fn tick_members(&mut self) {
        let now_us = self.now_us;
        if let Some(change) = self.members.change.take_if(|change| change.deadline_us <= now_us) {
            let reply = Reply::Change(Err(ChangeError::Unknown("it was not in effect in time")));
            self.effects.replies.push((change.request, reply));
        }
    }

    /// Stops taking part in the group, after a peer has reported that this member was removed (M4).
    pub(super) fn retire(&mut self) {
        if self.removed {
            return;
        }
        self.removed = true;
        let tombstone = LogOp::Tombstone {
            shard: LOG,
            replica: self.member.id(),
        };
        let batch = LogBatch {
            ops: vec![tombstone],
            sync: true,
        };
        self.write(None, batch);
        self.effects.applied.push(Applied::Removed);
        self.delivered_count += 1;
        if let Some(change) = self.members.change.take() {
            let reply = Reply::Change(Err(ChangeError::Unknown("the member was removed")));
            self.effects.replies.push((change.request, reply));
        }
        if let Some(transfer) = self.members.transfer.take() {
            let reply = Reply::Transfer(Err(TransferError::NotLeader { hint: None }));
            self.effects.replies.push((transfer.request, reply));
        }
        self.fail_reads();
    }
}

/// Refuses changes that are not valid.
fn check(membership: &Membership, changes: &[Change]) -> Result<(), ChangeError> {
    let invalid = |text: String| Err(ChangeError::Invalid(text));
    if changes.is_empty() {
        return invalid("the list of changes is empty".into());
    }
    let mut voters = membership.voters.clone();
    for (at, change) in changes.iter().enumerate() {
        let id = change.id();
        if changes[..at].iter().any(|other| other.id() == id) {
            return invalid(format!("member {id} is changed twice"));
        }
        match change {
            Change::AddVoter { address, .. } | Change::AddLearner { address, .. } => {
                if id == NodeId(0) {
                    return invalid("a member's id must not be 0".into());
                }
                if membership.removed.contains(&id) {
                    return invalid(format!(
                        "id {id} belonged to a removed member; ids are never reused (M3)"
                    ));
                }
                if address.len() > 1024 {
                    return invalid(format!("the address of member {id} is longer than 1024 bytes"));
                }
                if matches!(change, Change::AddVoter { .. }) {
                    voters.insert(id);
                } else {
                    voters.remove(&id);
                }
            }
            Change::Remove { .. } => {
                if !membership.contains(id) {
                    return invalid(format!("{id} is not a member"));
                }
                voters.remove(&id);
            }
        }
    }
    if voters.is_empty() {
        return invalid("no voter would be left".into());
    }
    Ok(())
}
