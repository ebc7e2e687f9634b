//! A real Redis on a private socket, as the reference. It runs each script, and also executes the commands that our run
//! of the script calls.

use std::io::{BufReader, Write as _};
use std::os::unix::net::UnixStream;

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Resp, Token};
use quorate_testing::{RedisServer, resp};

use crate::Bench;

struct Connection(BufReader<UnixStream>);

impl Connection {
    fn run(&mut self, words: &[impl AsRef<[u8]>]) -> Reply {
        let request = resp::encode(&Vec::from_iter(words.iter().map(AsRef::as_ref)));
        self.0.get_mut().write_all(&request).unwrap();
        let mut reply = ReplyWriter::default();
        write_tokens(&resp::Reply::read(&mut self.0), &mut reply);
        reply.finish()
    }
}

/// Converts a reply of Redis to the tokens that a script gets from a command.
fn write_tokens(reply: &resp::Reply, out: &mut ReplyWriter) {
    if let resp::Reply::Aggregate(_, elements) = reply {
        let count = elements.len() as u32;
        out.token(&match reply.kind() {
            b'~' => Token::Set(count),
            b'%' => Token::Map(count / 2),
            _ => Token::Array(count),
        });
        return elements.iter().for_each(|element| write_tokens(element, out));
    }
    out.token(
        &match (reply.kind(), reply.content().map(Bytes::copy_from_slice)) {
            (_, None) => Token::Nil,
            (b'+', Some(text)) => Token::Status(text),
            (b'-', Some(text)) => Token::Error(text),
            (b',', Some(text)) => Token::Number(text),
            (b':', Some(text)) => Token::Int(String::from_utf8_lossy(&text).parse().unwrap()),
            (b'$', Some(bytes)) => Token::Bulk(bytes),
            _ => panic!("an unexpected kind of reply: {reply:?}"),
        },
    );
}

pub(crate) struct Pair {
    _server: RedisServer,
    theirs: Connection,
    /// In another database, and in RESP3, which keeps the types of replies.
    host: Connection,
    bench: Bench,
    differences: Vec<String>,
}

impl Pair {
    pub(crate) fn start() -> Self {
        let server = RedisServer::start();
        let connect = || Connection(BufReader::new(server.connect()));
        let mut pair = Self {
            theirs: connect(),
            host: connect(),
            _server: server,
            bench: Bench::roomy(),
            differences: Vec::new(),
        };
        pair.host.run(&["hello", "3"]);
        pair.host.run(&["select", "1"]);
        pair
    }

    /// Runs a script on both sides, and notes if the replies differ. Says whether ours is no error.
    pub(crate) fn compare(&mut self, source: &str, args: &[Bytes]) -> bool {
        let mut words = ["eval", source, "1", "k"].map(str::as_bytes).to_vec();
        words.extend(args.iter().map(|arg| &arg[..]));
        let theirs = self.theirs.run(&words);
        let ours = self
            .bench
            .run_with(source.as_bytes(), args, &mut |words| Some(self.host.run(&words)));
        let [theirs, ours] = [theirs, ours.expect(source)].map(|reply| {
            let mut wire = Vec::new();
            reply.write(Resp::Two, &mut wire);
            wire.escape_ascii().to_string()
        });
        if theirs != ours {
            self.differences.push(format!(
                "{source} {args:?}\n  Redis: {theirs:.600}\n  ours:  {ours:.600}"
            ));
        }
        !ours.starts_with('-')
    }

    pub(crate) fn assert_alike(&self) {
        let count = self.differences.len();
        assert!(
            count == 0,
            "{count} differ:\n{}",
            self.differences[..count.min(25)].join("\n")
        );
    }
}
