//! The definition of a search index as a page of a backup. Its rows are not copied, since they follow from the keys.
//!
//! ```text
//! 127  aliases:u32le  name  alias...  argument...     each string: length:u32le bytes
//! ```
//!
//! A page of records begins with the number of a database, which 127 is not. So a tool that knows no indexes refuses the page
//! instead of losing the index.

use bytes::{Buf as _, Bytes};
pub use quorate_model_search::Definition;

const MARK: u8 = 127;
/// More than the longest definition takes, with all the aliases that a cluster can have.
const BYTES_MAX: usize = 8 << 20;

/// Whether a page is that of an index, and not of records.
#[must_use]
pub fn is_index(page: &[u8]) -> bool {
    page.first() == Some(&MARK)
}

/// The page of an index.
#[must_use]
pub fn encode_index(index: &Definition) -> Bytes {
    let mut page = vec![MARK];
    page.extend((index.aliases.len() as u32).to_le_bytes());
    for word in [&index.name]
        .into_iter()
        .chain(&index.aliases)
        .chain(&index.arguments)
    {
        page.extend((word.len() as u32).to_le_bytes());
        page.extend_from_slice(word);
    }
    page.into()
}

/// The inverse of [`encode_index`].
///
/// # Errors
///
/// If the page is malformed, or FT.CREATE would refuse the definition.
pub fn decode_index(page: &Bytes) -> Result<Definition, String> {
    let index = parse(page).ok_or("the definition of a search index cannot be read")?;
    index
        .check()
        .map_err(|refusal| format!("a search index is invalid: {}", refusal.0))?;
    Ok(index)
}

fn parse(page: &Bytes) -> Option<Definition> {
    let mut rest = (is_index(page) && page.len() <= BYTES_MAX).then(|| page.slice(1..))?;
    let (aliases, mut words) = (rest.try_get_u32_le().ok()? as usize, Vec::new());
    while !rest.is_empty() {
        let length = rest.try_get_u32_le().ok()? as usize;
        words.push((length <= rest.len()).then(|| rest.split_to(length))?);
    }
    let (name, words) = words.split_first()?;
    let (aliases, arguments) = words.split_at_checked(aliases)?;
    Some(Definition {
        name: name.clone(),
        arguments: arguments.to_vec(),
        aliases: aliases.to_vec(),
    })
}
