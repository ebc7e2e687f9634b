//! Connections through a third node while a link is cut.

use super::Mutant;

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        area: "links",
        name: "no-relay-is-asked",
        breaks: "N1: a store whose link to another is cut never asks a third one to relay",
        suite: "everything",
        check: "every shard accepts a write once faults have ended",
        file: "crates/replication/transport/src/circuits.rs",
        original: "if `search.due_us <= self.now_us` {",
        replacement: "false",
    },
    Mutant {
        area: "links",
        name: "circuit-with-worker-links",
        breaks: "N2: workers send on worker links of their own, which a circuit does not have",
        suite: "transactions",
        check: "every node serves commands over shards while one link is cut",
        file: "crates/cluster/store/src/host/peers.rs",
        original: "|link| `link.path == Path::Direct` &&",
        replacement: "true",
    },
    Mutant {
        area: "links",
        name: "write-forwarded-until-its-deadline",
        breaks: "O3: the refusal of a write that was never proposed comes after its deadline",
        suite: "batches",
        check: "a command has the reply that the scene expects",
        file: "crates/cluster/store/src/requests/gateway.rs",
        original: "let reserve_us = `routed.reserve_us(host.options.election_timeout_us())`;",
        replacement: "0",
    },
];
