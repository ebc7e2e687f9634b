//! Walks the trees of a bbolt file that may be damaged in any way.
//!
//! bbolt has checksums only for its meta pages, so nothing else is trusted. Every length is compared with the
//! node or file that must contain it before memory is allocated. A page may be visited once, and the records of
//! a node may not overlap, which rules out cycles and keeps the work proportional to the file's size.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use super::{
    BRANCH_PAGE, BUCKET_FLAG, BUCKET_HEADER_BYTES, ELEMENT_BYTES, FREELIST_PAGE, HEADER_BYTES, LEAF_PAGE,
    MAGIC, Meta, NO_FREELIST, RECORD_BYTES_MAX, VERSION, u16_at, u32_at, u64_at,
};
use crate::Error;

/// The sizes that pages can have, as powers of two. bbolt uses the machine's size, which is 4 to 64 KiB.
const PAGE_SHIFTS: std::ops::RangeInclusive<u32> = 10..=20;
/// This is bbolt's own limit.
const KEY_BYTES_MAX: u64 = 32 << 10;
/// A branch has at least two children, so no tree within `PAGES_MAX` is deeper.
const DEPTH_MAX: usize = 28;
/// Bounds the map of visited pages to 32 MiB. With pages of 4 KiB, this is 1 TiB.
const PAGES_MAX: u64 = 1 << 28;
/// etcd has about ten buckets.
const BUCKETS_MAX: usize = 256;
/// So much of a node is read at once. Records beyond it are read one by one, as a leaf may hold several huge ones.
const READ_AHEAD_BYTES: u64 = 128 << 10;

/// Where the records of a bucket are.
#[derive(Clone, Copy)]
pub(crate) enum Bucket {
    Tree { root: u64 },
    Inline { offset: u64, bytes: u64 },
}

/// A record of a leaf.
pub(crate) struct Record {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    pub(crate) is_bucket: bool,
    /// Where the value is in the file.
    offset: u64,
}

/// An open database. Each of its buckets can be walked once.
pub(crate) struct Database<'a> {
    file: &'a File,
    meta: Meta,
    /// Has a bit for each page.
    visited: Vec<u64>,
}

impl<'a> Database<'a> {
    /// Opens the newest state of a file of `length` bytes. Returns `None` if neither meta page is intact.
    pub(crate) fn open(file: &'a File, length: u64) -> Result<Option<Self>, Error> {
        let Some(meta) = newest_meta(file, length)? else {
            return Ok(None);
        };
        if meta.version != VERSION {
            return Err(Error::Unsupported(format!(
                "it has version {} of bbolt's format",
                meta.version
            )));
        }
        if !PAGE_SHIFTS.into_iter().any(|shift| meta.page_bytes == 1 << shift) {
            return Err(Error::Unsupported(format!(
                "its pages have {} bytes",
                meta.page_bytes
            )));
        }
        let needed = meta.pages.saturating_mul(meta.page_bytes.into());
        if length < needed {
            return Err(Error::Truncated {
                found: length,
                needed,
            });
        }
        if meta.pages > PAGES_MAX {
            return Err(Error::Unsupported(format!("it has more than {PAGES_MAX} pages")));
        }
        Ok(Some(Self {
            file,
            meta,
            visited: vec![0; meta.pages.div_ceil(64) as usize],
        }))
    }

