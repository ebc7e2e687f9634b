//! Translates a `ClientRequest` into Redis commands, and a reply into a `ClientOutcome`. The server's `ClientSession`
//! does the inverse. So workloads can be written in terms of requests, and still exercise the real protocol code.

use bytes::Bytes;
use quorate_api::error_replies;
use quorate_client_core::resp::Reply;
use quorate_model_redis::commands::spec::Route;
use quorate_model_redis::commands::{self, Internal};
use quorate_model_redis::scripts::ScriptCall;
use quorate_proto::{
    self as proto, Answer, CommandError, Delay, ExpireCondition, Expiry, ForwardBody, Op, Query, ReplyWriter,
    Run, SetCondition, SetExpiry, Token, UnknownReason,
};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, ClientRequest, Refusal, Target};

/// A command with its arguments.
pub(super) type Words = Vec<Bytes>;

/// The database and Redis commands for a request. The last command's reply is the outcome. `None` if Redis has no
/// command for the request.
pub(super) fn commands_of(request: &ClientRequest) -> Option<(u8, Vec<Words>)> {
    let Target::Slot(_) = request.target else {
        return None;
    };
    let (database, mut lines) = match (run_of(&request.body), &request.body) {
        (Some((database, run)), _) => (database, lines_of(run)),
        (None, ForwardBody::Read(Query::Get { key })) => (0, vec![words("get", [key])]),
        (None, ForwardBody::Write(op)) => (0, vec![string_command(op)?]),
        (None, _) => return None,
    };
    // An exactly-once write is prefixed with `ONCE client seq [ACK lowest]`.
    if let Some(session) = request.session {
        let mut once = words(
            "once",
            [&format!("{:032x}", session.client).into(), &number(session.seq)],
        );
        match session.lowest {
            0 => {}
            lowest if lowest <= session.seq => once.extend(words("ack", [&number(lowest)])),
            _ => return None,
        }
        lines.last_mut()?.splice(..0, once);
    }
    Some((database, lines))
}

/// The database and commands of a request that carries verbatim commands.
pub(super) fn run_of(body: &ForwardBody) -> Option<(u8, &Run)> {
    match body {
        ForwardBody::Write(Op::Run(run)) => Some((0, run)),
        ForwardBody::Write(Op::RunIn(run_in)) => Some((run_in.database, &run_in.run)),
        ForwardBody::Read(Query::Run(run)) => Some((0, run)),
        ForwardBody::Read(Query::RunIn(run_in)) => Some((run_in.database, &run_in.run)),
        _ => None,
    }
}

/// Whether this command goes into the Raft log verbatim, as a `Run`, even outside a transaction. Checkers identify a
/// logged command by the random seed of its `Run`. Other commands become compact operations, which have no seed.
pub(crate) fn is_logged_whole(command: &[Bytes]) -> bool {
    commands::find(&command[0]).is_none_or(|spec| matches!(spec.route, Route::Whole))
}

/// Whether two runs have the same commands, ignoring the version suffix that a node appends to the name of a command
/// whose behaviour has changed between releases.
pub(crate) fn has_same_commands(one: &Run, other: &Run) -> bool {
    are_same(&one.commands, &other.commands)
}

/// Whether a step of a gathered pipeline has the commands of a write.
pub(super) fn is_step_of(step: &[Words], write: &Op) -> bool {
    match write.commands() {
        Some((_, run)) => are_same(step, &run.commands),
        None => are_same(step, string_command(write).as_slice()),
    }
}

fn are_same(one: &[Words], other: &[Words]) -> bool {
    let is_same = |(a, b): (&Words, &Words)| match (ScriptCall::of(a), ScriptCall::of(b)) {
        // A session adds the caller, and may leave out the source.
        (Some(a), Some(b)) => a.args == b.args,
        _ => commands::unmarked(&a[0]) == commands::unmarked(&b[0]) && a[1..] == b[1..],
    };
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}

fn words<const N: usize>(name: &'static str, arguments: [&Bytes; N]) -> Words {
    [name.into()]
        .into_iter()
        .chain(arguments.into_iter().cloned())
        .collect()
}

fn number(value: impl ToString) -> Bytes {
    value.to_string().into()
}

