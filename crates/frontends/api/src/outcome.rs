//! Typed answers and failures. A front end maps a [`Fault`] to its own status codes, and passes the text on without
//! parsing it.
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, CommandError};
use quorate_store::{ClientOutcome, Refusal};

use crate::arguments::Invalid;
use crate::error_replies;
use crate::field::Field;
use crate::gate::Denied;
use crate::listing::Listing;

/// How a request has ended.
pub type Outcome = Result<Done, Failed>;

/// The answer to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    /// Success, without data.
    Ok,
    /// The number of the config that contains a placement change.
    Config(i64),
    /// The requested list.
    Listed(Field),
    /// What the store has answered to a [`Call`](crate::ordered::Call).
    Answer(Answer),
    /// The answer to a read exceeds the caller's size limit.
    TooLong,
}

/// A failed request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Failed {
    /// The kind of failure, for programs.
    pub fault: Fault,
    /// The message for people. It is the error that a Redis client would get.
    pub text: String,
    /// Why the store has not applied a write, if that is the failure.
    pub refusal: Option<Refusal>,
}

/// What a caller can do about a failure. Only after [`Fault::Unknown`] can the request have taken effect (O1).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The caller must log in.
    Unauthenticated,
    /// The caller's user lacks the permission.
    Forbidden,
    /// The request was rejected, for the reason in the text.
    Refused,
    /// The same request may succeed later.
    Unavailable,
    /// The request may or may not take effect, now or later.
    Unknown,
}

impl Fault {
    /// A failure of this kind.
    pub fn because(self, text: impl AsRef<[u8]>) -> Failed {
        Failed {
            fault: self,
            text: String::from_utf8_lossy(text.as_ref()).into_owned(),
            refusal: None,
        }
    }
}

impl From<Denied> for Failed {
    fn from(denied: Denied) -> Self {
        let fault = match denied {
            Denied::CutOff => Fault::Unavailable,
            Denied::NoLogin | Denied::Protected | Denied::WrongPassword => Fault::Unauthenticated,
            Denied::TooManyLogins => Fault::Refused,
            Denied::Forbidden(_) => Fault::Forbidden,
        };
        fault.because(denied.to_string())
    }
}

impl From<Invalid> for Failed {
    fn from(invalid: Invalid) -> Self {
        Fault::Refused.because(invalid.0)
    }
}

impl From<CommandError> for Failed {
    fn from(error: CommandError) -> Self {
        let fault = match error {
            CommandError::ChangeUnderWay
            | CommandError::HoldsReplicas
            | CommandError::MergeUnderWay
            | CommandError::NotAligned
            | CommandError::NotHeardYet
            | CommandError::ShardChanged
            | CommandError::SplitUnderWay
            | CommandError::StoreSilent
            | CommandError::TooManyViews => Fault::Unavailable,
            _ => Fault::Refused,
        };
        fault.because(error.to_string())
    }
}

/// The kind of answer that a request expects from the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expected {
    /// The confirmation of a change.
    Change,
    /// A list from the controller.
    Listing(Listing),
    /// Any answer to a read.
    Read,
    /// Any answer to a write.
    Write,
}

impl Expected {
    /// Interprets the store's outcome.
    ///
    /// # Errors
    /// Why there is no answer.
    pub fn read(self, outcome: ClientOutcome) -> Outcome {
        use ClientOutcome::{NotApplied, Unknown};
        let fault = |refusal| match refusal {
            Refusal::KeyTooLong | Refusal::SessionFromFuture | Refusal::OtherCommand => Fault::Refused,
            _ => Fault::Unavailable,
        };
        match (self, outcome) {
            (_, ClientOutcome::Done(Answer::Error(error))) => Err(error.into()),
            (Self::Change, ClientOutcome::Done(Answer::Int(num))) => Ok(Done::Config(num)),
            (Self::Change, ClientOutcome::Done(_)) => Ok(Done::Ok),
            (Self::Read | Self::Write, ClientOutcome::Done(answer)) => Ok(Done::Answer(answer)),
            (Self::Change | Self::Write, NotApplied(why)) => Err(Failed {
                refusal: Some(why),
                ..fault(why).because(error_replies::not_applied(why))
            }),
            (Self::Change | Self::Write, Unknown(why)) => {
                Err(Fault::Unknown.because(error_replies::unknown(why)))
            }
            (Self::Listing(listing), ClientOutcome::Done(Answer::Bulk(bytes))) => listing
                .read(&bytes)
                .map(Done::Listed)
                .map_err(|text| Fault::Refused.because(text)),
            (Self::Listing(_) | Self::Read, NotApplied(why)) => {
                Err(fault(why).because(error_replies::not_read(why)))
            }
            (Self::Listing(_) | Self::Read, Unknown(why)) => {
                Err(Fault::Unavailable
                    .because(error_replies::unavailable(error_replies::unknown_reason(why))))
            }
            (_, other) => Err(Fault::Unavailable.because(format!("an answer that does not fit: {other:?}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::UnknownReason;

    use super::*;

    /// A Redis client goes by the first word, any other by the fault. Both must come to the same conclusion.
    #[test]
    fn each_fault_agrees_with_the_first_word_of_its_text() {
        let errors = CommandError::ALL
            .iter()
            .map(|error| ClientOutcome::Done(Answer::Error(*error)));
        let unknown = UnknownReason::ALL.iter().copied().map(ClientOutcome::Unknown);
        let refused = [Refusal::Busy, Refusal::DiskFull, Refusal::KeyTooLong].map(ClientOutcome::NotApplied);
        for outcome in errors.chain(unknown).chain(refused) {
            for expected in [
                Expected::Change,
                Expected::Read,
                Expected::Write,
                Expected::Listing(Listing::Moves),
            ] {
                let failed = expected.read(outcome.clone()).unwrap_err();
                let fault = match failed.text.split(' ').next().unwrap() {
                    "BUSY" | "NOTAPPLIED" | "CLUSTERDOWN" => Fault::Unavailable,
                    "UNKNOWN" => Fault::Unknown,
                    _ => Fault::Refused,
                };
                assert_eq!(failed.fault, fault, "{failed}");
            }
        }
    }
}
