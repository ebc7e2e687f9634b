//! Damaged and foreign files get an error that names the cause.

use std::path::Path;

use quorate_etcd_snapshot::{Error, Snapshot, is_snapshot};
use quorate_random::Rng;

use crate::{BRANCH, PAGE, branches, leases, open, packed, pair, pairs, recorded, write};

#[track_caller]
fn refused(file: &[u8], cause: &str) {
    let error = open(file, b"").err().expect("the file is refused").to_string();
    assert!(error.contains(cause), "{error}");
}

fn without_checksum(mut file: Vec<u8>) -> Vec<u8> {
    file.truncate(file.len() - file.len() % 512);
    file
}

/// Returns a database whose keys have leaves from page 3 on, below one branch.
fn small_tree() -> Vec<u8> {
    let all: Vec<_> = (0..200)
        .map(|i| pair(format!("{i}"), [b'v'; 600], i + 2))
        .collect();
    without_checksum(write(&all, &[], 300))
}

fn patched(file: &[u8], offset: usize, bytes: &[u8]) -> Vec<u8> {
    let mut file = file.to_vec();
    file[offset..][..bytes.len()].copy_from_slice(bytes);
    file
}

#[test]
fn other_kinds_of_files() {
    let snapshot = recorded("3.7");
    let after = |start: &[u8]| [start, &snapshot].concat();
    for (file, cause) in [
        (vec![], "an empty file"),
        (b"{\"kvs\": [\"gr\xc3\xbc\xc3\x9f\"]}\n".to_vec(), "a text file"),
        (packed("3.7"), "packed with gzip; unpack it first"),
        (after(b"PK\x03\x04"), "packed with zip; unpack it first"),
        (after(b"\x28\xb5\x2f\xfd"), "packed with zstd; unpack it first"),
        (
            after(&patched(&[0; 512], 257, b"ustar")),
            "packed with tar; unpack it first",
        ),
        (
            b"\x08\xb6\xf8\x81\x8f\x01\x12\xd1\x32\x0a\xb9\x32{\"Root\":".to_vec(),
            "v2 store",
        ),
        (vec![0; 5 * PAGE], "unknown kind"),
    ] {
        assert!(!is_snapshot(&file));
        refused(&file, cause);
    }
    refused(&patched(&snapshot, 16, b"\xed\x0c\xda\xed"), "big-endian");
}

#[test]
fn paths_that_are_not_files() {
    let directory = tempfile::tempdir().unwrap();
    let error = |path: &Path| Snapshot::open(path, b"", directory.path()).err().unwrap();
    assert!(error(directory.path()).to_string().contains("a directory"));
    assert!(error(Path::new("/dev/zero")).to_string().contains("unknown kind"));
    assert!(matches!(error(&directory.path().join("missing")), Error::Io(_)));
}

#[test]
fn a_database_of_another_program() {
    let file = small_tree();
    let name = file.windows(3).rposition(|window| window == b"key").unwrap();
    refused(&patched(&file, name, b"job"), "without etcd's buckets");
}

#[test]
fn a_file_that_is_cut() {
    let file = recorded("3.7");
    let end = file.len() - 32;
    let around_pages = (PAGE..end)
        .step_by(PAGE)
        .flat_map(|length| [length - 1, length, length + 32]);
    for length in around_pages.chain([20, 79, 80, end - 1, end + 1, end + 31]) {
        refused(&file[..length], "cut short");
    }
    // Nothing tells a snapshot that lost exactly its checksum from a member's database.
    assert!(!open(&file[..end], b"").unwrap().has_checksum());
    refused(&[&file[..], b"\n"].concat(), "not a checksum");
}

#[test]
fn a_flipped_bit_anywhere_breaks_the_checksum() {
    let file = recorded("3.7");
    for offset in (0..80)
        .chain((80..file.len()).step_by(1999))
        .chain([file.len() - 1])
    {
        refused(
            &patched(&file, offset, &[file[offset] ^ 4]),
            "does not match its checksum",
        );
    }
}

