//! The cache of small blocks, as a program with this allocator sees it.

use std::hint::black_box;
use std::sync::mpsc::sync_channel;
use std::thread;

use quorate_allocator::{Allocator, BlockCache, tidy};
use quorate_random::Rng;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn block(bytes: usize) -> Vec<u8> {
    black_box(Vec::with_capacity(bytes))
}

/// Frees `count` blocks of another thread in order, runs `between`, and returns which of them the next allocation gets.
/// Only a cache can hand out such a block, because its page belongs to that thread.
fn reused(bytes: usize, count: usize, between: impl FnOnce()) -> Option<usize> {
    let (sender, receiver) = sync_channel(0);
    let receive = || receiver.recv().expect("the other thread sends twice");
    thread::scope(|scope| {
        scope.spawn(move || {
            // The second message keeps this thread alive, so that its pages stay its own.
            for blocks in [Vec::from_iter((0..count).map(|_| block(bytes))), Vec::new()] {
                sender.send(blocks).expect("the test waits for both messages");
            }
        });
        let blocks = receive();
        let addresses = Vec::from_iter(blocks.iter().map(Vec::as_ptr));
        drop(blocks);
        between();
        let next = block(bytes);
        receive();
        addresses.iter().position(|address| *address == next.as_ptr())
    })
}

#[test]
fn the_last_small_block_that_found_room_is_reused() {
    let _cache = BlockCache::for_this_thread();
    assert_eq!(reused(504, 3, || {}), Some(2));
    assert_eq!(reused(513, 3, || {}), None);
    assert_eq!(reused(512, 300, || {}), Some(255));
}

#[test]
fn tidying_empties_the_cache_and_dropping_ends_it() {
    let cache = BlockCache::for_this_thread();
    assert_eq!(reused(504, 3, tidy), None);
    assert_eq!(reused(504, 3, || drop(cache)), None);
    assert_eq!(reused(504, 3, || {}), None);
}

#[test]
fn blocks_keep_their_bytes_and_their_alignment() {
    #[repr(align(64))]
    struct Line([u8; 64]);

    let _cache = BlockCache::for_this_thread();
    let mut random = Rng::new(1);
    let mut held = vec![Vec::new(); 256];
    for _ in 0..100_000 {
        let (mark, len) = (random.below(256) as u8, random.below(600) as usize);
        let bytes = &mut held[usize::from(mark)];
        match random.below(4) {
            0 => *bytes = Vec::new(),
            1 => {
                *bytes = black_box(vec![0; len]);
                assert!(bytes.iter().all(|byte| *byte == 0));
                bytes.fill(mark);
            }
            _ => {
                bytes.reserve_exact(len.saturating_sub(bytes.len()));
                bytes.resize(len, mark);
                bytes.shrink_to_fit();
                assert!(bytes.iter().all(|byte| *byte == mark));
            }
        }
        let line = black_box(Box::new(Line([mark; 64])));
        assert_eq!(black_box(line.0.as_ptr()).addr() % 64, 0);
    }
}
