//! Connections (`ClientSession`s) that share a memory budget: what they count, reserve, wait for and refuse.
//!
//! The search for mutants also runs the tests that are `pub(crate)`.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::Answer;
use quorate_resp::{ClientMemory, ClientSession};
use quorate_store::{ClientOutcome, ClientRequest, Deferred};
use quorate_testing::resp::encode;

use crate::client_support::{Harness, view};

const MAX: usize = 8 << 20;
const REFUSED: &str = "-NOTAPPLIED the node has too little memory";

fn connect(memory: &Arc<ClientMemory>) -> Harness {
    let mut client = Harness::new(view(&[0]), 1);
    client.session = client.session.with_memory(Arc::clone(memory));
    client
}

/// A client that holds this much memory, in a command that never ends.
fn holding(memory: &Arc<ClientMemory>, bytes: usize) -> Harness {
    let mut client = connect(memory);
    client.send(&encode(&[b"ECHO", &vec![b'x'; bytes]])[..bytes]);
    assert_eq!(client.session.report_memory(), bytes);
    client
}

/// Sends bytes. If their command waits for memory, that wait ends without any.
fn send_in_vain(client: &mut Harness, memory: &ClientMemory, bytes: &[u8]) {
    client.send(bytes);
    if client.session.command_ticket().is_some() {
        memory.refuse_waiting_commands();
        client.send(b"");
    }
}

fn with_keys(command: &str, keys: usize) -> Vec<u8> {
    encode(&[vec![command.as_bytes()], vec![&b"k"[..]; keys]].concat())
}

/// A client whose reads all have the same answer, and the parts of the server and the store that serve it.
struct Reader {
    client: Harness,
    value: Bytes,
    requests: Vec<ClientRequest>,
    /// The reads at the store, with their limits.
    in_flight: Vec<(Deferred, u32)>,
}

impl Reader {
    fn new(memory: &Arc<ClientMemory>, bytes: usize, reads: usize) -> Self {
        Self::of(connect(memory), bytes, &b"GET k\r\n".repeat(reads))
    }

    fn of(mut client: Harness, bytes: usize, input: &[u8]) -> Self {
        client.send(input);
        Self {
            client,
            value: vec![b'v'; bytes].into(),
            requests: Vec::new(),
            in_flight: Vec::new(),
        }
    }

    /// Answers or defers the reads in flight, and sends the next ones.
    fn step(&mut self, memory: &ClientMemory) {
        for (read, limit) in std::mem::take(&mut self.in_flight) {
            if read.bytes > limit {
                self.client.session.defer(read);
            } else {
                let request = self
                    .requests
                    .iter()
                    .find(|request| request.id == read.id)
                    .unwrap();
                self.client
                    .complete(request, ClientOutcome::Done(Answer::Bulk(self.value.clone())));
            }
        }
        let first_waiting = memory.grant().unwrap_or(u64::MAX);
        if let Some(ticket) = self
            .client
            .session
            .memory_ticket()
            .filter(|ticket| *ticket < first_waiting)
        {
            self.client.session.memory_granted(ticket);
        }
        self.client.with(ClientSession::process);
        self.in_flight
            .extend(std::iter::from_fn(|| self.client.session.resume()));
        for request in self.client.take() {
            let ClientRequest {
                id, stream, target, ..
            } = request;
            let read = Deferred {
                id,
                stream,
                target,
                bytes: self.value.len() as u32,
            };
            self.in_flight
                .push((read, self.client.session.answer_limit_for(id).unwrap_or(u32::MAX)));
            self.requests.push(request);
        }
        self.client.session.report_memory();
    }

    /// The bytes of the answers that the session has, or that the store may build for it.
    fn answer_bytes(&mut self) -> usize {
        let fitting = self.in_flight.iter().filter(|(read, limit)| read.bytes <= *limit);
        fitting.count() * self.value.len() + self.client.session.output().len()
    }

    /// Reads the output, and returns how many replies it had.
    fn read(&mut self) -> usize {
        self.client.session.output().split().len() / self.value.len()
    }
}

#[cfg_attr(test, test)]
pub(crate) fn answers_are_reserved_before_they_are_built_and_all_arrive_once_clients_read() {
    let memory = ClientMemory::new(MAX);
    let mut readers = Vec::from_iter((0..60).map(|n| Reader::new(&memory, 70_000 + n * 5_000, 10)));
    let mut replies = 0;
    for round in 0..300 {
        for reader in &mut readers {
            replies += if round < 20 { 0 } else { reader.read() };
            reader.step(&memory);
        }
        let built: usize = readers.iter_mut().map(Reader::answer_bytes).sum();
        assert!(
            built <= memory.used() && !memory.is_scarce(),
            "answers are reserved: {built} bytes in {memory:?}"
        );
        assert!(round != 19 || memory.grant().is_some(), "no read had to wait");
    }
    assert_eq!(replies, 600);
    drop(readers);
    assert_eq!(memory.used(), 0);
}

