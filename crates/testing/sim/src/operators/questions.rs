//! Questions to nodes, each of which is answered once.

use std::collections::BTreeMap;

use quorate_store::RequestId;

use crate::violation::Violation;

/// What was asked and is not answered, with the node that was asked.
pub(super) struct Questions<T> {
    next_id: u64,
    open: BTreeMap<RequestId, (usize, T)>,
}

impl<T> Questions<T> {
    /// Their ids are counted from `first`.
    pub(super) fn new(first: u64) -> Self {
        Self {
            next_id: first,
            open: BTreeMap::new(),
        }
    }

    /// A node is asked; returns the question's id.
    pub(super) fn ask(&mut self, node: usize, question: T) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        self.open.insert(id, (node, question));
        id
    }

    /// A node answers; returns what it was asked.
    pub(super) fn answered(&mut self, node: usize, id: RequestId) -> Result<T, Violation> {
        match self.open.remove(&id) {
            Some((asked, question)) if asked == node => Ok(question),
            _ => {
                let (node, id) = (node + 1, id.0);
                let detail = format!("node {node} answers question {id} again, or one that it never got");
                Err(Violation::new("every request is answered once", detail))
            }
        }
    }

    /// A node died, and with it what it was asked.
    pub(super) fn lost(&mut self, node: usize) {
        self.open.retain(|_, (asked, _)| *asked != node);
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }
}
