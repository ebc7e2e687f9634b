//! Reads the definitions of a running Redis's search indexes, which SCAN does not show.
//!
//! No command tells all of a definition, but a snapshot does, before its keys. So this asks for one as a replica would, and hangs
//! up at the first key. If the server gives none, FT.INFO has to do.

use std::io::Write as _;

use quorate_client::Endpoint;
use quorate_model_redis::commands::dump::Input as _;

use super::parts::ReadOptions;
use super::rdb::{HEADER_BYTES, Rdb};
use super::replication::Framing;
use crate::failure::Failure;
use crate::indexes::described;
use crate::item::{Item, LeftOut, Reason};
use crate::link::{LinkError, field};
use crate::observer::Observer;
use crate::redis::Server;

const LINE_BYTES_MAX: usize = 4096;

/// An item for each index of a server, with a label that is the same when an import is resumed.
pub(super) fn read(endpoint: &Endpoint, observer: &dyn Observer) -> Result<Vec<(String, Item)>, Failure> {
    let label = |item: Item| match &item {
        Item::Index(_, index) => Some((format!("\"{}\"", index.name.escape_ascii()), item)),
        Item::LeftOut(left_out) => Some((left_out.to_string(), item)),
        _ => None,
    };
    Ok(items(endpoint, observer)?.into_iter().filter_map(label).collect())
}

fn items(endpoint: &Endpoint, observer: &dyn Observer) -> Result<Vec<Item>, Failure> {
    let Server { mut link, info, .. } = Server::open(endpoint)?;
    let has_search = |(name, value): &(String, String)| {
        name == "quorate_version" || name == "module" && value.starts_with("name=search,")
    };
    if !info.iter().any(has_search) {
        return Ok(Vec::new());
    }
    let Ok(names) = described::names(&mut link)? else {
        // A user who may not list them still learns how many there are.
        let info = link.info("INFO modules")?;
        let count: u16 = field(&info, "search_number_of_indexes").parse().unwrap_or(0);
        let unnamed =
            |number| LeftOut::other(Reason::Index, format!("search index number {number} of FT._LIST"));
        return Ok((1..=count).map(unnamed).map(Item::LeftOut).collect());
    };
    if names.is_empty() {
        return Ok(Vec::new());
    }
    match from_snapshot(endpoint) {
        // Another module may have an index in a form of its own.
        Ok(items) if !items.is_empty() => return Ok(items),
        other => observer.note(&format!(
            "warning: the search indexes are copied as FT.INFO shows them, without aliases, synonyms, PHONETIC, TEMPORARY and \
             EF_RUNTIME, because {}",
            other.err().map_or("the snapshot has none".to_owned(), |failure| failure.message)
        )),
    }
    let item = |name| {
        Ok(match described::definition(&mut link, name)? {
            Ok(index) => Item::Index(0, index),
            Err(why) => Item::LeftOut(LeftOut::index(name, &why)),
        })
    };
    names.iter().map(item).collect()
}

fn from_snapshot(endpoint: &Endpoint) -> Result<Vec<Item>, Failure> {
    let mut link = Server::open(endpoint)?.link;
    // With `eof` the server need not write the snapshot to its disk, and with `rdb-only` it buffers no later commands. It may
    // know neither.
    link.ask(&[b"REPLCONF", b"capa", b"eof"])?;
    link.ask(&[b"REPLCONF", b"rdb-only", b"1"])?;
    let socket = link.reader.from.get_mut();
    let sent = socket
        .write_all(b"*1\r\n$4\r\nSYNC\r\n")
        .and_then(|()| socket.flush());
    sent.map_err(|error| LinkError::Transient(format!("the connection to {} broke: {error}", link.addr)))?;
    // The server sends empty lines while it prepares the snapshot.
    let mut lines = std::iter::from_fn(|| link.reader.from.line(LINE_BYTES_MAX));
    let line = lines
        .find(|line| line != b"\n")
        .ok_or_else(|| link.unreadable())?;
    let line = String::from_utf8_lossy(line.trim_ascii());
    if Framing::parse(&line).is_none() {
        let why = line.trim_start_matches('-');
        return Err(Failure::new(format!("{} answers SYNC with: {why}", link.addr)));
    }
    link.reader.from.checksum = Some(0);
    let header = link.reader.from.take_long(HEADER_BYTES);
    let rdb = header.and_then(|header| Rdb::of_header(&header)?.ok());
    let (mut rdb, mut items) = (rdb.ok_or_else(|| link.unreadable())?, Vec::new());
    while let Some(item) = rdb
        .next(&mut link.reader, ReadOptions::REPLAY)
        .map_err(Failure::new)?
    {
        match &item {
            Item::Index(..)
            | Item::LeftOut(LeftOut {
                reason: Reason::Index,
                ..
            }) => items.push(item),
            // The records of other modules.
            Item::Replayed(_) | Item::LeftOut(LeftOut { database: None, .. }) => {}
            _ => break,
        }
    }
    Ok(items)
}
