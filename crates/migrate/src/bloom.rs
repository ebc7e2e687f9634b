//! Helps imports and exports to copy Bloom filters, as the chunks of BF.SCANDUMP and BF.LOADCHUNK. Also rewrites the
//! commands on filters that an import cannot replay as they are.

use bytes::Bytes;
use quorate_client::resp::Reply;
use quorate_model_redis::commands::dump::Value;
use quorate_model_redis::commands::dump::module::{self, Chunk, FilterHeader};

use crate::item::{PART_BYTES, parse};

/// The largest `EXPANSION` that Quorate takes.
const EXPANSION_MAX: u64 = 32768;

/// Divides consecutive chunks into *parts*, the units in which a large value is sent. A key of one part is sent as a
/// RESTORE, whose payload also has the zeros that chunks leave out. So only a small filter may be one part, however few
/// chunks a large one has.
pub(crate) fn parts(chunks: Vec<Chunk>) -> Vec<Value> {
    let header = chunks
        .first()
        .filter(|(cursor, _)| *cursor == FilterHeader::CURSOR);
    let header = header.and_then(|(_, bytes)| FilterHeader::decode(bytes));
    let is_small = header.is_some_and(|header| header.bytes() <= PART_BYTES as u64);
    if is_small && module::put_filter(&mut Vec::new(), &chunks).is_some() {
        return vec![Value::Bloom(chunks)];
    }
    // The empty part at the end keeps a filter of one chunk from being a single part.
    let singles = chunks.into_iter().map(|chunk| vec![chunk]);
    singles.chain([Vec::new()]).map(Value::Bloom).collect()
}

pub(crate) fn load(key: &Bytes, (cursor, bytes): Chunk) -> Vec<Bytes> {
    vec![
        "BF.LOADCHUNK".into(),
        key.clone(),
        cursor.to_string().into(),
        bytes,
    ]
}

/// Rewrites an addition so that it fails if its filter is missing. `None` for any other command. Where an import has
/// skipped a filter, a new one in its place would deny having the earlier items.
pub(crate) fn without_creation(words: &[Bytes]) -> Option<Vec<Bytes>> {
    let [name, key, rest @ ..] = words else {
        return None;
    };
    let items = match &name[..] {
        b"BF.ADD" | b"BF.MADD" => Some(Bytes::from("ITEMS")),
        b"BF.INSERT" => None,
        _ => return None,
    };
    let head = ["BF.INSERT".into(), key.clone(), "NOCREATE".into()];
    Some(
        head.into_iter()
            .chain(items)
            .chain(rest.iter().cloned())
            .collect(),
    )
}

/// Rewrites the `BF.INSERT` by which valkey-bloom replicates the creation of a filter, with its own options `TIGHTENING` and
/// `SEED` and perhaps without items. `None` for any other command.
///
/// The new filter always scales. It hashes differently, so it could be full before the source's, and then lack items.
pub(crate) fn valkey_creation(words: &[Bytes]) -> Option<Vec<Bytes>> {
    let [name, key, rest @ ..] = words else {
        return None;
    };
    let mut rest = (name == "BF.INSERT").then(|| rest.iter())?;
    let (mut capacity, mut error_rate, mut expansion, mut has_seed) = (None, None, 2, false);
    while let Some(option) = rest.next() {
        match &option[..] {
            b"CAPACITY" => capacity = rest.next().cloned(),
            b"ERROR" => error_rate = rest.next().cloned(),
            b"EXPANSION" => expansion = parse::<u64>(rest.next()?)?.min(EXPANSION_MAX),
            b"TIGHTENING" => drop(rest.next()),
            b"SEED" => has_seed = rest.next().is_some(),
            b"NONSCALING" => {}
            b"ITEMS" => break,
            _ => return None,
        }
    }
    let (capacity, error_rate) = capacity.zip(error_rate).filter(|_| has_seed)?;
    let items = rest.as_slice();
    let mut words: Vec<Bytes> = if items.is_empty() {
        vec!["BF.RESERVE".into(), key.clone(), error_rate, capacity]
    } else {
        vec![
            name.clone(),
            key.clone(),
            "ERROR".into(),
            error_rate,
            "CAPACITY".into(),
            capacity,
        ]
    };
    words.extend(["EXPANSION".into(), expansion.to_string().into()]);
    words.extend((!items.is_empty()).then_some("ITEMS".into()));
    words.extend_from_slice(items);
    Some(words)
}

/// The chunk in a reply to BF.SCANDUMP. Its cursor is 0 at the end.
pub(crate) fn chunk_of(reply: &Reply) -> Option<Chunk> {
    let Reply::Array(parts) = reply else { return None };
    match &parts[..] {
        [Reply::Int(0), _] => Some(Chunk::default()),
        [Reply::Int(cursor), Reply::Bulk(bytes)] => {
            Some((u64::try_from(*cursor).ok()?, bytes.clone().into()))
        }
        _ => None,
    }
}

/// Whether BF.SCANDUMP has found no key.
pub(crate) fn is_missing(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(why) if why == "ERR not found")
}