    /// The length of the database, without what follows it in the file.
    pub(crate) fn bytes(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_bytes)
    }

    /// Lists the buckets at the top, with their names.
    pub(crate) fn buckets(&mut self) -> Result<Vec<(Vec<u8>, Bucket)>, Error> {
        // Which pages are free does not affect the data, so only the list's own place is checked.
        if self.meta.freelist != NO_FREELIST && self.node(self.meta.freelist)?.kind() != FREELIST_PAGE {
            return Err(damaged(
                self.meta.freelist,
                "is not the list of free pages that it should be",
            ));
        }
        let mut buckets = Vec::new();
        self.walk(
            Bucket::Tree { root: self.meta.root },
            |Record {
                 key,
                 value,
                 is_bucket,
                 offset,
             }| {
                if buckets.len() == BUCKETS_MAX {
                    return Err(Error::NotASnapshot(
                        "a bbolt database with far more buckets than etcd has",
                    ));
                }
                if !is_bucket || value.len() < BUCKET_HEADER_BYTES {
                    return Err(Error::Damaged(
                        "the list of buckets contains something else".into(),
                    ));
                }
                let bucket = match u64_at(&value, 0) {
                    0 => Bucket::Inline {
                        offset: offset + BUCKET_HEADER_BYTES as u64,
                        bytes: (value.len() - BUCKET_HEADER_BYTES) as u64,
                    },
                    root => Bucket::Tree { root },
                };
                buckets.push((key.to_vec(), bucket));
                Ok(())
            },
        )?;
        Ok(buckets)
    }

    /// Visits a bucket's records in ascending order of their keys.
    pub(crate) fn walk(
        &mut self,
        bucket: Bucket,
        mut visit: impl FnMut(Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let root = match bucket {
            Bucket::Tree { root } => self.node(root)?,
            Bucket::Inline { offset, bytes } => {
                let page = offset / u64::from(self.meta.page_bytes);
                let head = read(self.file, offset, bytes.min(READ_AHEAD_BYTES))?;
                if head.len() < HEADER_BYTES || u16_at(&head, 8) != LEAF_PAGE {
                    return Err(damaged(page, "has an inline bucket without a leaf"));
                }
                Node {
                    file: self.file,
                    page,
                    offset,
                    bytes,
                    head,
                }
            }
        };
        self.descend(&root, 0, &mut Order::default(), &mut visit)
    }

    fn descend(
        &mut self,
        node: &Node<'_>,
        depth: usize,
        order: &mut Order,
        visit: &mut dyn FnMut(Record) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let is_leaf = match node.kind() {
            LEAF_PAGE => true,
            BRANCH_PAGE if node.elements() > 0 => false,
            _ => return Err(damaged(node.page, "is neither a leaf nor a branch with children")),
        };
        if depth > DEPTH_MAX {
            return Err(damaged(node.page, "is deeper in its tree than is possible"));
        }
        let table = node.get(HEADER_BYTES as u64, node.elements() * ELEMENT_BYTES as u64)?;
        let mut end = (HEADER_BYTES + table.len()) as u64;
        for (index, element) in table.as_chunks::<ELEMENT_BYTES>().0.iter().enumerate() {
            let word = |index: usize| u64::from(u32_at(element, 4 * index));
            let (distance, key_bytes, value_bytes) = if is_leaf {
                (word(1), word(2), word(3))
            } else {
                (word(0), word(1), 0)
            };
            let start = (HEADER_BYTES + index * ELEMENT_BYTES) as u64 + distance;
            if start < end {
                return Err(damaged(node.page, "has records that overlap"));
            }
            if !(1..=KEY_BYTES_MAX).contains(&key_bytes) {
                return Err(damaged(node.page, "has a key of an impossible length"));
            }
            end = start + key_bytes + value_bytes;
            let mut value = node.get(start, key_bytes + value_bytes)?;
            let key = value.split_to(key_bytes as usize);
            if !order.advance(&key, is_leaf) {
                return Err(damaged(node.page, "has keys that are out of order"));
            }
            if is_leaf {
                let is_bucket = u32_at(element, 0) & BUCKET_FLAG != 0;
                visit(Record {
                    key,
                    value,
                    is_bucket,
                    offset: node.offset + start + key_bytes,
                })?;
            } else {
                let child = self.node(u64_at(element, 8))?;
                self.descend(&child, depth + 1, order, visit)?;
            }
        }
        Ok(())
    }

    /// Reads the beginning of the node at `page`, and marks all of its pages as visited.
    fn node(&mut self, page: u64) -> Result<Node<'a>, Error> {
        if !(2..self.meta.pages).contains(&page) {
            return Err(damaged(
                page,
                "is referred to, but is not among the pages that hold data",
            ));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let offset = page * page_bytes;
        let mut head = read(self.file, offset, page_bytes)?;
        if u64_at(&head, 0) != page {
            return Err(damaged(page, "has the number of another page"));
        }
        let count = 1 + u64::from(u32_at(&head, 12));
        if count > self.meta.pages - page {
            return Err(damaged(page, "continues beyond the end of the database"));
        }
        for page in page..page + count {
            let (word, bit) = (&mut self.visited[(page / 64) as usize], 1 << (page % 64));
            if *word & bit != 0 {
                return Err(damaged(page, "is used twice"));
            }
            *word |= bit;
        }
        let bytes = count * page_bytes;
        if count > 1 {
            head = read(self.file, offset, bytes.min(READ_AHEAD_BYTES))?;
        }
        Ok(Node {
            file: self.file,
            page,
            offset,
            bytes,
            head,
        })
    }
}

