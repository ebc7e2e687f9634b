//! Finds the files of a Redis `appendonlydir` from its manifest, for `quorate import`.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use quorate_resp::wire::split_line;

use crate::failure::Failure;

const BYTES_MAX: u64 = 1 << 20;

/// The files in the order in which they are loaded, if `path` is a directory or a manifest.
pub(super) fn files(path: &Path) -> Result<Option<Vec<PathBuf>>, Failure> {
    let wrong = |path: &Path, why| Failure::new(format!("{}: {why}", path.display()));
    let manifest = if path.is_dir() {
        find(path).map_err(|why| wrong(path, why))?
    } else if is_manifest(path) && path.is_file() {
        path.to_owned()
    } else {
        return Ok(None);
    };
    read(&manifest).map(Some).map_err(|why| wrong(&manifest, why))
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "manifest")
}

fn find(directory: &Path) -> Result<PathBuf, String> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.map_err(|error| error.to_string())?;
    // Ignore the temporary file in which Redis writes its next manifest.
    entries.retain(|entry| {
        is_manifest(&entry.path()) && !entry.file_name().as_encoded_bytes().starts_with(b"temp-")
    });
    match &entries[..] {
        [one] => Ok(one.path()),
        [] => Err("a directory without a manifest; name Redis's appendonlydir, or a file".to_owned()),
        _ => Err("a directory with several manifests; name one of them".to_owned()),
    }
}

/// Each line has names and values, as `file appendonly.aof.1.base.rdb seq 1 type b`.
fn read(manifest: &Path) -> Result<Vec<PathBuf>, String> {
    let mut bytes = Vec::new();
    let read = fs::File::open(manifest).and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes));
    if read.map_err(|error| error.to_string())? as u64 == BYTES_MAX {
        return Err("too long for a manifest".to_owned());
    }
    let text = String::from_utf8_lossy(quorate_text::without_mark(&bytes)?);
    let (mut base, mut increments) = (None, Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        let words = split_line(line.as_bytes()).unwrap_or_default();
        let value = |name: &str| {
            let pair = words
                .as_chunks::<2>()
                .0
                .iter()
                .find(|pair| pair[0] == name.as_bytes())?;
            std::str::from_utf8(&pair[1]).ok()
        };
        let name = value("file").filter(|name| !name.contains('/'));
        match (name.map(|name| manifest.with_file_name(name)), value("type")) {
            (Some(path), Some("b")) if base.is_none() => base = Some(path),
            (Some(path), Some("i")) => increments.push(path),
            // A history file, which a rewrite has replaced.
            (Some(_), Some("h")) => {}
            _ => return Err(format!("line {number} is damaged")),
        }
    }
    let files = Vec::from_iter(base.into_iter().chain(increments));
    if files.is_empty() {
        return Err("it names no file".to_owned());
    }
    Ok(files)
}
