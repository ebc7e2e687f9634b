//! The keys in which `import --follow` and `export --follow` (a *following* import or export) record how far
//! they have come. They are stored among the users' keys on the receiving side, so a following export and a
//! comparison skip them.

use quorate_client::resp::Reply;
use quorate_client::slots::slot_of;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::import::follow::{CHECKPOINT, PREFIX};
use crate::link::LinkError;

/// The key that says which state of the cluster the target of a following export holds. It is in database 0
/// there.
pub(crate) const EXPORT_MARKER: &str = "quorate:export";
/// A key next to it that exists only while a transaction is being sent.
pub(crate) const EXPORT_GUARD: &str = "quorate:export:guard";

/// What follows those two names on the master of a Redis Cluster with this first slot: a hash tag of that slot.
pub(crate) fn export_suffix(first_slot: Option<u16>) -> String {
    let mut tags = (0..u32::MAX).map(|number| format!("{{{number}}}"));
    first_slot
        .and_then(|slot| tags.find(|tag| slot_of(tag.as_bytes()) == slot))
        .unwrap_or_default()
}

pub(crate) fn is_of_export(key: &[u8]) -> bool {
    [EXPORT_MARKER, EXPORT_GUARD]
        .iter()
        .any(|name| match key.strip_prefix(name.as_bytes()) {
            Some([b'{', tag @ .., b'}']) => tag.iter().all(u8::is_ascii_digit),
            suffix => suffix.is_some_and(<[u8]>::is_empty),
        })
}

pub(crate) fn is_bookkeeping(key: &[u8]) -> bool {
    is_of_export(key) || key.starts_with(PREFIX.as_ref())
}

/// Whether a following import has begun in this cluster, and has not been finished.
pub(crate) fn is_importing(cluster: &mut Cluster) -> Result<bool, Failure> {
    // The import's position is a key in the sharded database, whose number is `spread`.
    let database = cluster.shape.spread.to_string();
    cluster.retry(|link| {
        let reply = match link.ask(&[b"SELECT", database.as_bytes()])? {
            refusal @ Reply::Error(_) => refusal,
            _ => link.ask(&[b"EXISTS", CHECKPOINT.as_ref()])?,
        };
        match reply {
            Reply::Int(count) => Ok(count > 0),
            Reply::Error(why) if why.starts_with("NOPERM") => Err(LinkError::permanent(format!(
                "cannot tell whether a following import is unfinished: {why}"
            ))),
            other => Err(link.unexpected("SELECT and EXISTS", &other)),
        }
    })
}