fn lines_of(run: &Run) -> Vec<Words> {
    let command = |args: &Words| match (ScriptCall::of(args), &args[..]) {
        (Some(call), _) => {
            let source = call.source.expect("simulated clients send the text of a script");
            [
                &words("eval", [source, &number(run.keys.len())]),
                &run.keys,
                call.args,
            ]
            .concat()
        }
        (None, [name, key]) if name == Internal::Fingerprint.name() => words("watchmark", [key]),
        (None, _) => args.clone(),
    };
    let commands = run.commands.iter().map(command);
    if !run.is_transaction && run.watched.is_empty() {
        return commands.collect();
    }
    let guard = |(key, mark): &(Bytes, u128)| words("ifunchanged", [key, &format!("{mark:032x}").into()]);
    let mut lines = vec![words("multi", [])];
    lines.extend(run.watched.iter().map(guard).chain(commands));
    lines.push(words("exec", []));
    lines
}

fn string_command(op: &Op) -> Option<Words> {
    Some(match op {
        Op::Set {
            key,
            value,
            expiry,
            condition,
            get,
        } => {
            let mut line = [words("set", [key, value]), expiry_option(*expiry)?].concat();
            line.extend(match condition {
                SetCondition::Always => None,
                SetCondition::IfAbsent => Some(Bytes::from("nx")),
                SetCondition::IfPresent => Some(Bytes::from("xx")),
            });
            line.extend(get.then(|| Bytes::from("get")));
            line
        }
        Op::CompareAndSet {
            key,
            expected,
            value,
            expiry,
        } => [words("cas", [key, expected, value]), expiry_option(*expiry)?].concat(),
        Op::GetExpire {
            key,
            expiry: Some(expiry),
        } => [words("getex", [key]), expiry_option(SetExpiry::Set(*expiry))?].concat(),
        Op::Expire {
            key,
            expiry: Expiry::In(ms),
            condition: ExpireCondition::Always,
        } => words("pexpire", [key, &number(ms)]),
        Op::Append { key, value } => words("append", [key, value]),
        Op::SetRange { key, offset, value } => words("setrange", [key, &number(offset), value]),
        Op::Increment { key, delta } => words("incrby", [key, &number(delta)]),
        Op::GetDelete { key } => words("getdel", [key]),
        Op::Delete { key } => words("del", [key]),
        Op::Persist { key } => words("persist", [key]),
        Op::SetAllIfAbsent { pairs } if pairs.len() == 1 => words("msetnx", [&pairs[0].0, &pairs[0].1]),
        _ => return None,
    })
}

fn expiry_option(expiry: SetExpiry) -> Option<Words> {
    match expiry {
        SetExpiry::Clear => Some(Vec::new()),
        SetExpiry::Keep => Some(words("keepttl", [])),
        SetExpiry::Set(Expiry::In(ms @ 1..)) => Some(words("px", [&number(ms)])),
        SetExpiry::Set(_) => None,
    }
}

/// The kind of answer to decode from a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Expected {
    /// OK, null, a number or a string, as for a compact operation on a string.
    Plain,
    /// Any reply, for commands that are logged verbatim.
    Whole,
    /// The reply of `WATCHMARK`: for each key a token (its mark), by which a later transaction checks that the key is
    /// unchanged.
    Marks,
}

impl Expected {
    pub(super) fn of(body: &ForwardBody) -> Self {
        match run_of(body) {
            None => Self::Plain,
            Some((_, run)) if run.commands[0][0] == Internal::Fingerprint.name() => Self::Marks,
            Some(_) => Self::Whole,
        }
    }

    pub(super) fn outcome(self, reply: Reply) -> ClientOutcome {
        if let Reply::Error(text) = &reply
            && let Some(failure) = failure_of(text)
        {
            return failure;
        }
        ClientOutcome::Done(match (self, reply) {
            (Self::Plain, Reply::Simple(text)) if text == "OK" => Answer::Ok,
            (Self::Plain, Reply::Nil) => Answer::Nil,
            (Self::Plain, Reply::Int(value)) => Answer::Int(value),
            (Self::Plain, Reply::Bulk(bytes)) => Answer::Bulk(bytes.into()),
            (Self::Plain, Reply::Error(text)) if text == CommandError::NotAnInteger.to_string() => {
                Answer::Error(CommandError::NotAnInteger)
            }
            // The checkers accept any other reply only on keys whose answers they do not check.
            (_, reply) => Answer::Reply(proto::Reply::of(|writer| self.write(&reply, writer))),
        })
    }

