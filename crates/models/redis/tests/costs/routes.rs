//! For the tests of cost: translates a command into the operations and queries that a node would send, and
//! runs them on a shard that counts the rows they touch.

use bytes::Bytes;
use quorate_model_redis::commands::key_sampler::{KeySampler, Page, Sampling};
use quorate_model_redis::commands::listing::{PAGE_KEYS, scan_options};
use quorate_model_redis::commands::spec::Route;
use quorate_model_redis::commands::{self, Compact, Words};
use quorate_proto::{Answer, Op, Query, RunIn, Token};
use quorate_request::SLOTS;

use super::shard::Shard;

struct Line(Vec<Bytes>);

impl Words for Line {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn word(&self, at: usize) -> &[u8] {
        &self.0[at]
    }

    fn shared(&self, at: usize) -> Bytes {
        self.0[at].clone()
    }

    fn quoted(&self, at: usize) -> Vec<u8> {
        self.0[at].to_vec()
    }
}

impl Shard {
    /// The reply to a command. What it writes is counted and dropped.
    pub(super) fn probe(&mut self, args: Vec<Bytes>) -> Vec<Token> {
        let spec = commands::find(&args[0]).unwrap();
        if spec.name == "randomkey" {
            return self.sample();
        }
        if matches!(spec.name, "dbsize" | "keys" | "scan") {
            return self.walk(spec.name);
        }
        if spec.name == "flushall" {
            return tokens_of(self.try_out(&Op::FlushDatabases));
        }
        let keys = args[1..].iter().cloned();
        let requests = match if self.database == 0 {
            spec.route
        } else {
            Route::Whole
        } {
            Route::Short(parse) => vec![parse(&Line(args.clone()), self.now_ms).unwrap()],
            Route::GetEach => keys.map(|key| Compact::Read(Query::Get { key })).collect(),
            Route::CountEach => keys.map(|key| Compact::Read(Query::Exists { key })).collect(),
            Route::DeleteEach => keys.map(|key| Compact::Write(Op::Delete { key })).collect(),
            Route::SetEach => {
                let sets = args[1..].chunks(2).map(|pair| [&["set".into()], pair].concat());
                return sets.flat_map(|set| self.probe(set)).collect();
            }
            Route::Whole | Route::FlushShards | Route::ToIndexes | Route::ToDatabases => {
                return tokens_of(self.whole(args));
            }
        };
        let answers = requests.into_iter().map(|request| match request {
            Compact::Read(query) => self.read(&query),
            Compact::Write(op) => self.try_out(&op),
            Compact::NoCompactForm { .. } => self.whole(args.clone()),
        });
        answers.flat_map(tokens_of).collect()
    }

    fn whole(&mut self, mut args: Vec<Bytes>) -> Answer {
        let writes = commands::find(&args[0]).unwrap().writes;
        commands::dump::name_restore(&mut args);
        commands::correct(&mut args);
        let run = self.run_of(vec![args]);
        match self.database {
            _ if writes => self.try_out(&self.op_of(run)),
            0 => self.read(&Query::Run(run)),
            database => self.read(&Query::RunIn(RunIn { database, run })),
        }
    }

    /// RANDOMKEY, as a node serves it.
    fn sample(&mut self) -> Vec<Token> {
        let slots = 0..if self.database == 0 { SLOTS } else { 1 };
        let mut sampler = KeySampler::new(self.database, [slots], self.run_of(Vec::new()).seed);
        loop {
            let requests = match sampler.next_step(usize::MAX) {
                Sampling::Ask(requests) => requests,
                Sampling::Done(key) => return key.into_iter().map(Token::Bulk).collect(),
            };
            let pages = requests
                .into_iter()
                .map(|asked| match self.read(&Query::ScanIn(Box::new(asked))) {
                    Answer::Page { next, keys, count } => Page { next, keys, count },
                    other => panic!("{other:?} is no page"),
                });
            sampler.take(pages.collect());
        }
    }

    /// DBSIZE, KEYS or the first call of SCAN, page by page.
    fn walk(&mut self, name: &str) -> Vec<Token> {
        let mut asked = scan_options(&Line(vec!["scan".into(), "0".into()])).unwrap();
        let wants_all = matches!(name, "dbsize" | "keys");
        (asked.database, asked.count_only) = (self.database, name == "dbsize");
        if self.database > 0 {
            asked.end_slot = 1;
        }
        if wants_all {
            asked.limit = PAGE_KEYS;
        }
        let (mut found, mut total) = (Vec::new(), 0);
        loop {
            let Answer::Page { next, keys, count } = self.read(&Query::ScanIn(Box::new(asked.clone())))
            else {
                panic!("no page")
            };
            total += count;
            found.extend(keys.into_iter().map(Token::Bulk));
            match next {
                Some(next) if wants_all || total == 0 => asked.from = next,
                _ if asked.count_only => return vec![Token::Int(total as i64)],
                _ => return found,
            }
        }
    }
}

fn tokens_of(answer: Answer) -> Vec<Token> {
    vec![match answer {
        Answer::Reply(reply) => return reply.tokens().collect(),
        Answer::Ok => Token::Status("OK".into()),
        // As the form `Flag` says it.
        Answer::Nil => Token::Int(0),
        Answer::Int(number) => Token::Int(number),
        Answer::Bulk(text) => Token::Bulk(text),
        Answer::Error(error) => Token::Error(error.to_string().into()),
        other => panic!("{other:?}"),
    }]
}
