//! Workload and checker for raw (non-transactional) keys, each of which must be linearizable. A scan counts as a read
//! of every key that it passes, whether or not it returns it.

use bytes::Bytes;
use quorate_client_core::Error;
use quorate_client_core::ordered::Raw;

use super::keys::Wanted;
use super::link::SimLink;
use crate::linearizability::{Answer, Budget, Command, Operation, Outcome, Verdict, check_kv};
use crate::violation::Violation;

const COLUMNS: [&str; 2] = ["default", "lock"];

/// One command of a client.
struct Call<'a> {
    link: &'a SimLink,
    client: u64,
    column: &'static str,
    invoked: u64,
}

pub(super) async fn client(link: SimLink, client: u64) -> Result<(), Violation> {
    while link.think(link.plan.think_us_max).await {
        let column = COLUMNS[usize::from(link.one_in(4))];
        let call = Call {
            link: &link,
            client,
            column,
            invoked: link.now_us(),
        };
        let (key, raw) = (link.any_key(), call.raw());
        match link.below(6) {
            0 | 1 => {
                let value = format!("{client}:{}", call.invoked);
                call.record(
                    &key,
                    Command::put(value.clone()),
                    raw.put(&key, value).await.map(|()| Answer::Done),
                );
            }
            2 => call.record(
                &key,
                Command::Delete,
                raw.delete(&key).await.map(|()| Answer::Done),
            ),
            3 => call.record(&key, Command::Get, raw.get(&key).await.map(Answer::Value)),
            _ => _ = call.scan(&link.any_range()).await?,
        }
    }
    Ok(())
}

/// Reads all keys, and checks the history.
pub(super) async fn last(link: SimLink) -> Result<(), Violation> {
    for column in COLUMNS {
        let call = Call {
            link: &link,
            client: 0,
            column,
            invoked: link.now_us(),
        };
        while !call.scan(&Wanted::all()).await? {}
    }
    let detail = match check_kv(&link.shared().raw, &Budget::default()) {
        Verdict::Linearizable => return Ok(()),
        Verdict::NotLinearizable(explanation) => explanation.to_string(),
        Verdict::Unknown(why) => why,
    };
    Violation::err("raw keys are linearizable", detail)
}

impl Call<'_> {
    fn raw(&self) -> Raw<SimLink> {
        Raw::new(self.link.clone()).column(self.column)
    }

    /// Records a scan as reads. Returns whether it was answered.
    async fn scan(&self, wanted: &Wanted) -> Result<bool, Violation> {
        let Ok(pairs) = self.raw().range(wanted.range()).await else {
            return Ok(false);
        };
        let mut taken = 0;
        for key in wanted.candidates() {
            if taken < wanted.limit {
                let value = pairs
                    .get(taken)
                    .filter(|pair| pair.0 == key)
                    .map(|pair| pair.1.clone());
                taken += usize::from(value.is_some());
                self.record(&key, Command::Get, Ok(Answer::Value(value)));
            }
        }
        if taken < pairs.len() {
            let detail = format!("{wanted:?} gave {pairs:?}");
            return Violation::err("a scan has the keys of its range, in order", detail);
        }
        Ok(true)
    }

    fn record(&self, key: &Bytes, command: Command, result: Result<Answer, Error>) {
        let mut shared = self.link.shared();
        let at = shared.now_us;
        shared.counts.raw += u64::from(result.is_ok());
        shared.raw.push(Operation {
            client: self.client,
            key: [self.column.as_bytes(), b"/", key].concat().into(),
            command,
            invoked: self.invoked,
            outcome: match result {
                Ok(answer) => Outcome::Done { at, answer },
                Err(error) if error.is_unknown() => Outcome::Unknown,
                Err(_) => Outcome::NotApplied { at },
            },
        });
    }
}
