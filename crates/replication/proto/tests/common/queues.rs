//! Generators of the messages for scripts, blocking commands and publish/subscribe.

use quorate_proto::{
    ForwardBody, KeyEventsSetting, Op, PeerMessage, PubSubMessage, Publication, Published, Query, Ran,
    ReplyWriter, Run, Topic, TopicKind, Wait,
};
use quorate_storage::ShardId;

use super::Gen;

impl Gen {
    /// One of the four queries and the three messages.
    pub(crate) fn queue_message(&mut self, kind: u64) -> PeerMessage {
        match kind % super::QUEUE_MESSAGES {
            kind @ 0..4 => {
                let query = self.queue_query(kind);
                self.request(ForwardBody::Read(query))
            }
            kind => PeerMessage::PubSub(Box::new(self.pubsub(kind))),
        }
    }
    pub(crate) fn queue_query(&mut self, kind: u64) -> Query {
        match kind % 4 {
            0 => Query::Wait(Box::new(Wait {
                database: self.below(16) as u8,
                run: Run {
                    keys: self.list(Gen::bytes),
                    commands: vec![self.list(Gen::bytes)],
                    is_transaction: self.bool(),
                    watched: Vec::new(),
                    seed: self.next(),
                },
                since_ms: self.u64(),
                session: self.bool().then(|| self.session()),
            })),
            1 => Query::Leave {
                slot: self.next() as u16,
                seed: self.next(),
            },
            2 => Query::Replicas {
                wanted: self.u64() as u32,
            },
            _ => Query::KillScript,
        }
    }
    pub(crate) fn ran(&mut self) -> Op {
        let mut reply = ReplyWriter::default();
        reply.array(2);
        reply.bulk(&self.bytes());
        reply.int(self.u64() as i64);
        Op::Ran(Box::new(Ran {
            slot: self.next() as u16,
            changes: self.list(|g| (g.bytes(), g.option(Gen::bytes))),
            publications: self.list(Gen::publication),
            reply: reply.finish(),
        }))
    }
    pub(super) fn publication(&mut self) -> Publication {
        if self.bool() {
            Publication::Message {
                channel: self.bytes(),
                is_sharded: self.bool(),
                payload: self.bytes(),
            }
        } else {
            Publication::KeyEvent {
                database: self.below(16) as u8,
                event: self.bytes(),
                key: self.bytes(),
            }
        }
    }
    fn pubsub(&mut self, kind: u64) -> PubSubMessage {
        match kind % 3 {
            0 => ordered(Published {
                shard: ShardId(self.u64()),
                term: self.term(),
                index: self.index(),
                wall_ms: self.u64(),
                is_late: self.bool(),
                publications: self.list(Gen::publication),
            }),
            1 => PubSubMessage::Subscribers {
                topic: Topic {
                    kind: [TopicKind::Channel, TopicKind::Pattern, TopicKind::Sharded]
                        [self.below(3) as usize],
                    name: self.bytes(),
                },
                count: self.u64() as u32,
            },
            _ => PubSubMessage::KeyEvents(KeyEventsSetting {
                set_ms: self.u64(),
                flags: self.next() as u16,
            }),
        }
    }
}

/// The message with the first entry that a shard publishes.
pub(crate) fn ordered(published: Published) -> PubSubMessage {
    PubSubMessage::Ordered {
        after: Default::default(),
        sent_in: published.term,
        published,
        is_awaited: false,
    }
}
