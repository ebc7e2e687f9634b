//! Passes the messages that have arrived on this worker's *worker links* to its store, and handles broken links. A node
//! has several workers (event loops), and each has its own connection to every other node (K3).
//!
//! Codes such as K3 name rules in `docs/internals/rules.md`.

use quorate_store::Input;
use quorate_transport::WorkerLinkEvent;

use super::Reactor;
use crate::run::RunError;

impl Reactor {
    #[inline]
    pub(super) fn take_worker_link_events(&mut self) -> Result<(), RunError> {
        if self.worker_links.events().is_empty() {
            return Ok(());
        }
        let mut events = std::mem::take(self.worker_links.events());
        for WorkerLinkEvent {
            store,
            link,
            number,
            what,
        } in events.drain(..)
        {
            match what {
                Ok(message) => self.store.handle(
                    self.times,
                    Input::WorkerLink {
                        from: store,
                        link,
                        number,
                        message,
                    },
                )?,
                // Messages may have been lost. Stores notice a loss only through a disconnect, so the whole link to the
                // peer is cut.
                Err(reason) => self.on_worker(0, move |first| {
                    if let Some(links) = &mut first.links
                        && first.store.link(store) == Some(link)
                    {
                        links.sever(store, reason);
                    }
                    Ok(())
                })?,
            }
        }
        *self.worker_links.events() = events;
        Ok(())
    }
}
