//! Workload and checker for access control (rules U). An operator creates, changes and deletes users through random
//! nodes, while clients stay logged in on all nodes. An acknowledged change must be in force on every node that serves
//! clients.
//!
//! Each change allows its user exactly one key, named after the change's number. The key that a login may read
//! therefore shows which change applies to it.
//!
//! Codes such as K4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_acl::{Change, CheckedCommand, Login, Rights, Rules, Table};
use quorate_proto::Answer;
use quorate_store::{ClientOutcome, Input, RequestId, Standing};

use super::questions::Questions;
use crate::cluster::{Cluster, Event};
use crate::rng::{Rng, mix};
use crate::violation::Violation;

/// The first request id, above those of `ids`.
pub(super) const FIRST: u64 = 15 << 59;
const NAMES: [&str; 2] = ["worker", "reader"];

const IN_FORCE: &str = "a change of users is in force on every node";
const ENDS: &str = "a connection ends with its user";
const ONE: &str = "no change of users is lost";
const LOCKED: &str = "nobody stays who came without a login after the cluster was locked";

struct Asked {
    change: u64,
    name: &'static str,
    deletes: bool,
    table: Vec<u8>,
}

/// The access control state that a server keeps outside its store.
#[derive(Default)]
struct Server {
    change: u64,
    table: Table,
    /// By user, with the change under which the client logged in.
    logins: BTreeMap<&'static str, (Login, u64)>,
    /// Whether the node still served without users after a change was acknowledged.
    was_open: bool,
}

pub(crate) struct Users {
    rng: Rng,
    questions: Questions<Asked>,
    servers: BTreeMap<usize, Server>,
    /// The table of each change that a node has had or that was answered.
    tables: BTreeMap<u64, Vec<u8>>,
    /// For each user, the newest acknowledged change. `deleted` has the newest acknowledged deletion.
    changed: BTreeMap<&'static str, u64>,
    deleted: BTreeMap<&'static str, u64>,
}

