//! Publishing and subscribing.

use std::collections::{BTreeSet, VecDeque};
use std::io;

use bytes::Bytes;
use quorate_client_core::{Route, invalid, unexpected};

use crate::net::{Frame, Listener};
use crate::replies::{count, items, string};
use crate::resp::{self, Reply};
use crate::{Client, Command, Error};

/// What can be subscribed to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Topic {
    /// A channel of PUBLISH.
    Channel(Bytes),
    /// All such channels that match a glob pattern.
    Pattern(Bytes),
    /// A channel of SPUBLISH.
    Sharded(Bytes),
}

impl Topic {
    /// The channel of this name.
    pub fn channel(name: impl AsRef<[u8]>) -> Self {
        Self::Channel(Bytes::copy_from_slice(name.as_ref()))
    }

    /// The channels that match.
    pub fn pattern(pattern: impl AsRef<[u8]>) -> Self {
        Self::Pattern(Bytes::copy_from_slice(pattern.as_ref()))
    }
}

/// A message that was published.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// The subscribed topic that matched. A message is delivered once for each matching topic.
    pub topic: Topic,
    /// Its channel.
    pub channel: Bytes,
    /// The published payload.
    pub payload: Bytes,
}

/// What a [`Subscription`] receives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The next message.
    Message(Message),
    /// The connection was lost, and messages may be missing here. All topics have been subscribed to again, so reload
    /// any state that the messages keep up to date.
    Gap,
}

/// Receives the messages of some topics, on a connection of its own. [`Client::subscribe`] creates it.
///
/// If its node stops, hangs, or cuts it off for being too slow, it subscribes on another one and reports an [`Event::Gap`].
///
/// ```no_run
/// use quorate_client::{Client, Event, Topic};
///
/// # async fn example(client: &Client) -> Result<(), quorate_client::Error> {
/// let mut news = client.subscribe([Topic::channel("news")]).await?;
/// loop {
///     match news.receive().await? {
///         Event::Message(message) => println!("{:?}", message.payload),
///         Event::Gap => println!("some may be missing"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    topics: BTreeSet<Topic>,
    listener: Option<Listener>,
    /// The node whose connection broke last, and why.
    lost: Option<(Route, String)>,
    /// Events to return before reading from the listener again. `None` is a gap.
    ready: VecDeque<Option<Reply>>,
}

#[allow(clippy::missing_errors_doc, reason = "see `Error`")]
impl Client {
    /// Publishes a message. It is published once, even if the request is retried. Returns the number of subscribers.
    pub async fn publish(&self, channel: impl AsRef<[u8]>, payload: impl AsRef<[u8]>) -> Result<u64, Error> {
        count(
            self.command(&Command::write("PUBLISH").arg(channel).arg(payload))
                .await?,
        )
    }

    /// Subscribes to at least one topic. It returns when a node has confirmed all.
    pub async fn subscribe(&self, topics: impl IntoIterator<Item = Topic>) -> Result<Subscription, Error> {
        let mut subscription = Subscription {
            client: self.clone(),
            topics: topics.into_iter().collect(),
            listener: None,
            lost: None,
            ready: VecDeque::new(),
        };
        subscription.listener = Some(subscription.connect(None).await?);
        Ok(subscription)
    }
}

