//! The reads by which a node gets scripts and functions from the shard that stores them, which is that of slot 0.

use bytes::Bytes;
use quorate_proto::ForwardBody;

use super::step::Step;
use super::typed::SHARED_DATABASE;
use super::wire;
use crate::commands::Internal;
use crate::commands::cached_code::CodeKind;

impl CodeKind {
    /// The read of the text of one script, or of the libraries of some functions.
    pub fn fetch(self, names: impl IntoIterator<Item = Bytes>) -> ForwardBody {
        match self {
            Self::Script => read(Internal::FindScript, names),
            Self::Function => read(Internal::FindFunctions, names),
        }
    }

    /// The read that asks whether the node's cached code for these names is still current. `known` are the digests of
    /// the texts that need not be sent.
    pub fn request<'a>(self, names: &'a [Bytes], known: impl Iterator<Item = &'a Bytes>) -> ForwardBody {
        let count = Bytes::from(names.len().to_string());
        let args = [count].into_iter().chain(names.iter().chain(known).cloned());
        match self {
            Self::Script => read(Internal::ConfirmScripts, args),
            Self::Function => read(Internal::LeaseFunctions, args),
        }
    }
}

fn read(operation: Internal, args: impl IntoIterator<Item = Bytes>) -> ForwardBody {
    wire::encode_step(SHARED_DATABASE, Step::internal(operation, args))
}
