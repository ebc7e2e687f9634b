//! A worker's own connections to the other nodes (K3).

use quorate_store::Input;
use quorate_transport::StrandEvent;

use super::Reactor;
use crate::run::RunError;

impl Reactor {
    #[inline]
    pub(super) fn take_strand_events(&mut self) -> Result<(), RunError> {
        if self.strands.events().is_empty() {
            return Ok(());
        }
        let mut events = std::mem::take(self.strands.events());
        for StrandEvent {
            store,
            link,
            number,
            what,
        } in events.drain(..)
        {
            match what {
                Ok(message) => self.store.handle(
                    self.times,
                    Input::Strand {
                        from: store,
                        link,
                        number,
                        message,
                    },
                )?,
                // Messages may be lost, and stores learn of that only as the end of the whole connection.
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
        *self.strands.events() = events;
        Ok(())
    }
}