#[test]
fn a_large_answer_is_starved_neither_by_smaller_ones_nor_by_memory_that_stays_in_use() {
    for (held, bytes) in [(4096, MAX / 2), (MAX / 4 * 3, MAX / 8)] {
        let memory = ClientMemory::new(MAX);
        let _holder = holding(&memory, held);
        let mut others = Vec::from_iter((0..30).map(|_| Reader::new(&memory, 200_000, 1000)));
        let mut large = Reader::new(&memory, bytes, 1);
        let is_served = (0..100).any(|_| {
            for other in &mut others {
                other.read();
                other.step(&memory);
            }
            large.step(&memory);
            large.read() == 1
        });
        assert!(is_served, "beside {held} bytes");
    }
}

#[test]
fn reads_of_several_keys_do_not_fill_the_budget_with_unfinished_replies() {
    let memory = ClientMemory::new(MAX);
    let mut readers = Vec::from_iter((0..60).map(|_| {
        let mut client = connect(&memory);
        // A stale MGET is a plain read of each key.
        client.line("QUORATE READS stale");
        client.output();
        Reader::of(client, 100_000, b"MGET a b c d e f g h\r\n")
    }));
    let mut values = 0;
    for _ in 0..500 {
        for reader in &mut readers {
            values += reader.read();
            reader.step(&memory);
            assert!(!memory.is_exceeded());
        }
    }
    assert_eq!(values, 60 * 8);
    assert!(memory.used() < MAX / 16, "{memory:?}");
}

#[test]
fn a_single_read_may_pass_pipelines_that_nobody_reads() {
    let memory = ClientMemory::new(MAX);
    let mut readers =
        Vec::from_iter((0..=40).map(|n| Reader::new(&memory, 300_000, if n < 40 { 9 } else { 1 })));
    for reader in &mut readers {
        (0..4).for_each(|_| reader.step(&memory));
    }
    assert_eq!(
        readers
            .iter_mut()
            .position(|reader| reader.client.session.overtake_for_memory()),
        Some(40)
    );
    (0..2).for_each(|_| readers[40].step(&memory));
    assert_eq!(readers[40].read(), 1);
    drop(readers);
    assert_eq!(memory.used(), 0);
}

#[test]
fn closed_connections_give_back_what_they_wait_for_or_were_granted() {
    let memory = ClientMemory::new(MAX);
    let mut readers = Vec::from_iter((0..20).map(|_| Reader::new(&memory, 1 << 20, 1)));
    for reader in &mut readers {
        (0..3).for_each(|_| reader.step(&memory));
    }
    let first = memory.grant().unwrap();
    readers.drain(..2);
    assert!(memory.grant().unwrap() > first);
    drop(readers);
    assert_eq!((memory.grant(), memory.used()), (None, 0));
}

#[test]
fn what_is_counted_covers_what_is_allocated() {
    let keys = Vec::from_iter((0..20_000).map(|number| format!("{{k}}{number}")));
    let transaction = |command: &[u8], count| [b"MULTI\r\n", &command.repeat(count)[..]].concat();
    let set = encode(&[b"SET", b"a", b"b"]);
    for (name, input) in [
        ("a transaction", transaction(&set, 20_000)),
        (
            "an EXEC",
            [transaction(&set, 20_000), b"EXEC\r\n".into()].concat(),
        ),
        ("commands for the node", transaction(b"CLIENT ID\r\n", 20_000)),
        (
            "many keys in a transaction",
            transaction(&with_keys("DEL", 100), 500),
        ),
        (
            "ignored input in a transaction",
            transaction(&[&set[..], &b"*0\r\n".repeat(2000)].concat(), 100),
        ),
        ("many arguments", with_keys("RPUSH", 50_000)),
        (
            "an unfinished command",
            with_keys("RPUSH", 50_000)[..250_000].into(),
        ),
        (
            "watched keys",
            encode(&Vec::from_iter(
                [&b"WATCH"[..]]
                    .into_iter()
                    .chain(keys.iter().map(String::as_bytes)),
            )),
        ),
        ("a held pipeline", b"SET a b\r\nRPUSH l x\r\n".repeat(500)),
    ] {
        let memory = ClientMemory::new(1 << 30);
        let mut client = connect(&memory);
        // This builds the table of commands.
        client.line("PING");
        let allocated =
            allocation_counter::measure(|| input.chunks(1 << 16).for_each(|piece| client.send(piece)));
        let (allocated, counted) = (allocated.bytes_current as usize, client.session.report_memory());
        // A buffer that has doubled is partly untouched, and so not resident.
        assert!(
            allocated <= counted * 3 / 2 && counted <= allocated * 3,
            "{name}: {allocated} bytes allocated, {counted} counted"
        );
    }
}

