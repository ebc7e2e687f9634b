//! Authentication and authorization, shared by all front ends.
//!
//! Every request first passes [`Access::admission`], which checks that the node's users are current. It then needs a
//! login from [`Access::log_in`], [`Access::log_in_by_certificate`] or [`Access::log_in_without_password`], and finally
//! passes the permission check, [`authorize`]. A request on *ordered keys* (those of TiKV's and etcd's clients) also
//! passes [`Access::authorize_reach`].
//!
//! Codes such as U1 name rules in `docs/internals/rules.md`.

use std::fmt;
use std::sync::Arc;

use quorate_acl::{CheckedCommand, Denial, Login, Origin, SlowHash, Table, User};
use quorate_proto::{Feature, KeySpace};
use quorate_store::Standing;

/// The error text of a node that serves nobody because it cannot confirm that its users are current.
pub const CUT_OFF: &str = "no majority: this node is cut off, and cannot know who may do what";
/// How many bytes of a client's text `ACL LOG` and the audit log keep.
const QUOTED_BYTES_MAX: usize = 1024;
/// A login with a longer name fails at once, which bounds the memory of logins that wait for their hash.
const NAME_BYTES_MAX: usize = 16 << 10;

/// A node's access control state.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The users.
    pub users: Arc<Table>,
    /// Whether the users are known to be current.
    pub standing: Standing,
    /// Whether a node needs a token to join.
    pub needs_token: bool,
    /// Whether clients can log in by certificate.
    pub trusts_certificates: bool,
    /// Whether range deletes and raising the safe point need the right to dangerous commands even before
    /// [`Feature::Grants`].
    pub guards_dangerous: bool,
    /// Security warnings for the operator.
    pub warnings: Vec<String>,
}

/// When a request's permissions can be checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// At once.
    Now,
    /// When the node's [`Access`] has changed.
    Later,
}

/// The state of a login attempt.
#[derive(Debug)]
pub enum Attempt {
    /// The login has succeeded.
    Accepted(Login),
    /// The login must be tried again with the slow hash of its password.
    NeedsHash,
    /// The login has failed.
    Rejected(Denied),
}

/// What a request on ordered keys needs besides the permissions for its commands and keys.
#[derive(Clone, Copy, Debug)]
pub struct Reach {
    /// It needs a grant for one of these. Never empty.
    pub spaces: &'static [KeySpace],
    /// It deletes a range of TiKV's keys, or their history.
    pub destroys: bool,
}

impl Reach {
    /// The reach of an ordinary request in this key space.
    #[must_use]
    pub fn of(space: KeySpace) -> Self {
        let spaces: &[KeySpace] = match space {
            KeySpace::Raw => &[KeySpace::Raw],
            KeySpace::Txn => &[KeySpace::Txn],
            KeySpace::Etcd => &[KeySpace::Etcd],
        };
        Self {
            spaces,
            destroys: false,
        }
    }
}

impl Access {
    /// Whether permissions can be checked now. They are never checked against users that may be out of date (U1).
    ///
    /// # Errors
    /// If the node has given up waiting for its users to be confirmed.
    #[inline]
    pub fn admission(&self) -> Result<Admission, Denied> {
        match self.standing {
            Standing::Current => Ok(Admission::Now),
            Standing::InDoubt => Ok(Admission::Later),
            Standing::CutOff => Err(Denied::CutOff),
        }
    }

    /// Logs in the user that a client certificate names. If there is no such user, the client is treated as if it had
    /// no certificate.
    #[must_use]
    pub fn log_in_by_certificate(&self, name: &[u8], origin: &Origin) -> Option<Login> {
        match self.users.get(name) {
            Some(user) => user.accepts_certificate().then(|| Login::new(user)),
            None => Login::without_password(&self.users, origin),
        }
    }

    /// Logs in a client that offers no credentials.
    ///
    /// # Errors
    /// If it needs some.
    pub fn log_in_without_password(&self, origin: &Origin) -> Result<Login, Denied> {
        Login::without_password(&self.users, origin).ok_or_else(|| self.demand_login(origin))
    }

    /// The answer to a client that has not logged in.
    #[must_use]
    pub fn demand_login(&self, origin: &Origin) -> Denied {
        if origin.is_stranger && self.users.default_user().is_open() {
            Denied::Protected
        } else {
            Denied::NoLogin
        }
    }