    fn write(self, reply: &Reply, writer: &mut ReplyWriter) {
        match reply {
            Reply::Simple(text) => writer.token(&Token::Status(text.clone().into())),
            Reply::Error(text) => writer.error(text.as_bytes()),
            Reply::Int(value) => writer.int(*value),
            Reply::Bulk(digits) if self == Self::Marks => {
                let mark = u128::from_str_radix(&String::from_utf8_lossy(digits), 16);
                writer.bulk(&mark.expect("a mark has hexadecimal digits").to_le_bytes());
            }
            Reply::Bulk(bytes) => writer.bulk(bytes),
            Reply::Nil => writer.nil(),
            Reply::Array(items) => {
                writer.array(items.len());
                items.iter().for_each(|item| self.write(item, writer));
            }
        }
    }
}

/// The outcome for a cluster error. `None` if the error is the reply of a command that ran.
fn failure_of(text: &str) -> Option<ClientOutcome> {
    // The text is matched against each refusal's own text, rebuilt with the numbers found in it. In
    // `MOVED slot host:port`, the second number is the port, which the simulator sets to the store's id.
    let mut numbers = text
        .split([' ', ':', ';'])
        .filter_map(|word| word.parse::<u64>().ok());
    let (first, second) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
    let refusals = [
        Refusal::NoLeader(ShardId(first)),
        Refusal::NoMajority {
            reachable: first as u32,
            of: second as u32,
        },
        Refusal::Superseded,
        Refusal::Overtaken,
        Refusal::Behind,
        Refusal::EarlierFailed,
        Refusal::DiskFull,
        Refusal::NoShard,
        Refusal::ShardSplit,
        Refusal::SessionFromFuture,
        Refusal::OtherCommand,
        Refusal::NeverRuns,
        Refusal::ShuttingDown,
    ];
    let refusal = refusals
        .into_iter()
        .chain(Delay::ALL.iter().copied().map(Refusal::Delayed))
        .find(|refusal| text.contains(&refusal.to_string()));
    match text.split(' ').next()? {
        "MOVED" => Some(ClientOutcome::Redirect {
            leader: StoreId(second),
        }),
        "UNKNOWN" => {
            let mut reasons = UnknownReason::ALL.iter().copied();
            let reason = reasons.find(|reason| error_replies::unknown(*reason) == text.as_bytes());
            Some(ClientOutcome::Unknown(reason.unwrap_or(UnknownReason::Timeout)))
        }
        "NOTAPPLIED" | "CLUSTERDOWN" => Some(ClientOutcome::NotApplied(refusal.unwrap_or(Refusal::Busy))),
        // A command of the transaction was redirected.
        _ if text.starts_with("EXECABORT") => Some(ClientOutcome::NotApplied(Refusal::Busy)),
        _ => refusal.map(ClientOutcome::NotApplied),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_that_checkers_tell_apart_are_read_back() {
        let read = |text: Vec<u8>| failure_of(&String::from_utf8(text).unwrap());
        for refusal in [
            Refusal::NoLeader(ShardId(7)),
            Refusal::Superseded,
            Refusal::Overtaken,
            Refusal::Behind,
            Refusal::Delayed(Delay::Lock),
            Refusal::ShardSplit,
            Refusal::SessionFromFuture,
            Refusal::OtherCommand,
            Refusal::NeverRuns,
        ] {
            let outcome = Some(ClientOutcome::NotApplied(refusal));
            assert_eq!(read(error_replies::not_applied(refusal)), outcome);
            assert_eq!(read(error_replies::not_read(refusal)), outcome);
        }
        for reason in UnknownReason::ALL {
            assert_eq!(
                read(error_replies::unknown(*reason)),
                Some(ClientOutcome::Unknown(*reason))
            );
        }
        let leader = StoreId(3);
        assert_eq!(
            failure_of("MOVED 866 n3:3"),
            Some(ClientOutcome::Redirect { leader })
        );
        assert_eq!(failure_of(&CommandError::NotAnInteger.to_string()), None);
    }
}
