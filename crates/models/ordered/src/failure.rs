//! The two ways in which a call fails.

use quorate_proto::ordered::{OrderedAnswer, OrderedError};
use quorate_storage::engine::EngineError;

/// Each lock names its primary key, so refusals can be far longer than their call. Those behind so many bytes are left out.
const REFUSALS_BYTES: usize = 256 << 10;

pub(crate) type Outcome<T = OrderedAnswer> = Result<T, Failure>;

pub(crate) enum Failure {
    /// Alike on every replica, so it becomes the answer.
    Refused(Vec<OrderedError>),
    /// On this replica alone, which stops.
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

/// Fails with all refusals at once, so that a client can resolve all locks in its way before it tries again.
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
