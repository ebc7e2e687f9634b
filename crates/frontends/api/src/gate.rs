//! Logins and rights. Every request passes [`Access::admission`], has a login from [`Access::log_in`],
//! [`Access::log_in_by_certificate`] or [`Login::without_password`], and then passes [`judge`].

use std::fmt;
use std::sync::Arc;

use quorate_acl::{Denial, Login, Request, SlowHash, Table, User};
use quorate_store::Standing;

/// Why a node that cannot confirm its users serves nobody.
pub const CUT_OFF: &str = "no majority: this node is cut off, and cannot know who may do what";
/// The most that `ACL LOG` and the audit keep of a client's text.
const QUOTED_BYTES_MAX: usize = 1024;
/// A login with a longer name fails at once, so that those which wait for their hashes hold little memory.
const NAME_BYTES_MAX: usize = 16 << 10;

/// Who may do what on a node.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The users.
    pub users: Arc<Table>,
    /// Whether they are known to be the newest.
    pub standing: Standing,
    /// Whether a node needs a token to join.
    pub needs_token: bool,
    /// What an operator should know of the node's locks.
    pub warnings: Vec<String>,
}

/// When a request can be judged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// At once.
    Now,
    /// When the node's [`Access`] has changed.
    Later,
}

/// How far a login has come.
#[derive(Debug)]
pub enum Attempt {
    /// It has succeeded.
    Accepted(Login),
    /// It is tried again with the slow hash of its password.
    NeedsHash,
    /// It has failed.
    Rejected,
}

impl Access {
    /// U1: nothing is judged by users that may be out of date.
    ///
    /// # Errors
    /// If the node has given up waiting for them.
    #[inline]
    pub fn admission(&self) -> Result<Admission, Denied> {
        match self.standing {
            Standing::Current => Ok(Admission::Now),
            Standing::InDoubt => Ok(Admission::Later),
            Standing::CutOff => Err(Denied::CutOff),
        }
    }

    /// The login of a client whose certificate has this name. Without such a user it is that of a client without one.
    #[must_use]
    pub fn log_in_by_certificate(&self, name: &[u8]) -> Option<Login> {
        match self.users.get(name) {
            Some(user) => user.accepts_certificate().then(|| Login::new(user)),
            None => Login::without_password(&self.users),
        }
    }

    /// Tries a login, at first without the hash.
    #[must_use]
    pub fn log_in(&self, name: &[u8], hash: Option<SlowHash>, wall_ms: u64) -> Attempt {
        let accepts =
            |user: &&Arc<User>| user.is_open() || hash.is_some_and(|hash| user.accepts(hash, wall_ms));
        if let Some(user) = self.users.get(name).filter(accepts) {
            return Attempt::Accepted(Login::new(user));
        }
        // An unknown user takes as long as a wrong password, unless there are no passwords at all.
        let has_passwords = self.users.users().any(|user| !user.is_open());
        if hash.is_none() && has_passwords && name.len() <= NAME_BYTES_MAX {
            Attempt::NeedsHash
        } else {
            Attempt::Rejected
        }
    }
}

/// Whether a user may make a request.
///
/// # Errors
/// What its rules forbid.
#[inline]
pub fn judge(user: &User, request: &Request<'_>) -> Result<(), Forbidden> {
    user.judge(request).map_err(|denial| {
        let object = match denial {
            Denial::Command => request.command.as_bytes(),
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
    /// Its login has failed.
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    WrongPassword,
    /// Its password was not checked.
    #[error("ERR too many logins from this host are being checked; try again later")]
    TooManyLogins,
    /// Its user's rules are against it.
    #[error("NOPERM this user has no permissions to {0}")]
    Forbidden(Forbidden),
}

/// What a user may not use.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Forbidden {
    /// Whether it is a command, a key or a channel.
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
            Denial::Key(_) => "key",
            Denial::Channel(_) => "channel",
        }
    }
}

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.denial {
            Denial::Command => write!(f, "run the '{}' command", String::from_utf8_lossy(&self.object)),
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

/// As much of a client's text as is kept or logged.
#[must_use]
pub fn quoted(text: &[u8]) -> &[u8] {
    &text[..text.len().min(QUOTED_BYTES_MAX)]
}
