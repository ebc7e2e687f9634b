//! The checks that `export --follow` makes of its *target* (the server that it keeps up to date): that this can hold an exact
//! copy, that the first copy destroys nothing there, and later that it has evicted no keys and kept its slots.

use quorate_client::resp::Reply;
use quorate_model_redis::DATABASES;

use super::target::Target;
use crate::export::share::own_slots;
use crate::failure::Failure;
use crate::item::now_ms;
use crate::libraries::Libraries;
use crate::link::{databases, field, text_of};
use crate::observer::Observer;
use crate::remote::{Remote, checked};

/// A target whose clock differs by more than this gets a warning.
const CLOCK_TOLERANCE_S: i64 = 2;

impl Target {
    /// Refuses the followed cluster itself, and a Redis that may evict keys. Warns of a wrong clock.
    pub(super) fn check_suitable(&mut self, cluster: &str, observer: &dyn Observer) -> Result<(), Failure> {
        if self.cluster() == Some(cluster) {
            return Err(Failure::usage(format!(
                "{} is a node of the exported cluster itself, or of one with the same bootstrap token",
                self.addr
            )));
        }
        let asked_s = now_ms() / 1000;
        if let Reply::Array(time) = self.remote.retry(|link| link.ask(&[b"TIME"]))?
            && let Some(Ok(seconds)) = time.first().map(|seconds| text_of(seconds).parse::<i64>())
            && !(asked_s - CLOCK_TOLERANCE_S..=now_ms() / 1000 + CLOCK_TOLERANCE_S).contains(&seconds)
        {
            let (addr, difference) = (&self.addr, seconds.abs_diff(asked_s));
            observer.note(&format!("warning: the clock of {addr} differs by {difference} s, so keys expire there too early or too late"));
        }
        self.check_evictions()
    }

    /// A Redis that is full may accept every write, and drop other keys for it.
    pub(super) fn check_evictions(&mut self) -> Result<(), Failure> {
        if let Remote::Quorate(_) = self.remote {
            return Ok(());
        }
        let info = self.remote.retry(|link| link.info("INFO"))?;
        let number = |name| field(&info, name).parse::<u64>().unwrap_or(0);
        let evicted = number("evicted_keys");
        if self
            .evicted
            .replace(evicted)
            .is_some_and(|before| evicted > before)
        {
            return Err(self.damaged("has evicted keys"));
        }
        if number("maxmemory") > 0 && field(&info, "maxmemory_policy") != "noeviction" {
            return Err(Failure::new(format!(
                "{} may evict keys; set its maxmemory-policy to noeviction while it follows",
                self.addr
            )));
        }
        Ok(())
    }

    pub(super) fn check_empty(&mut self) -> Result<(), Failure> {
        let count = if self.share.is_of_cluster() { 1 } else { DATABASES };
        let occupied = self.remote.retry(|link| {
            // INFO shows the databases above 15, and DBSIZE is exact also where INFO is not.
            let listed = databases(&link.info("INFO keyspace")?)
                .into_iter()
                .map(|(database, _)| database);
            for database in listed.chain(0..count.into()) {
                link.push(&[b"SELECT", database.to_string().as_bytes()]);
                match link.reply()? {
                    // Redis has no code of its own for a database that it lacks.
                    Reply::Error(why) if why.ends_with("out of range") => break,
                    reply => checked(link, "SELECT", reply)?,
                };
                if link.expect("DBSIZE")? != Reply::Int(0) {
                    return Ok(Some(database));
                }
            }
            Ok(None)
        })?;
        occupied.map_or(Ok(()), |database| {
            Err(Failure::usage(format!(
                "database {database} of {} has keys; a following export needs an empty target",
                self.addr
            )))
        })
    }

    /// Refuses a target with a function library that the first copy would delete.
    pub(super) fn check_libraries(&mut self, of_cluster: &Libraries) -> Result<(), Failure> {
        let present = self.remote.retry(Libraries::ask)?.unwrap_or_default();
        match present.0.keys().find(|name| !of_cluster.0.contains_key(*name)) {
            None => Ok(()),
            Some(name) => Err(Failure::usage(format!(
                "{} has the function library {name}, which the export would delete; remove it with FUNCTION DELETE",
                self.addr
            ))),
        }
    }

    /// Keys that come with a slot are of another master's moment, so no difference fits them.
    pub(super) fn check_slots(&mut self) -> Result<(), Failure> {
        match &self.marker {
            Some(marker) if self.share.is_of_cluster() && marker.slots != self.remote.retry(own_slots)? => {
                Err(Failure::new(format!(
                    "{} has gained or lost slots, which an export cannot follow; flush all masters, and start again",
                    self.addr
                )))
            }
            _ => Ok(()),
        }
    }
}