    /// Tries a password login. The first attempt passes no `hash`, because the slow hash may not be needed.
    #[must_use]
    pub fn log_in(&self, name: &[u8], hash: Option<SlowHash>, origin: &Origin, wall_ms: u64) -> Attempt {
        let accepts =
            |user: &&Arc<User>| user.is_open() || hash.is_some_and(|hash| user.accepts(hash, wall_ms));
        match self.users.get(name).filter(accepts) {
            Some(user) if !user.is_open() || origin.may_be(user, &self.users) => {
                return Attempt::Accepted(Login::new(user));
            }
            Some(_) if origin.is_stranger => return Attempt::Rejected(Denied::Protected),
            Some(_) => return Attempt::Rejected(Denied::WrongPassword),
            None => {}
        }
        // An unknown user takes as long as a wrong password, unless there are no passwords at all.
        let has_passwords = self.users.users().any(|user| !user.is_open());
        if hash.is_none() && has_passwords && name.len() <= NAME_BYTES_MAX {
            Attempt::NeedsHash
        } else {
            Attempt::Rejected(Denied::WrongPassword)
        }
    }

    /// Checks that a user has a grant for a request's key space, and the right to `FLUSHALL` if it destroys data there.
    ///
    /// # Errors
    /// What the user lacks.
    pub fn authorize_reach(&self, user: &User, reach: Reach, cluster_version: u16) -> Result<(), Forbidden> {
        let needs_grants = cluster_version >= Feature::Grants.since();
        let is_granted = reach.spaces.iter().any(|space| user.is_granted(*space));
        // Until the cluster's version has grants, a user that was given none at all may use every key space.
        if !is_granted && (needs_grants || !user.lacks_grants()) {
            let names = Vec::from_iter(reach.spaces.iter().map(|space| space.name()));
            return Err(Forbidden {
                denial: Denial::KeySpace,
                object: names.join(",").into_bytes(),
            });
        }
        if reach.destroys && (needs_grants || self.guards_dangerous) {
            return crate::ordered::may_destroy(user);
        }
        Ok(())
    }
}

/// Checks whether a user may make a request.
///
/// # Errors
/// The command, key or channel that the user's rules forbid.
#[inline]
pub fn authorize(user: &User, request: &CheckedCommand<'_>) -> Result<(), Forbidden> {
    user.authorize(request).map_err(|denial| {
        let object = match denial {
            Denial::Command | Denial::KeySpace => request.command.as_bytes(),
            Denial::Key(at) => request.keys[at].0,
            Denial::Channel(at) => request.channels.names[at],
        };
        Forbidden {
            denial,
            object: object.to_vec(),
        }
    })
}

/// Why a client is not served, in Redis's words.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Denied {
    /// The node cannot confirm its users.
    #[error("CLUSTERDOWN {CUT_OFF}")]
    CutOff,
    /// The client has not logged in.
    #[error("NOAUTH Authentication required.")]
    NoLogin,
    /// The client is on another host, and wants to be the default user, which has no password.
    #[error(
        "DENIED the default user has no password, so this node serves it only on loopback; start the nodes with \
         --requirepass-file, or with --open-clients to serve anybody"
    )]
    Protected,
    /// The login has failed.
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPassword,
    /// The password was not checked, because of the rate limit.
    #[error("ERR too many logins from this host are being checked; try again later")]
    TooManyLogins,
    /// The user's rules forbid the request.
    #[error("NOPERM this user has no permissions to {0}")]
    Forbidden(Forbidden),
}

/// What a user may not use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forbidden {
    /// Whether it is a command, a key, a channel or a key space.
    pub denial: Denial,
    /// Its name.
    pub object: Vec<u8>,
}

impl Forbidden {
    /// For [`Refusal::reason`].
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self.denial {
            Denial::Command => "command",
            Denial::Key(_) | Denial::KeySpace => "key",
            Denial::Channel(_) => "channel",
        }
    }
}

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.denial {
            Denial::Command => write!(f, "run the '{}' command", String::from_utf8_lossy(&self.object)),
            Denial::KeySpace => write!(
                f,
                "access the '{}' key space",
                String::from_utf8_lossy(&self.object)
            ),
            Denial::Key(_) | Denial::Channel(_) => {
                write!(f, "access one of the {}s used as arguments", self.reason())
            }
        }
    }
}

/// An entry of `ACL LOG`.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// `auth`, `command`, `key` or `channel`.
    pub reason: &'static str,
    /// `toplevel` or `multi`.
    pub context: &'static str,
    /// The command, key or channel.
    pub object: Vec<u8>,
    /// The user's name.
    pub user: Vec<u8>,
    /// What is known of the client.
    pub client: Vec<u8>,
}

impl Refusal {
    /// `texts` are the object, the user and the client.
    #[must_use]
    pub fn new(reason: &'static str, context: &'static str, texts: [&[u8]; 3]) -> Self {
        let [object, user, client] = texts.map(|text| quoted(text).to_vec());
        Self {
            reason,
            context,
            object,
            user,
            client,
        }
    }
}

/// Truncates a client's text to the length that is kept or logged.
#[must_use]
pub fn quoted(text: &[u8]) -> &[u8] {
    &text[..text.len().min(QUOTED_BYTES_MAX)]
}
