//! The unanswered requests (*questions*) of a simulated administrator. The table checks that each is answered once,
//! by the node that was asked. `T` is what the asker needs to remember about a request.

use std::collections::BTreeMap;

use quorate_store::RequestId;

use crate::violation::Violation;

/// The unanswered requests, each with its node.
pub(super) struct Questions<T> {
    next_id: u64,
    open: BTreeMap<RequestId, (usize, T)>,
}

impl<T> Questions<T> {
    /// Request ids start at `first`.
    pub(super) fn new(first: u64) -> Self {
        Self {
            next_id: first,
            open: BTreeMap::new(),
        }
    }

    /// Records a request to a node, and returns its id.
    pub(super) fn ask(&mut self, node: usize, question: T) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        self.open.insert(id, (node, question));
        id
    }

    /// Removes and returns an answered request.
    pub(super) fn answered(&mut self, node: usize, id: RequestId) -> Result<T, Violation> {
        match self.open.remove(&id) {
            Some((asked, question)) if asked == node => Ok(question),
            _ => {
                let (node, id) = (node + 1, id.0);
                let detail = format!("node {node} answers question {id} again, or one that it never got");
                Violation::err("every request is answered once", detail)
            }
        }
    }

    /// Forgets the requests to a node that died.
    pub(super) fn lost(&mut self, node: usize) {
        self.open.retain(|_, (asked, _)| *asked != node);
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }
}
