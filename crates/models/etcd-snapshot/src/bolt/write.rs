//! Builds a bbolt file from records that arrive in order.
//!
//! Trees grow from the leaves up. Only the last node of each level is in memory: when it is full, it is appended
//! to the file and entered in the level above. No page is ever freed, and the meta pages are written last.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};

use super::{
    BRANCH_PAGE, BUCKET_FLAG, ELEMENT_BYTES, FREELIST_PAGE, HEADER_BYTES, LEAF_PAGE, META_PAGE, Meta,
    VERSION, header,
};

/// bbolt takes the size of pages from the file, so this one also works on machines with larger pages.
const PAGE_BYTES: usize = 4096;
/// The list of free pages, which is empty, follows the two meta pages.
const FREELIST: u64 = 2;

/// A database that is being written.
pub(crate) struct Builder {
    pages: Pages,
    /// The root page of each finished bucket.
    buckets: BTreeMap<&'static str, u64>,
}

impl Builder {
    /// Starts a database in an empty file.
    pub(crate) fn new(file: File) -> io::Result<Self> {
        let mut pages = Pages {
            out: BufWriter::with_capacity(256 << 10, file),
            next: 0,
        };
        for kind in [META_PAGE, META_PAGE, FREELIST_PAGE] {
            pages.append(kind, 0, &[])?;
        }
        Ok(Self {
            pages,
            buckets: BTreeMap::new(),
        })
    }

    /// Adds a bucket with the records that `fill` puts into it.
    pub(crate) fn bucket(
        &mut self,
        name: &'static str,
        fill: impl FnOnce(&mut Tree<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut tree = Tree::new(&mut self.pages, 0);
        fill(&mut tree)?;
        self.buckets.insert(name, tree.finish()?);
        Ok(())
    }

    /// Returns the complete file, positioned at its start, and its length.
    pub(crate) fn finish(mut self) -> io::Result<(File, u64)> {
        let mut tree = Tree::new(&mut self.pages, BUCKET_FLAG);
        for (name, root) in self.buckets {
            tree.put(name.as_bytes(), [root.to_le_bytes(), [0; 8]].as_flattened())?;
        }
        let root = tree.finish()?;
        let pages = self.pages.next;
        let mut file = self
            .pages
            .out
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        // bbolt keeps even transactions in page 0, and odd ones in page 1.
        for page in 0..2 {
            let page_bytes = PAGE_BYTES as u32;
            let meta = Meta {
                version: VERSION,
                page_bytes,
                root,
                freelist: FREELIST,
                pages,
                transaction: page,
            };
            let mut bytes = meta.encode(page);
            bytes.resize(PAGE_BYTES, 0);
            file.write_all(&bytes)?;
        }
        file.rewind()?;
        Ok((file, pages * PAGE_BYTES as u64))
    }
}

struct Pages {
    out: BufWriter<File>,
    next: u64,
}

impl Pages {
    /// Writes a header and the parts, pads them to whole pages, and returns the number of the first page.
    fn append(&mut self, kind: u16, elements: u16, parts: &[&[u8]]) -> io::Result<u64> {
        let bytes = HEADER_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
        let count = bytes.div_ceil(PAGE_BYTES);
        let page = self.next;
        self.out
            .write_all(&header(page, kind, elements, count as u32 - 1))?;
        for part in parts {
            self.out.write_all(part)?;
        }
        self.out
            .write_all(&[0; PAGE_BYTES][..count * PAGE_BYTES - bytes])?;
        self.next += count as u64;
        Ok(page)
    }
}

/// The tree of one bucket.
pub(crate) struct Tree<'a> {
    pages: &'a mut Pages,
    /// The flags of every element of the leaves.
    flags: u32,
    leaf: Node,
    /// The unfinished branch of each level, beginning with the parent of the leaves.
    branches: Vec<Node>,
}

impl<'a> Tree<'a> {
    fn new(pages: &'a mut Pages, flags: u32) -> Self {
        Self {
            pages,
            flags,
            leaf: Node::default(),
            branches: Vec::new(),
        }
    }

