//! The system allocator, with huge pages for large blocks.
//!
//! The buffer of a large message is fresh memory, and a fault for each of its small pages costs more
//! than everything else that is done with the message. Linux usually gives huge pages only on request.
//! This one rule covers every such buffer: a body, a batch, a frame between nodes and a read from disk.
//!
//! A huge page becomes resident with its first write, so a block that is filled from its start takes
//! less than one huge page beyond its contents.

#![allow(
    unsafe_code,
    reason = "an allocator cannot be written without it, and this one only forwards to the system's"
)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, Ordering};

/// A block of this size contains an aligned huge page of 2 MiB wherever it begins.
const LARGE_BYTES: usize = 4 << 20;

/// Forwards to [`System`], and can ask for huge pages for blocks of 4 MiB or more.
#[derive(Debug, Default)]
pub struct HugePageAllocator {
    is_enabled: AtomicBool,
}

impl HugePageAllocator {
    /// Returns an allocator that does not ask for huge pages yet.
    pub const fn new() -> Self {
        Self {
            is_enabled: AtomicBool::new(false),
        }
    }

    /// Sets whether further blocks get huge pages. Only Linux has them.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// The request is withdrawn before a block is freed. The heap may reuse its addresses for small
    /// blocks, each of which would keep a huge page resident.
    #[inline]
    fn advise(&self, block: *mut u8, bytes: usize, wants_huge_pages: bool) {
        if bytes >= LARGE_BYTES && !block.is_null() && self.is_enabled.load(Ordering::Relaxed) {
            advise_pages(block, bytes, wants_huge_pages);
        }
    }
}

/// The advice covers every page that the block touches. Advice for a part would split the block's
/// mapping, and growing it would then take a copy.
#[cfg(target_os = "linux")]
#[cold]
fn advise_pages(block: *mut u8, bytes: usize, wants_huge_pages: bool) {
    let advice = if wants_huge_pages {
        libc::MADV_HUGEPAGE
    } else {
        libc::MADV_NOHUGEPAGE
    };
    // SAFETY: neither advice changes the contents or the validity of any memory. If the kernel
    // refuses it, the block has small pages.
    unsafe {
        let before = block.addr() % libc::sysconf(libc::_SC_PAGESIZE) as usize;
        libc::madvise(block.wrapping_sub(before).cast(), before + bytes, advice);
    }
}

#[cfg(not(target_os = "linux"))]
fn advise_pages(_block: *mut u8, _bytes: usize, _wants_huge_pages: bool) {}

// SAFETY: each method passes its arguments to `System` unchanged, and returns its result.
unsafe impl GlobalAlloc for HugePageAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        let block = unsafe { System.alloc(layout) };
        self.advise(block, layout.size(), true);
        block
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        let block = unsafe { System.alloc_zeroed(layout) };
        self.advise(block, layout.size(), true);
        block
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        self.advise(block, layout.size(), false);
        // SAFETY: the caller keeps the same contract.
        let resized = unsafe { System.realloc(block, layout, new_size) };
        self.advise(resized, new_size, true);
        resized
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        self.advise(block, layout.size(), false);
        // SAFETY: the caller keeps the same contract.
        unsafe { System.dealloc(block, layout) }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::path::Path;

    use super::*;

    /// Returns whether the mapping that contains this address has asked for huge pages.
    fn has_asked(address: *mut u8) -> bool {
        let contains = |line: &str| {
            let (start, end) = line.split_once(' ')?.0.split_once('-')?;
            let [start, end] = [start, end].map(|hex| usize::from_str_radix(hex, 16).ok());
            Some((start?..end?).contains(&address.addr()))
        };
        let mappings = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let flags = mappings
            .lines()
            .skip_while(|line| contains(line) != Some(true))
            .find(|line| line.starts_with("VmFlags:"));
        flags.unwrap().split(' ').any(|flag| flag == "hg")
    }

    #[test]
    fn a_block_asks_for_huge_pages_while_it_is_large_and_keeps_its_contents() {
        let has_huge_pages = Path::new("/sys/kernel/mm/transparent_hugepage").exists();
        let allocator = HugePageAllocator::new();
        let layout = |bytes| Layout::from_size_align(bytes, 1).unwrap();
        let mut bytes = LARGE_BYTES;
        // SAFETY: the block is not null, and is always used with its current size.
        unsafe {
            let mut block = allocator.alloc_zeroed(layout(bytes));
            assert!(!block.is_null() && !has_asked(block));
            block.write(7);
            allocator.set_enabled(true);
            for new_size in [2 * LARGE_BYTES, 16 * LARGE_BYTES, LARGE_BYTES / 2] {
                block = allocator.realloc(block, layout(bytes), new_size);
                bytes = new_size;
                assert!(!block.is_null());
                assert_eq!(block.read(), 7);
                let is_expected = has_huge_pages && bytes >= LARGE_BYTES;
                assert_eq!(
                    [block, block.add(bytes - 1)].map(has_asked),
                    [is_expected; 2]
                );
            }
            allocator.dealloc(block, layout(bytes));
        }
    }
}
