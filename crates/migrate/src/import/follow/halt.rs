//! Why `import --follow` (the *follower*) stops applying the changes of its source Redis, and whether it then needs a new
//! full copy.

use crate::failure::Failure;
use crate::link::LinkError;

#[derive(Debug)]
pub(super) enum Halt {
    /// Only a new copy can bring the cluster up to date. The follower makes one.
    CopyAnew(String),
    /// The source has made a change that the cluster cannot take. The follower exits, and its next run makes a new copy.
    Diverged(String),
    /// The follower exits, and its next run resumes.
    Failed(Failure),
}

impl Halt {
    pub(super) fn slots_moved() -> Self {
        // The streams of two masters have no common order, so a key's deletion at one could overtake its arrival at the other.
        Self::Diverged(
            "the Redis Cluster is moving slots, which cannot be followed; let the move end".to_owned(),
        )
    }
}

impl From<Failure> for Halt {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<LinkError> for Halt {
    fn from(error: LinkError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<Halt> for Failure {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::CopyAnew(why) | Halt::Diverged(why) => Self::new(why),
            Halt::Failed(failure) => failure,
        }
    }
}