impl Subscription {
    /// Waits for the next event. Nothing is lost if the future is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the connection is lost and no node answers within the deadline; the next call tries again.
    /// [`Error::Refused`] if the user may no longer subscribe, or the connection is lost when no topic is left.
    pub async fn receive(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(ready) = self.ready.pop_front() {
                return ready.map_or(Ok(Event::Gap), event);
            }
            match &mut self.listener {
                Some(listener) => match listener.early.pop_front() {
                    Some(message) => return event(message),
                    None => match listener.message().await {
                        Ok(message) => return event(message),
                        Err(error) => {
                            let broken = self.listener.take();
                            self.lose(broken, &error);
                        }
                    },
                },
                None => self.reconnect(None).await?,
            }
        }
    }

    /// Subscribes to one more topic.
    ///
    /// # Errors
    ///
    /// See [`Error`]. The other topics stay.
    pub async fn add(&mut self, topic: Topic) -> Result<(), Error> {
        match self.change("", &topic).await {
            // Retry on a new connection, so that the error is classified like that of any other command.
            Some(Reply::Error(_)) => drop(self.client.listen(&frame("", [&topic]), None).await?),
            Some(_) => {
                self.topics.insert(topic);
                return Ok(());
            }
            None => {}
        }
        self.reconnect(Some(&topic)).await?;
        self.topics.insert(topic);
        Ok(())
    }

    /// Ends the subscription to a topic. Its messages that have arrived already are still received.
    pub async fn remove(&mut self, topic: &Topic) {
        if self.topics.remove(topic) && matches!(self.change("UN", topic).await, Some(Reply::Error(_))) {
            let refusing = self.listener.take();
            self.lose(
                refusing,
                &io::Error::other("the node does not end a subscription"),
            );
        }
    }

    /// Subscribes (`un` is empty) or unsubscribes (`un` is "UN"), and returns the reply, or `None` if the connection is
    /// lost. Dropping the future also drops the connection, since the reply would be mistaken for that of the next
    /// command.
    async fn change(&mut self, un: &str, topic: &Topic) -> Option<Reply> {
        let mut listener = self.listener.take()?;
        match listener.change(&frame(un, [topic])).await {
            Ok(reply) => {
                self.listener = Some(listener);
                Some(reply)
            }
            Err(error) => {
                self.lose(Some(listener), &error);
                None
            }
        }
    }

    fn lose(&mut self, listener: Option<Listener>, why: &io::Error) {
        if let Some(listener) = listener {
            self.ready.extend(listener.early.into_iter().map(Some));
            self.lost = Some((listener.route, why.to_string()));
        }
    }

    async fn connect(&mut self, more: Option<&Topic>) -> Result<Listener, Error> {
        if self.topics.is_empty() && more.is_none() {
            return Err(invalid("a subscription needs a topic"));
        }
        let all = frame("", self.topics.iter().chain(more));
        self.client.listen(&all, self.lost.take()).await
    }

    async fn reconnect(&mut self, more: Option<&Topic>) -> Result<(), Error> {
        self.listener = Some(self.connect(more).await?);
        self.ready.push_back(None);
        Ok(())
    }
}

/// Encodes one command per topic, so that each gets exactly one reply, even if it is an error.
fn frame<'t>(un: &str, topics: impl IntoIterator<Item = &'t Topic>) -> Frame {
    let mut frame = Frame::default();
    for (at, topic) in topics.into_iter().enumerate() {
        let (kind, name) = match topic {
            Topic::Channel(name) => ("", name),
            Topic::Pattern(name) => ("P", name),
            Topic::Sharded(name) => ("S", name),
        };
        resp::encode(
            &mut frame.bytes,
            &[format!("{kind}{un}SUBSCRIBE").as_bytes(), name],
        );
        frame.queued = at;
    }
    frame
}

fn event(message: Reply) -> Result<Event, Error> {
    let words: Vec<Bytes> = items(message)?
        .into_iter()
        .map(string)
        .collect::<Result<_, _>>()?;
    let (topic, channel, payload) = match &words[..] {
        [kind, channel, payload] if kind == "message" => (Topic::Channel(channel.clone()), channel, payload),
        [_, channel, payload] => (Topic::Sharded(channel.clone()), channel, payload),
        [_, pattern, channel, payload] => (Topic::Pattern(pattern.clone()), channel, payload),
        _ => return Err(unexpected(&Reply::Bulk(words.join(&b' ')))),
    };
    Ok(Event::Message(Message {
        topic,
        channel: channel.clone(),
        payload: payload.clone(),
    }))
}
