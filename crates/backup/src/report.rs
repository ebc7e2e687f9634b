//! The summary of a backup that was taken, verified or restored.

use std::time::Instant;

use bytes::Bytes;
use indicatif::{HumanBytes, HumanCount};
use quorate_archive::replay::format_time;
use quorate_model_etcd::Name;
use quorate_proto::Moment;
use quorate_request::KeySpace;
use serde_json::{Map, Value, json};

use super::contents::Contents;
use super::ordered::Tally;
use super::users::{self, Restored};

/// What a backup holds, and what was done with it.
pub struct Report {
    pub(super) contents: Contents,
    /// The length of the backup.
    pub(super) bytes: u64,
    /// The ordered keys, if it has any.
    pub(super) ordered: Option<Tally>,
    /// The users, if it has them.
    pub(super) users: Option<Bytes>,
    /// The libraries of functions, if it has any.
    pub(super) functions: Option<Bytes>,
    /// For a backup: how many times a shard had to be read again.
    pub(super) read_anew: Option<u64>,
    /// For a backup: whether all shards were read as of the same moment.
    pub(super) is_one_moment: Option<bool>,
    /// For a restore: the number of keys in the cluster at the end.
    pub(super) found: Option<u64>,
    /// For a restore: what became of the users.
    pub(super) restored_users: Option<Restored>,
}

impl Report {
    pub(super) fn new(contents: Contents, bytes: u64) -> Self {
        Self {
            contents,
            bytes,
            ordered: None,
            users: None,
            functions: None,
            read_anew: None,
            is_one_moment: None,
            found: None,
            restored_users: None,
        }
    }

    /// Whether the backup has the users.
    pub fn has_users(&self) -> bool {
        self.users.is_some()
    }

    /// What a restore has done with the users.
    pub fn restored_users(&self) -> Option<&Restored> {
        self.restored_users.as_ref()
    }

    /// The key space, if this is what `backup --etcd-key-space` writes. The format has no mark for that, so it is known by
    /// what it lacks.
    pub(crate) fn only_etcd_key_space(&self) -> Option<Name> {
        let ordered = self.ordered.as_ref()?;
        let has_no_more = self.users.is_none()
            && self.functions.is_none()
            && self.contents.indexes.is_empty()
            && self.contents.shards.len() == 1
            && self.contents.sum().keys == 0
            && ordered.spaces() == [KeySpace::Etcd];
        let mut names = ordered.etcd_names();
        names.pop_first().filter(|_| has_no_more && names.is_empty())
    }

    /// Formats the report. `done` is the verb for its first line, such as "restored".
    pub fn text(&self, done: &str, begun: Instant, is_json: bool) -> String {
        let seconds = begun.elapsed().as_secs_f64();
        if is_json {
            return self.json(seconds).to_string();
        }
        let (sum, shards) = (self.contents.sum(), &self.contents.shards);
        let times = || shards.iter().map(|moment| moment.wall_ms);
        let [first, last] = [times().min(), times().max()].map(|ms| format_time(ms.unwrap_or(0)));
        let mut lines = vec![
            format!("{done} {} in {seconds:.1} s", HumanBytes(self.bytes)),
            format!(
                "keys     {}, of which {} have a deadline",
                HumanCount(sum.keys),
                HumanCount(self.contents.expiring())
            ),
        ];
        let databases = self.databases();
        lines.extend(
            databases.map(|(database, keys)| format!("         {} in database {database}", HumanCount(keys))),
        );
        lines.push(format!("shards   {}, taken from {first} to {last}", shards.len()));
        if self.is_one_moment == Some(false) {
            lines.push("         one after the other, not at one moment".to_owned());
        }
        if let Some(count @ 1..) = self.read_anew {
            lines.push(format!("         {count} had to be read anew"));
        }
        lines.push(format!("digest   {:016x}", sum.digest));
        lines.extend(self.ordered.iter().flat_map(Tally::lines));
        let users = match &self.users {
            None => "not in the backup",
            Some(dump) if users::is_empty(dump) => "none were set up",
            Some(_) if self.found.is_some() && self.restored_users.is_none() => {
                "in the backup, and not restored"
            }
            Some(_) => "in the backup",
        };
        lines.push(format!("users    {users}"));
        if self.functions.is_some() {
            lines.push("code     libraries of functions are in the backup".to_owned());
        }
        if !self.contents.indexes.is_empty() {
            lines.push(format!("indexes  {}", self.index_names().join(", ")));
        }
        if let Some(found) = self.found {
            let (found, expired) = (HumanCount(found), HumanCount(sum.keys - found));
            lines.push(format!(
                "counted  {found} keys in the cluster; {expired} have expired since"
            ));
        }
        lines.extend(self.restored_users.iter().flat_map(Restored::lines));
        lines.join("\n")
    }

    fn index_names(&self) -> Vec<String> {
        let names = self.contents.indexes.iter();
        names.map(|name| name.escape_ascii().to_string()).collect()
    }

    /// The non-empty databases, each with its number of keys.
    fn databases(&self) -> impl Iterator<Item = (u8, u64)> {
        (0..).zip(self.contents.databases).filter(|(_, keys)| *keys > 0)
    }

    fn json(&self, seconds: f64) -> Value {
        let (sum, shards) = (self.contents.sum(), &self.contents.shards);
        let shard = |moment: &Moment| {
            json!({
                "shard": moment.shard.0,
                "first-slot": moment.span.first_slot(),
                "last-slot": moment.span.last_slot(),
                "index": moment.index.0,
                "time-ms": moment.wall_ms,
            })
        };
        let databases = self
            .databases()
            .map(|(database, keys)| (database.to_string(), keys.into()));
        let mut report = json!({
            "bytes": self.bytes,
            "seconds": seconds,
            "keys": sum.keys,
            "keys-with-deadline": self.contents.expiring(),
            "databases": databases.collect::<Map<_, _>>(),
            "has-users": self.users.is_some(),
            "has-functions": self.functions.is_some(),
            "indexes": self.index_names(),
            "digest": format!("{:016x}", sum.digest),
            "cluster": shards.first().map(|first| format!("{:032x}", first.cluster.0)),
            "shards": shards.iter().map(shard).collect::<Vec<_>>(),
        });
        if let Some(restored) = &self.restored_users {
            report["users"] = json!(restored.names);
        }
        if let Some(ordered) = &self.ordered {
            report["ordered"] = ordered.json();
        }
        if let Some(is_one_moment) = self.is_one_moment {
            report["is-one-moment"] = is_one_moment.into();
        }
        for (name, number) in [("read-anew", self.read_anew), ("keys-counted", self.found)] {
            if let Some(number) = number {
                report[name] = number.into();
            }
        }
        report
    }
}
