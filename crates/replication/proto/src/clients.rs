//! Messages for commands that concern the clients of all nodes: `CLIENT LIST`, `CLIENT KILL`, `CLIENT UNBLOCK`,
//! `MONITOR`, the slow log and hot keys, and the check whether a node may stop. The node that gets the command asks the
//! others and combines their answers. The server handles these messages; they never reach the store.

use bytes::Bytes;

use crate::StopReport;
use crate::codec::wire;

/// One command in this many is sampled for the hot key statistics.
pub const SAMPLED_ONE_IN: u64 = 128;

wire! {
    /// What one node asks another about its clients.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ClientsQuery {
        /// Lists the matching clients, for `CLIENT LIST`.
        List {
            /// Only clients with these ids, in ascending order. Empty: all.
            ids: Vec<u64>,
            /// `Some(true)` selects only subscribers, and `Some(false)` only other clients.
            subscribes: Option<bool>,
        } = 1,
        /// Unblocks a client if it is blocked, for `CLIENT UNBLOCK`.
        Unblock {
            /// The client's id.
            client: u64,
            /// The client gets an error instead of the reply for a timeout.
            with_error: bool,
        } = 2,
        /// Closes the connections of the matching clients, for `CLIENT KILL`.
        Kill {
            /// Selects the clients.
            filter: Box<ClientFilter>,
            /// The command replies with the number of killed clients instead of OK.
            counts: bool,
        } = 3,
        /// Subscribes the asking node to this node's [`ClientsMessage::Feed`] for some seconds, for `MONITOR`.
        Monitor = 4,
        /// Asks for a [`ClientsMessage::Report`].
        Survey(Subject) = 5,
        /// Holds back the commands of all clients, for `CLIENT PAUSE`.
        Pause {
            /// For how long, from the arrival of the query.
            ms: u64,
            /// Whether all commands wait, and not only the writes.
            stops_reads: bool,
        } = 6,
        /// Ends a pause, for `CLIENT UNPAUSE`.
        Unpause = 7,
        /// Asks for a line that describes the node's longest-running function, for `FUNCTION STATS`.
        RunningFunction = 8,
        /// `CLIENT LIST` or `CLIENT KILL` with the filters of Valkey.
        Matching {
            /// A client must meet all of them.
            conditions: Vec<ClientCondition>,
            /// For `CLIENT KILL`, the id of the client that sent it.
            killer: Option<u64>,
        } = 9,
    }

    /// One filter of [`ClientsQuery::Matching`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ClientCondition {
        /// The filter's name in lower case, such as `lib-name`.
        pub filter: Bytes,
        /// A client meets the condition if it matches any of these.
        pub values: Vec<Bytes>,
        /// The client must match none of them instead.
        pub is_negated: bool,
    }

    /// A query about clients, or its response.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ClientsMessage {
        /// A query, from the node that is running the command.
        Ask {
            /// Identifies the query. The response repeats it.
            number: u64,
            /// What is asked.
            query: ClientsQuery,
        } = 1,
        /// The response to a query that selects clients.
        Found {
            /// The query's number.
            number: u64,
            /// One line of `CLIENT LIST` for each matching client; an empty line if it was killed. `None` if the lines
            /// are too long to send.
            lines: Option<Bytes>,
        } = 2,
        /// The response to [`ClientsQuery::Survey`].
        Report {
            /// The query's number.
            number: u64,
            /// What was asked for.
            seen: Seen,
        } = 3,
        /// Lines for `MONITOR`, sent to the nodes that have subscribed.
        Feed(Bytes) = 4,
    }

    /// The filter of `CLIENT KILL`. A client must match all fields that are set.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct ClientFilter {
        /// The id of the client that sent the command.
        pub asker: u64,
        /// Whether that client is exempt (`SKIPME`).
        pub spares_asker: bool,
        /// The client's id.
        pub id: Option<u64>,
        /// Whether the client is a subscriber.
        pub subscribes: Option<bool>,
        /// The client's user.
        pub user: Option<Bytes>,
        /// The client's address.
        pub address: Option<Bytes>,
        /// The advertised address of the client's node.
        pub local_address: Option<Bytes>,
        /// The minimum age of the connection, in seconds.
        pub age_s_min: u64,
    }

    /// What a survey, a query to all nodes, asks for.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Subject {
        /// The newest entries of the slow log.
        SlowCommands = 1,
        /// The keys that were used most in the last minute.
        HotKeys = 2,
        /// Whether the asking node may stop.
        Stop {
            /// If the answer is yes, the node counts the asker as stopped when others ask.
            reserves: bool,
        } = 150,
        /// What the verdict on the cluster's health needs of a node.
        Health = 220,
        /// The watches of etcd's clients.
        EtcdWatches = 221,
    }

    /// One node's data for a [`Subject`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Seen {
        /// Slow log entries, newest first.
        SlowCommands(Vec<SlowCommand>) = 1,
        /// Hot keys, hottest first.
        HotKeys(Vec<HotKey>) = 2,
        /// The state of the shards that the node shares with the asking node.
        Stop(Box<StopReport>) = 150,
        /// The node's health as JSON, so that a release can add a fact without a new cluster version.
        Health(Bytes) = 220,
        /// The names of the key spaces that have watches, each with their number.
        EtcdWatches(Vec<(Bytes, u64)>) = 221,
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
        /// The command's name and its first keys.
        pub outline: Bytes,
    }

    /// A key that is often used.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct HotKey {
        /// The key's database, by the cluster's own number, or [`HotKey::OF_ETCD`]. Clients in single mode see other numbers.
        pub database: u8,
        /// SipHash-1-3 of the whole key, under a key of zeros.
        pub digest: u64,
        /// The slot by which it is routed.
        pub slot: u16,
        /// A prefix of the key, as printable ASCII.
        pub text: Bytes,
        /// How many of the sampled commands have named it.
        pub samples: u64,
    }
}

impl HotKey {
    /// The `database` of etcd's keys. Their `text` begins with the name of their key space and a space.
    pub const OF_ETCD: u8 = u8::MAX;
}
