//! The cluster's side of an import from etcd, or of a comparison with one: reads and writes one of the cluster's etcd *key
//! spaces*. The calls are wrapped in `QUORATE BACKUP` and `QUORATE RESTORE`, so the tools need no port for etcd's clients.
//! An import writes in numbered *steps*.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use prost::Message;
use quorate_acl::{Table, User};
use quorate_client::resp::Reply;
use quorate_model_etcd::messages::etcd::{Empty, RangeRequest, RangeResponse};
use quorate_model_etcd::messages::inner::{
    ImportStep, Lease, LeasesPage, LeasesQuery, RangePage, RangeQuery, State, UsagePage, UsageQuery,
};
use quorate_model_etcd::{Error, Name, Read, Usage, Write, decode_answer};
use quorate_proto::Answer;

use super::Sides;
use crate::cluster::{Cluster, Nodes};
use crate::failure::Failure;

pub(super) struct Target {
    pub(super) cluster: Cluster,
    pub(super) name: Name,
    /// The key space's state after the last step.
    pub(super) state: State,
    /// A random number by which the key space tells this process's steps from those of another import.
    pub(super) run: u64,
    steps: u64,
}

/// The sizes of a key space's keys with a prefix, by so many further parts of their paths.
///
/// # Errors
/// If the key space cannot be read.
pub fn usage(nodes: &Nodes, name: Name, prefix: Bytes, depth: u32) -> Result<Usage, Failure> {
    let (mut target, mut usage) = (Target::open(nodes, name)?, Usage::default());
    let mut query = UsageQuery {
        prefix,
        depth,
        cursor: Bytes::new(),
    };
    loop {
        let page: UsagePage = target.read(&Read::Usage(query.clone()))?;
        page.prefixes.into_iter().for_each(|sum| usage.add(sum));
        if page.next.is_empty() {
            return Ok(usage);
        }
        query.cursor = page.next;
    }
}

impl Target {
    pub(super) fn connect(sides: &Sides<'_>) -> Result<Self, Failure> {
        Self::open(&sides.nodes, sides.name.clone())
    }

    fn open(nodes: &Nodes, name: Name) -> Result<Self, Failure> {
        let mut target = Self {
            cluster: Cluster::connect(nodes)?,
            name,
            state: State::default(),
            run: RandomState::new().hash_one(()).max(1),
            steps: 0,
        };
        target.state = target.read_with_id(None, &Read::State(Empty {}))?;
        Ok(target)
    }

    pub(super) fn refused(&self, error: Error) -> Failure {
        let advice = match error {
            Error::UnknownKeySpace => "; `quorate ctl etcd create` makes one",
            Error::NoSpace => "; raise its quota with `quorate ctl etcd quota`, and run the import again",
            Error::Diverged => "; --copy-again begins anew",
            Error::KeyTooLong | Error::RequestTooLarge => {
                "; delete that key in the source, and give --copy-again"
            }
            _ => "",
        };
        Failure::new(format!("key space {}: {}{advice}", self.name, error.reason()))
    }

    /// Sends an encoded call. `step` are the words before it.
    fn ask(
        &mut self,
        subcommand: &str,
        step: &[&[u8]],
        (kind, data): (u8, Bytes),
    ) -> Result<Answer, Failure> {
        let kind = kind.to_string();
        let head: [&[u8]; 5] = [
            b"QUORATE",
            subcommand.as_bytes(),
            b"ORDERED",
            b"ETCD",
            self.name.address(),
        ];
        let words = [&head, step, &[kind.as_bytes(), &data]].concat();
        self.cluster.retry(|link| match link.ask(&words)? {
            Reply::Bulk(answer) => Ok(Answer::Bulk(answer.into())),
            other => Err(link.unexpected(&format!("QUORATE {subcommand}"), &other)),
        })
    }

    fn read_with_id<M: Message + Default>(&mut self, id: Option<u64>, read: &Read) -> Result<M, Failure> {
        decode_answer(self.ask("BACKUP", &[b"READ"], read.encode(id))?).map_err(|error| self.refused(error))
    }