#[cfg_attr(test, test)]
pub(crate) fn a_transaction_that_does_not_fit_is_aborted_and_frees_its_memory() {
    let memory = ClientMemory::new(MAX);
    let mut client = connect(&memory);
    client.line("MULTI");
    let is_refused = (0..200).any(|_| {
        client.send(&b"SET a b\r\n".repeat(100));
        assert!(!memory.is_exceeded(), "the budget is kept");
        client.output().contains(REFUSED)
    });
    assert!(is_refused && client.session.report_memory() < 16 << 10);
    client.line("EXEC");
    assert!(client.output().starts_with("-EXECABORT") && client.take().is_empty());
}

#[test]
fn large_commands_wait_for_memory_in_the_order_of_their_arrival() {
    let (memory, command) = (
        ClientMemory::new(MAX),
        encode(&[b"SET", b"k", &vec![b'v'; MAX / 4]]),
    );
    let (holder, mut clients) = (holding(&memory, MAX / 4 * 3), [(); 2].map(|()| connect(&memory)));
    let reads = |client: &mut Harness| {
        client.send(b"");
        client.session.wants_input(MAX)
    };
    for client in &mut clients {
        client.send(&command[..100]);
        assert!(!reads(client));
    }
    drop(holder);
    let [first, second] = &mut clients;
    memory.set_node_room(MAX / 8);
    assert!(!reads(first), "the node as a whole has no room");
    assert!(memory.next_command_bytes() > MAX / 8);
    memory.set_node_room(MAX);
    assert!(!reads(second) && reads(first) && reads(second));
    for client in &mut clients {
        client.send(&command[100..]);
        assert_eq!((client.output(), client.take().len()), (String::new(), 1));
    }
}

#[test]
fn large_commands_are_refused_if_memory_stays_short_and_small_ones_run() {
    for command in [
        encode(&[b"SET", b"k", &vec![b'v'; 2 << 20]]),
        with_keys("RPUSH", 20_000),
        with_keys("SUBSCRIBE", 2000),
    ] {
        let memory = ClientMemory::new(MAX);
        let (_holder, mut client) = (holding(&memory, MAX / 4 * 3), connect(&memory));
        for piece in command.chunks(9999) {
            send_in_vain(&mut client, &memory, piece);
            assert!(memory.used() < MAX / 8 * 7 + 20_000);
        }
        assert!(client.output().starts_with(REFUSED) && client.take().is_empty());
        assert!(client.session.report_memory() < 16 << 10);
        client.send(b"MULTI\r\nSET a b\r\nEXEC\r\n");
        assert_eq!(
            (client.output(), client.take().len()),
            ("+OK\r\n+QUEUED\r\n".into(), 1)
        );
    }
}

#[cfg_attr(test, test)]
pub(crate) fn nothing_runs_that_depends_on_a_refused_command() {
    let (large, transaction) = (vec![b'k'; 2 << 20], &b"MULTI\r\nSET a b\r\nEXEC\r\n"[..]);
    for (refused, later, error) in [
        (with_keys("WATCH", 20_000), transaction, "-EXECABORT"),
        (encode(&[b"WATCH", &large]), transaction, "-EXECABORT"),
        (
            encode(&[b"SET", b"job", &large]),
            b"RPUSH jobs job\r\n",
            "-NOTAPPLIED",
        ),
    ] {
        let memory = ClientMemory::new(MAX);
        let (_holder, mut client) = (holding(&memory, MAX / 4 * 3), connect(&memory));
        [&refused, later]
            .concat()
            .chunks(1 << 16)
            .for_each(|piece| send_in_vain(&mut client, &memory, piece));
        let replies = client.output();
        assert!(
            replies.starts_with(REFUSED) && replies[1..].contains(error),
            "dependent commands are refused: {replies}"
        );
        assert!(client.take().is_empty());
    }
}

#[test]
fn a_connection_keeps_less_output_as_the_budget_fills() {
    for (held, unsent) in [(4096, 600_000..800_000), (MAX / 4 * 3, 10_000..30_000)] {
        let memory = ClientMemory::new(MAX);
        let (_holder, mut client) = (holding(&memory, held), connect(&memory));
        (0..100).for_each(|_| client.send(&encode(&[b"ECHO", &[b'x'; 10_000]])));
        let bytes = client.session.output().len();
        assert!(unsent.contains(&bytes), "{bytes} bytes beside {held}");
    }
}