/// Checks that a search would find every key that a walk meets.
#[derive(Default)]
struct Order {
    last: Vec<u8>,
    was_in_leaf: bool,
}

impl Order {
    /// Keys must ascend, except that a branch's key may be repeated by the first key below it.
    fn advance(&mut self, key: &[u8], is_in_leaf: bool) -> bool {
        let is_in_order = if self.was_in_leaf {
            *key > *self.last
        } else {
            *key >= *self.last
        };
        key.clone_into(&mut self.last);
        self.was_in_leaf = is_in_leaf;
        is_in_order
    }
}

struct Node<'a> {
    file: &'a File,
    page: u64,
    offset: u64,
    bytes: u64,
    /// The node's first bytes, which include at least its header.
    head: Bytes,
}

impl Node<'_> {
    fn kind(&self) -> u16 {
        u16_at(&self.head, 8)
    }

    fn elements(&self) -> u64 {
        u16_at(&self.head, 10).into()
    }

    fn get(&self, start: u64, bytes: u64) -> Result<Bytes, Error> {
        let end = start + bytes;
        if end > self.bytes {
            Err(damaged(self.page, "has a record that reaches beyond its end"))
        } else if bytes > RECORD_BYTES_MAX {
            Err(Error::Unsupported(format!(
                "it has a record of more than {} MiB",
                RECORD_BYTES_MAX >> 20
            )))
        } else if end <= self.head.len() as u64 {
            Ok(self.head.slice(start as usize..end as usize))
        } else {
            Ok(read(self.file, self.offset + start, bytes)?)
        }
    }
}

/// Picks the intact meta page with the later transaction, as bbolt does after a crash.
fn newest_meta(file: &File, length: u64) -> Result<Option<Meta>, Error> {
    let mut newest: Option<Meta> = None;
    // The second meta page is one page into the file, and a damaged first one cannot tell how far that is.
    for offset in [0].into_iter().chain(PAGE_SHIFTS.map(|shift| 1u64 << shift)) {
        let is_elsewhere = newest.is_some_and(|first| u64::from(first.page_bytes) != offset);
        if is_elsewhere || offset + Meta::BYTES as u64 > length {
            continue;
        }
        let mut bytes = [0; Meta::BYTES];
        file.read_exact_at(&mut bytes, offset)?;
        if offset == 0 && u32_at(&bytes, HEADER_BYTES) == MAGIC.swap_bytes() {
            return Err(Error::Unsupported(
                "it was written on a big-endian machine; copy the keys from the running etcd instead".into(),
            ));
        }
        if let Some(meta) = Meta::decode(&bytes)
            && (offset == 0 || u64::from(meta.page_bytes) == offset)
            && newest.is_none_or(|first| meta.transaction > first.transaction)
        {
            newest = Some(meta);
        }
    }
    Ok(newest)
}

fn read(file: &File, offset: u64, bytes: u64) -> io::Result<Bytes> {
    let mut buffer = vec![0; bytes as usize];
    file.read_exact_at(&mut buffer, offset)?;
    Ok(buffer.into())
}

fn damaged(page: u64, problem: &str) -> Error {
    Error::Damaged(format!("page {page} {problem}"))
}
