//! What nodes ask each other about their clients' connections, and their surveys. Stores neither send nor take these messages.

use bytes::Bytes;

use crate::StopReport;
use crate::codec::wire;

/// One command of so many is a sample for the hot keys.
pub const SAMPLED_ONE_IN: u64 = 128;

wire! {
    /// A question about a node's clients.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ClientsQuery {
        /// Finds those that `CLIENT LIST` asks for.
        List {
            /// Only those with these ids, in ascending order. Empty: any.
            ids: Vec<u64>,
            /// Only those that subscribe, or only the others.
            subscribes: Option<bool>,
        } = 1,
        /// Finds a client if it is blocked, and ends its wait.
        Unblock {
            /// Its id.
            client: u64,
            /// It gets an error, and not the reply of a timeout.
            with_error: bool,
        } = 2,
        /// Finds those that `CLIENT KILL` names, and closes their connections.
        Kill {
            /// Which.
            filter: Box<ClientFilter>,
            /// The reply is their number, and not OK.
            counts: bool,
        } = 3,
        /// Finds none. For some seconds the asker gets the node's [`ClientsMessage::Feed`].
        Monitor = 4,
        /// Asks for a [`ClientsMessage::Report`].
        Survey(Subject) = 5,
    }

    /// A question or its answer.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ClientsMessage {
        /// The question.
        Ask {
            /// The answer repeats it.
            number: u64,
            /// What is asked.
            query: ClientsQuery,
        } = 1,
        /// The answer.
        Found {
            /// That of the question.
            number: u64,
            /// A line of `CLIENT LIST` for each client that was found, an empty one if it was killed. None if they are too long.
            lines: Option<Bytes>,
        } = 2,
        /// The answer to a survey.
        Report {
            /// That of the question.
            number: u64,
            /// What was asked for.
            seen: Seen,
        } = 3,
        /// Lines of `MONITOR`.
        Feed(Bytes) = 4,
    }

    /// The clients for which all of this holds.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct ClientFilter {
        /// The id of the client that asks.
        pub asker: u64,
        /// That one is left out.
        pub spares_asker: bool,
        /// Their id.
        pub id: Option<u64>,
        /// Whether they subscribe.
        pub subscribes: Option<bool>,
        /// Their user.
        pub user: Option<Bytes>,
        /// Their address.
        pub address: Option<Bytes>,
        /// The advertised address of their node.
        pub local_address: Option<Bytes>,
        /// Seconds since they connected, at least.
        pub age_s_min: u64,
    }

    /// What a survey is about.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Subject {
        /// The newest entries of the slow log.
        SlowCommands = 1,
        /// The keys that were used most in the last minute.
        HotKeys = 2,
        /// Whether the asking node may stop. Only for nodes that know [`Feature::ReplicaHealth`](crate::Feature::ReplicaHealth).
        Stop {
            /// After a yes, the answers to other nodes count the asking one as stopped.
            reserves: bool,
        } = 150,
    }

    /// What a node has seen of a [`Subject`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Seen {
        /// The newest first.
        SlowCommands(Vec<SlowCommand>) = 1,
        /// The hottest first.
        HotKeys(Vec<HotKey>) = 2,
        /// The shards that it shares with the asking node.
        Stop(Box<StopReport>) = 150,
    }

    /// An entry of a slow log. Its texts are printable ASCII.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct SlowCommand {
        /// Its number on its node.
        pub id: u64,
        /// When it ended.
        pub wall_ms: u64,
        /// Its duration.
        pub took_us: u64,
        /// The address of its client.
        pub client: Bytes,
        /// The name of its client.
        pub name: Bytes,
        /// Its name and its first keys.
        pub outline: Bytes,
    }

    /// A key that is often used.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct HotKey {
        /// Its database, as the cluster counts them.
        pub database: u8,
        /// SipHash-1-3 of the whole key, under a key of zeros.
        pub digest: u64,
        /// The slot by which it is routed.
        pub slot: u16,
        /// Its beginning, as printable ASCII.
        pub text: Bytes,
        /// How many of the sampled commands have named it.
        pub samples: u64,
    }
}