    fn read<M: Message + Default>(&mut self, read: &Read) -> Result<M, Failure> {
        self.read_with_id(Some(self.state.id), read)
    }

    pub(super) fn read_state(&mut self) -> Result<(), Failure> {
        self.state = self.read(&Read::State(Empty {}))?;
        Ok(())
    }

    /// Sends a step of a restore, each of which is harmless to repeat.
    pub(super) fn write<M: Message + Default>(&mut self, write: &Write) -> Result<M, Failure> {
        decode_answer(self.ask("RESTORE", &[], write.encode(Some(self.state.id)))?)
            .map_err(|error| self.refused(error))
    }

    /// The first page of a range.
    pub(super) fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Failure> {
        let query = RangeQuery {
            skips_count: !request.count_only,
            request: Some(request),
            reads_import: true,
        };
        Ok(self
            .read::<RangePage>(&Read::Range(query))?
            .response
            .unwrap_or_default())
    }

    pub(super) fn leases(&mut self) -> Result<Vec<Lease>, Failure> {
        let mut leases = Vec::<Lease>::new();
        loop {
            let from_id = leases
                .last()
                .map_or(0, |last| last.id.cast_unsigned().wrapping_add(1));
            let page: LeasesPage = self.read(&Read::Leases(LeasesQuery { from_id }))?;
            leases.extend(page.leases);
            if !page.has_more {
                return Ok(leases);
            }
        }
    }

    /// Numbers a step of the import, and sends it until it has run.
    pub(super) fn step(&mut self, step: ImportStep) -> Result<(), Failure> {
        self.steps += 1;
        let (ends, step) = (
            step.ends,
            ImportStep {
                run: self.run,
                number: self.steps,
                ..step
            },
        );
        let answer = self.ask("RESTORE", &[], Write::Import(step).encode(Some(self.state.id)))?;
        let state = match decode_answer(answer) {
            // The key space forgets an import that has ended, so it refuses a repetition of the last step.
            Err(error @ Error::OtherImport) if ends => {
                let now: State = self.read(&Read::State(Empty {}))?;
                (!now.is_restoring && now.restore == self.state.restore)
                    .then_some(now)
                    .ok_or(error)
            }
            state => state,
        };
        self.state = state.map_err(|error| self.refused(error))?;
        Ok(())
    }
}

/// Sends a subcommand of `QUORATE USERS`.
fn ask_about_users(cluster: &mut Cluster, words: &[&[u8]]) -> Result<Vec<u8>, Failure> {
    let words = [&[&b"QUORATE"[..], b"USERS"], words].concat();
    cluster.retry(|link| match link.ask(&words)? {
        Reply::Bulk(answer) => Ok(answer),
        other => Err(link.unexpected("QUORATE USERS", &other)),
    })
}

pub(super) fn users(cluster: &mut Cluster) -> Result<Table, Failure> {
    let table = Table::default().decode_next(&ask_about_users(cluster, &[b"DUMP"])?);
    table.ok_or_else(|| Failure::new("the cluster's users are of a newer release"))
}

/// Adds those of the users and roles that the cluster lacks. They have no passwords, so they need no salt.
pub(super) fn add_users(cluster: &mut Cluster, users: &Table) -> Result<(), Failure> {
    ask_about_users(cluster, &[b"ADD", &users.dump(0)]).map(drop)
}

/// Gives the cluster's user of the same name this one's roles too.
pub(super) fn grant_roles(cluster: &mut Cluster, user: &User) -> Result<(), Failure> {
    let rules = Vec::from_iter(user.roles().map(|role| format!("role={role}")));
    let mut words = vec![&b"ACL"[..], b"SETUSER", user.name()];
    words.extend(rules.iter().map(String::as_bytes));
    cluster.retry(|link| match link.ask(&words)? {
        Reply::Simple(_) => Ok(()),
        other => Err(link.unexpected("ACL SETUSER", &other)),
    })
}
