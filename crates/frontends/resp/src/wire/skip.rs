//! Skips requests that are too large: reads them to their end without keeping them.
//!
//! Most clients read nothing before they have sent everything. If the connection were closed in the middle of a
//! request, the client would never learn why.

use bytes::{Buf, BytesMut};

use super::parse::{LINE_BYTES_MAX, Parser, ProtocolError, argument_length};

/// The longest argument, and the longest request, that is skipped; Redis accepts the same. A longer one ends the
/// session.
pub(super) const SKIPPED_BYTES_MAX: usize = 512 << 20;

/// The rest of a request that is too large.
#[derive(Debug)]
pub(super) struct Skip {
    /// The error reply, once the request has ended.
    why: ProtocolError,
    rest: Rest,
    /// Bytes that were skipped.
    bytes: usize,
}

#[derive(Debug)]
enum Rest {
    /// Everything up to the end of the line.
    Line,
    Arguments {
        /// Arguments whose header was not read yet.
        missing: u32,
        /// Bytes that are left of the current argument, including its line end.
        left: usize,
        /// Reads the headers.
        parser: Box<Parser>,
    },
}

impl Skip {
    pub(super) fn line() -> Self {
        Skip {
            why: ProtocolError::InlineLength,
            rest: Rest::Line,
            bytes: 0,
        }
    }

    pub(super) fn arguments(why: ProtocolError, missing: u32, left: usize) -> Self {
        Skip {
            why,
            rest: Rest::Arguments {
                missing,
                left,
                parser: Box::default(),
            },
            bytes: 0,
        }
    }

    /// Skips what has arrived of the request. Returns its error once it has ended.
    pub(super) fn skip(&mut self, input: &mut BytesMut) -> Result<Option<ProtocolError>, ProtocolError> {
        let had = input.len();
        let ended = self.rest.take(input)?;
        self.bytes += had - input.len();
        if self.bytes > SKIPPED_BYTES_MAX + LINE_BYTES_MAX {
            return Err(ProtocolError::FrameLength);
        }
        Ok(ended.then_some(self.why))
    }
}

impl Rest {
    /// Skips input. Returns whether the request has ended.
    fn take(&mut self, input: &mut BytesMut) -> Result<bool, ProtocolError> {
        match self {
            Rest::Line => {
                let end = input.iter().position(|byte| *byte == b'\n');
                input.advance(end.map_or(input.len(), |end| end + 1));
                Ok(end.is_some())
            }
            Rest::Arguments {
                missing,
                left,
                parser,
            } => loop {
                let here = (*left).min(input.len());
                input.advance(here);
                *left -= here;
                if *left > 0 {
                    return Ok(false);
                }
                if *missing == 0 {
                    return Ok(true);
                }
                let Some(announced) = parser.header_of_bulk(input)? else {
                    return Ok(false);
                };
                *left = argument_length(announced)? + 2;
                *missing -= 1;
                input.advance(parser.at);
                **parser = Parser::default();
            },
        }
    }
}
