//! A real Redis on a private socket, as the reference. It runs each script, and also executes the commands that our run
//! of the script calls.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;

use bytes::Bytes;
use quorate_proto::{Reply, ReplyWriter, Resp, Token};
use quorate_testing::RedisServer;

use crate::Bench;

struct Connection(BufReader<UnixStream>);

impl Connection {
    fn run(&mut self, words: &[impl AsRef<[u8]>]) -> Reply {
        let mut request = ReplyWriter::default();
        request.array(words.len());
        words.iter().for_each(|word| request.bulk(word.as_ref()));
        let mut wire = Vec::new();
        request.finish().write(Resp::Two, &mut wire);
        self.0.get_mut().write_all(&wire).unwrap();
        let mut reply = ReplyWriter::default();
        let mut open = 1;
        while open > 0 {
            let token = self.token();
            open += match token {
                Token::Array(count) | Token::Set(count) => count,
                Token::Map(count) => 2 * count,
                _ => 0,
            };
            open -= 1;
            reply.token(&token);
        }
        reply.finish()
    }

    fn token(&mut self) -> Token {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line).unwrap();
        assert!(!line.is_empty(), "Redis has ended");
        let text = Bytes::copy_from_slice(&line[1..line.len() - 2]);
        let number = || String::from_utf8_lossy(&text).parse::<i64>().unwrap();
        match line[0] {
            b'+' => Token::Status(text),
            b'-' => Token::Error(text),
            b',' => Token::Number(text),
            b':' => Token::Int(number()),
            b'*' => Token::Array(number() as u32),
            b'~' => Token::Set(number() as u32),
            b'%' => Token::Map(number() as u32),
            b'$' if number() >= 0 => {
                let mut bytes = vec![0; number() as usize + 2];
                self.0.read_exact(&mut bytes).unwrap();
                Token::Bulk(Bytes::from(bytes).slice(..number() as usize))
            }
            b'$' | b'_' => Token::Nil,
            kind => panic!("a reply of kind {}", char::from(kind)),
        }
    }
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