    /// Adds a record. Keys must ascend and be short, and a record must be within `RECORD_BYTES_MAX`.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if self.leaf.should_end_before(key.len() + value.len()) {
            self.end_leaf()?;
        }
        self.leaf.push(key, value, 0);
        Ok(())
    }

    fn end_leaf(&mut self) -> io::Result<()> {
        let leaf = std::mem::take(&mut self.leaf);
        let page = leaf.write(self.pages, LEAF_PAGE, self.flags)?;
        self.add_child(0, leaf.first_key(), page)
    }

    fn add_child(&mut self, level: usize, key: &[u8], child: u64) -> io::Result<()> {
        if level == self.branches.len() {
            self.branches.push(Node::default());
        }
        if self.branches[level].should_end_before(key.len()) {
            // bbolt panics when it rebalances below a branch with a single child. The next branch therefore
            // starts with the last child of this one, in case the new child is the last of its level.
            let mut full = std::mem::take(&mut self.branches[level]);
            if let Some(last) = full.elements.pop() {
                self.branches[level].push(&full.data.split_off(last.start), &[], last.child);
            }
            let page = full.write(self.pages, BRANCH_PAGE, 0)?;
            self.add_child(level + 1, full.first_key(), page)?;
        }
        self.branches[level].push(key, &[], child);
        Ok(())
    }

    /// Writes the unfinished nodes, and returns the root's page.
    fn finish(mut self) -> io::Result<u64> {
        if self.branches.is_empty() {
            return self.leaf.write(self.pages, LEAF_PAGE, self.flags);
        }
        self.end_leaf()?;
        let mut level = 0;
        loop {
            let branch = std::mem::take(&mut self.branches[level]);
            let page = branch.write(self.pages, BRANCH_PAGE, 0)?;
            level += 1;
            if level == self.branches.len() {
                return Ok(page);
            }
            self.add_child(level, branch.first_key(), page)?;
        }
    }
}

#[derive(Default)]
struct Node {
    elements: Vec<Element>,
    /// The keys and values, back to back.
    data: Vec<u8>,
}

struct Element {
    /// Where the key begins in the node's data.
    start: usize,
    key_bytes: usize,
    value_bytes: usize,
    child: u64,
}

impl Node {
    fn push(&mut self, key: &[u8], value: &[u8], child: u64) {
        let start = self.data.len();
        self.elements.push(Element {
            start,
            key_bytes: key.len(),
            value_bytes: value.len(),
            child,
        });
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    fn first_key(&self) -> &[u8] {
        &self.data[..self.elements.first().map_or(0, |first| first.key_bytes)]
    }

    /// A node ends when the next record would need another page, unless that leaves over a quarter of it empty.
    /// Without the exception, values of 2 KiB would double the file, whose size counts against etcd's quota.
    fn should_end_before(&self, record_bytes: usize) -> bool {
        let used = HEADER_BYTES + self.elements.len() * ELEMENT_BYTES + self.data.len();
        let room = used.next_multiple_of(PAGE_BYTES);
        used + ELEMENT_BYTES + record_bytes > room && room - used <= room / 4
    }

    fn write(&self, pages: &mut Pages, kind: u16, flags: u32) -> io::Result<u64> {
        let table_bytes = self.elements.len() * ELEMENT_BYTES;
        let mut table = Vec::with_capacity(table_bytes);
        for element in &self.elements {
            let distance = (table_bytes - table.len() + element.start) as u32;
            let key_bytes = element.key_bytes as u32;
            let words = match kind {
                LEAF_PAGE => [flags, distance, key_bytes, element.value_bytes as u32],
                _ => [
                    distance,
                    key_bytes,
                    element.child as u32,
                    (element.child >> 32) as u32,
                ],
            };
            table.extend_from_slice(words.map(u32::to_le_bytes).as_flattened());
        }
        pages.append(kind, self.elements.len() as u16, &[&table, &self.data])
    }
}
