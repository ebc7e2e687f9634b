//! A long JSON document is stored as chunks of text. The *summary* of a chunk has what a search must know to skip that
//! chunk, or to begin in it, without reading the text before it.

use super::brackets::{Context, Mark, Strings};

/// The flags that share 16 bits with the number of commas. A chunk has at most 4,096 commas outside strings.
const IN_STRING: u16 = 1 << 15;
const ESCAPED: u16 = 1 << 14;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Summary {
    /// That of the chunk's first byte.
    pub(super) context: Context,
    /// The least depth in the chunk. The arrays and objects up to this depth begin before the chunk and end after it.
    pub(super) depth_min: u8,
    /// The number of commas at that depth.
    pub(super) commas: u16,
}

impl Summary {
    /// The summary of a chunk. `context` moves on from its first byte to that of the next chunk.
    pub(super) fn of(text: &[u8], context: &mut Context) -> Self {
        let (first, mut depth_min, mut commas) = (*context, context.depth, 0);
        context.scan(text, |_, mark| {
            match mark {
                Mark::Closed(depth) if depth < depth_min => (depth_min, commas) = (depth, 0),
                mark => commas += u16::from(mark == Mark::Comma(depth_min)),
            }
            false
        });
        Self {
            context: first,
            depth_min,
            commas,
        }
    }

    pub(super) fn decode([depth, depth_min, low, high]: [u8; 4]) -> Self {
        let bits = u16::from_le_bytes([low, high]);
        Self {
            context: Context {
                strings: Strings {
                    is_inside: bits & IN_STRING != 0,
                    is_escaped: bits & ESCAPED != 0,
                },
                depth,
            },
            depth_min,
            commas: bits & !(IN_STRING | ESCAPED),
        }
    }

    pub(super) fn encode(self) -> [u8; 4] {
        let Context { strings, depth } = self.context;
        let flags = (IN_STRING * u16::from(strings.is_inside)) | (ESCAPED * u16::from(strings.is_escaped));
        let [low, high] = (self.commas | flags).to_le_bytes();
        [depth, self.depth_min, low, high]
    }
}