#[test]
fn damaged_pages_and_records() {
    let file = small_tree();
    let (branch, _) = branches(&file).next().unwrap();
    let (first_child, leaf) = (branch + 24, 3 * PAGE);
    let first_key = leaf + 16 + 16 * usize::from(file[leaf + 10]);
    let cases: [(usize, &[u8], &str); _] = [
        (first_child, &((branch / PAGE) as u64).to_le_bytes(), "used twice"),
        (first_child, &[0xff; 8], "not among the pages"),
        (first_child, &[1], "not among the pages"),
        (first_child, &[5], "out of order"),
        (branch + 10, &[0, 0], "neither a leaf nor a branch"),
        (2 * PAGE + 8, &[2], "list of free pages"),
        (leaf, &[9], "number of another page"),
        (leaf + 10, &[0xff; 2], "beyond its end"),
        (leaf + 12, &[0xff; 4], "beyond the end of the database"),
        (leaf + 16, &[1], "is not valid"),
        (leaf + 20, &[0; 4], "overlap"),
        (leaf + 24, &[0xff; 4], "impossible length"),
        (leaf + 28, &[0xff; 4], "beyond its end"),
        (first_key + 8, b"z", "is not valid"),
        (first_key + 17, &[0xff], "is not valid"),
    ];
    for (offset, bytes, cause) in cases {
        refused(&patched(&file, offset, bytes), cause);
    }
    refused(
        &patched(&patched(&file, 40, &[1]), PAGE + 40, &[1]),
        "neither of its two meta pages",
    );
}

#[test]
fn damage_outside_the_prefix_is_found_too() {
    let file = small_tree();
    let first_value = 3 * PAGE + 16 + 16 * usize::from(file[3 * PAGE + 10]) + 17;
    assert!(matches!(
        open(&patched(&file, first_value, &[0xff]), b"other"),
        Err(Error::Damaged(_))
    ));
}

#[test]
fn a_chain_of_branches() {
    let mut file = small_tree();
    let (branch, _) = branches(&file).next().unwrap();
    // Each leaf becomes a copy of the branch, whose first child is the next page.
    for page in 3..branch / PAGE {
        file.copy_within(branch..branch + PAGE, page * PAGE);
        assert_eq!(file[page * PAGE + 8], BRANCH);
        file[page * PAGE] = page as u8;
        file[page * PAGE + 24] = page as u8 + 1;
    }
    refused(&file, "deeper in its tree");
}

#[test]
fn a_mutated_file_is_refused_or_readable() {
    let files = [
        without_checksum(recorded("3.4")),
        recorded("bumped"),
        small_tree(),
    ];
    let (mut accepted, mut rejected) = (0, 0);
    for seed in 0..3000 {
        let mut random = Rng::new(seed);
        let mut file = random.pick(&files).clone();
        for _ in 0..random.range_log(1, 12) {
            // Headers and tables are at the start of a page, so most mutations go there.
            let page = random.below((file.len() / PAGE) as u64) as usize;
            let offset = page * PAGE + random.range_log(1, PAGE as u64 - 4) as usize - 1;
            match random.below(4) {
                0 => file[offset] ^= 1 << random.below(8),
                1 => file[offset] = random.below(64) as u8,
                2 => file[offset..offset + 4].fill(0xff),
                _ => file[offset..offset + 4].fill(0),
            }
        }
        match open(&file, b"") {
            Ok(mut snapshot) => {
                leases(&mut snapshot);
                assert!(
                    pairs(&mut snapshot).is_sorted_by(|a, b| a.key < b.key),
                    "seed {seed}"
                );
                accepted += 1;
            }
            Err(Error::Io(error)) => panic!("seed {seed}: damage was reported as {error}"),
            Err(_) => rejected += 1,
        }
    }
    assert!(
        accepted > 100 && rejected > 100,
        "{accepted} accepted, {rejected} rejected"
    );
}