impl Users {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(mix(seed, FIRST)),
            questions: Questions::new(FIRST),
            servers: BTreeMap::new(),
            tables: BTreeMap::new(),
            changed: BTreeMap::new(),
            deleted: BTreeMap::new(),
        }
    }

    pub(super) fn under_way(&self) -> usize {
        self.questions.len()
    }

    pub(super) fn lost(&mut self, node: usize) {
        self.questions.lost(node);
        self.servers.remove(&node);
    }

    /// Schedules the next change. The first may come late, after some faults.
    pub(crate) fn plan(&mut self, cluster: &mut Cluster) {
        if let Some(most_us) = cluster.sim.plan.load.change_users_us_max {
            let most_us = if cluster.sim.now_us == 0 {
                cluster.sim.plan.fault_us / 2 + 1
            } else {
                most_us
            };
            cluster.sim.after(self.rng.below(most_us), Event::ChangeUsers);
        }
    }

    pub(crate) fn change(&mut self, cluster: &mut Cluster) {
        if cluster.sim.is_healing {
            return;
        }
        self.plan(cluster);
        let node = self.rng.below(cluster.nodes.len() as u64) as usize;
        let (name, deletes) = (*self.rng.pick(&NAMES), self.rng.one_in(3));
        let Some(server) = self.servers.get(&node) else {
            return;
        };
        let change = server.change + 1;
        let wish = if deletes {
            Change::Delete(vec![name.into()])
        } else {
            let rules = format!("on nopass +get resetkeys ~{change}");
            Change::Set(
                Rules::new(name.as_bytes(), rules.split(' ').map(str::as_bytes)).expect("valid rules"),
            )
        };
        let table = server
            .table
            .changed(&wish, change, 0)
            .expect("a valid change")
            .encode();
        let id = self.questions.ask(
            node,
            Asked {
                change,
                name,
                deletes,
                table: table.clone(),
            },
        );
        cluster.sim.record(&[40, node as u64, change], || {
            format!("n{} asks for change {change} of users: {wish:?}", node + 1)
        });
        cluster.input(
            node,
            Input::ChangeUsers {
                id,
                change,
                table: table.into(),
            },
        );
    }

    pub(super) fn answered(
        &mut self,
        node: usize,
        id: RequestId,
        outcome: &ClientOutcome,
    ) -> Result<(), Violation> {
        let asked = self.questions.answered(node, id)?;
        if *outcome != ClientOutcome::Done(Answer::Ok) {
            return Ok(());
        }
        let lists = [
            Some(&mut self.changed),
            asked.deletes.then_some(&mut self.deleted),
        ];
        for list in lists.into_iter().flatten() {
            let newest = list.entry(asked.name).or_default();
            *newest = asked.change.max(*newest);
        }
        note_table(&mut self.tables, asked.change, &asked.table)
    }

    /// Checks, after a node's event-loop turn, what each of its logged-in clients is allowed to do.
    pub(crate) fn turned(&mut self, cluster: &Cluster, node: usize, now_us: u64) -> Result<(), Violation> {
        let process = cluster.nodes[node].process.as_ref();
        let (Some(process), Some(_)) = (process, cluster.sim.plan.load.change_users_us_max) else {
            return Ok(());
        };
        // The worker would process its mailbox before any client command (K4).
        if process.last().has_mail() {
            return Ok(());
        }
        let (copy, server) = (
            process.last().store.users(),
            self.servers.entry(node).or_default(),
        );
        let (change, bytes) = (copy.get().edition.change, &copy.get().table);
        let fail = |property, what: &str| {
            let detail = format!("node {} is at change {change}: {what}", node + 1);
            Violation::err(property, detail)
        };
        if change != server.change {
            note_table(&mut self.tables, change, bytes)?;
            if server.was_open && !copy.came_late() {
                return fail(LOCKED, "it was open for too long, and does not know");
            }
            server.change = change;
            server.table = server
                .table
                .decode_next(bytes)
                .expect("a table that was written here");
            let logins = std::mem::take(&mut server.logins).into_iter();
            server.logins = logins
                .filter_map(|(name, (login, since))| Some((name, (login.under(&server.table)?, since))))
                .collect();
        }
        if copy.standing(now_us) != Standing::Current {
            return Ok(());
        }
        if change == 0 {
            // Once a change is acknowledged, a majority has stored the users durably and cannot be open again.
            let open = cluster.nodes.iter().filter_map(|node| node.process.as_ref());
            let open = open.filter(|process| process.first().users().get().edition.change == 0);
            if !self.changed.is_empty() && 2 * open.count() >= cluster.members().len() {
                return fail(
                    IN_FORCE,
                    "half of the nodes have no users, and a change was answered",
                );
            }
            server.was_open |= !self.changed.is_empty();
            return Ok(());
        }
        for name in NAMES {
            let answered = self.changed.get(name).copied().unwrap_or(0);
            if change < answered {
                return fail(
                    IN_FORCE,
                    &format!("it serves, and change {answered} was answered"),
                );
            }
            if let Some(user) = server.table.get(name.as_bytes()) {
                server
                    .logins
                    .entry(name)
                    .or_insert_with(|| (Login::new(user), change));
            }
            let Some((login, since)) = server.logins.get(name) else {
                continue;
            };
            if self.deleted.get(name).is_some_and(|deleted| since < deleted) {
                return fail(
                    ENDS,
                    &format!("{name} is logged in since change {since}, and was deleted later"),
                );
            }
            if !(answered..=change).any(|key| may_read(login, key)) {
                return fail(
                    IN_FORCE,
                    &format!("{name} is judged by rules from before change {answered}"),
                );
            }
        }
        Ok(())
    }

    /// Describes a node that does not serve clients because its copy of the users may be out of date.
    pub(crate) fn in_doubt(cluster: &Cluster) -> Option<String> {
        cluster.members().into_iter().find_map(|at| {
            let node = &cluster.nodes[at];
            let standing = node
                .process
                .as_ref()?
                .last()
                .store
                .users()
                .standing(node.clock.times(cluster.sim.now_us).mono_us);
            (standing != Standing::Current).then(|| format!("node {} is {standing:?}", at + 1))
        })
    }
}

fn may_read(login: &Login, key: u64) -> bool {
    let key = key.to_string();
    let keys = vec![(
        key.as_bytes(),
        Rights {
            read: true,
            write: false,
        },
    )];
    login
        .user()
        .authorize(&CheckedCommand {
            command: "get",
            keys,
            ..CheckedCommand::default()
        })
        .is_ok()
}

fn note_table(tables: &mut BTreeMap<u64, Vec<u8>>, change: u64, table: &[u8]) -> Result<(), Violation> {
    if tables.entry(change).or_insert_with(|| table.to_vec()) != table {
        let detail = format!("there are two changes with the number {change}");
        return Violation::err(ONE, detail);
    }
    Ok(())
}
