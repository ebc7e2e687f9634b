//! The file format of bbolt, the embedded database in which etcd keeps its state.
//!
//! A file is an array of pages. The first two are meta pages, of which the newer names the root of a B+tree.
//! That tree maps the names of buckets to the roots of their own trees. A node of a tree takes one page, or
//! several adjacent ones, and consists of a header, a table of elements, and the keys and values to which the
//! elements point. A small bucket may be inline: its only leaf then follows its header in the parent's value.
//!
//! Numbers have the byte order of the machine that wrote them. Only little-endian files are supported.

pub(crate) mod read;
pub(crate) mod write;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// A page begins with its number (8 bytes), kind (2), count of elements (2) and count of further pages (4).
const HEADER_BYTES: usize = 16;
/// An element of a leaf has flags, the key's distance from the element, and the lengths of key and value (4
/// bytes each). One of a branch has the key's distance and length (4 each), and the child's page (8).
const ELEMENT_BYTES: usize = 16;
/// A bucket's value begins with its root page, which is 0 if it is inline, and a counter that etcd does not use.
const BUCKET_HEADER_BYTES: usize = 16;

const BRANCH_PAGE: u16 = 0x01;
const LEAF_PAGE: u16 = 0x02;
const META_PAGE: u16 = 0x04;
const FREELIST_PAGE: u16 = 0x10;

/// The flag of a leaf's element whose value is a bucket.
const BUCKET_FLAG: u32 = 0x01;
/// Stands for the page of the list of free pages if none is stored, which is how etcd runs bbolt.
const NO_FREELIST: u64 = u64::MAX;

/// The most that a key and its value may take together. etcd's default limit for a request is 1.5 MiB, and it
/// warns about limits above 10 MiB.
pub(crate) const RECORD_BYTES_MAX: u64 = 256 << 20;

/// Tells from a file's first 32 or more bytes whether it looks like a bbolt database, as etcd's snapshots do.
pub fn is_snapshot(first_bytes: &[u8]) -> bool {
    first_bytes
        .get(HEADER_BYTES..)
        .is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()) || meta.starts_with(&MAGIC.to_be_bytes()))
}

/// The contents of a meta page.
#[derive(Clone, Copy, Debug)]
struct Meta {
    version: u32,
    page_bytes: u32,
    root: u64,
    freelist: u64,
    /// How many pages belong to the database. A live database's file is longer, because it grows in steps.
    pages: u64,
    transaction: u64,
}

impl Meta {
    /// How much of a meta page is used, with its header.
    const BYTES: usize = 80;
    const CHECKSUM_AT: usize = 72;

    fn encode(&self, page: u64) -> Vec<u8> {
        let mut out = header(page, META_PAGE, 0, 0);
        for word in [MAGIC, self.version, self.page_bytes, 0] {
            out.extend(word.to_le_bytes());
        }
        for word in [self.root, 0, self.freelist, self.pages, self.transaction] {
            out.extend(word.to_le_bytes());
        }
        out.extend(fnv1a(&out[HEADER_BYTES..]).to_le_bytes());
        out
    }

    /// Returns `None` unless the bytes are an intact meta page.
    fn decode(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let checksum = fnv1a(&bytes[HEADER_BYTES..Self::CHECKSUM_AT]);
        (u32_at(bytes, 16) == MAGIC && u64_at(bytes, Self::CHECKSUM_AT) == checksum).then(|| Self {
            version: u32_at(bytes, 20),
            page_bytes: u32_at(bytes, 24),
            root: u64_at(bytes, 32),
            freelist: u64_at(bytes, 48),
            pages: u64_at(bytes, 56),
            transaction: u64_at(bytes, 64),
        })
    }
}

fn header(page: u64, kind: u16, elements: u16, further_pages: u32) -> Vec<u8> {
    [
        &page.to_le_bytes()[..],
        &kind.to_le_bytes(),
        &elements.to_le_bytes(),
        &further_pages.to_le_bytes(),
    ]
    .concat()
}

/// The 64-bit FNV-1a hash, which protects meta pages.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |hash, &byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01B3)
    })
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}
