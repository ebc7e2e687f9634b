//! The two ways in which a call on TiKV's key spaces fails: a deterministic refusal, or a local engine error.

use quorate_proto::ordered::{OrderedAnswer, OrderedError};
use quorate_storage::engine::EngineError;

/// Refusals beyond this total size are omitted. Each reported lock names its primary key, so they can be far larger
/// than the call.
const REFUSALS_BYTES: usize = 256 << 10;

pub(crate) type Outcome<T = OrderedAnswer> = Result<T, Failure>;

pub(crate) enum Failure {
    /// The same on every replica, so it becomes the answer.
    Refused(Vec<OrderedError>),
    /// Local to this replica, which has to stop.
    Engine(EngineError),
}

impl Failure {
    pub(crate) fn into_answer(self) -> Result<OrderedAnswer, EngineError> {
        match self {
            Self::Refused(errors) => Ok(OrderedAnswer::Refused(errors)),
            Self::Engine(error) => Err(error),
        }
    }
}

impl From<OrderedError> for Failure {
    fn from(error: OrderedError) -> Self {
        Self::Refused(vec![error])
    }
}

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

/// Collects the refusals of all checks, so that a client can resolve all conflicting locks before it retries.
pub(crate) fn all_pass(verdicts: impl Iterator<Item = Outcome<()>>) -> Outcome<()> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for verdict in verdicts {
        match verdict {
            Err(Failure::Refused(errors)) => {
                bytes += errors.iter().map(OrderedError::bytes).sum::<usize>();
                all.extend(errors);
                if bytes > REFUSALS_BYTES {
                    break;
                }
            }
            other => other?,
        }
    }
    if all.is_empty() {
        Ok(())
    } else {
        Err(Failure::Refused(all))
    }
}
