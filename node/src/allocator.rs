//! Memory allocator of the program.
//!
//! The program uses mimalloc, because the allocator of musl is slow with several threads.
//!
//! The heap asks for no huge pages. With them, each of some 50 threads keeps mostly empty ones: an idle node of a
//! cluster needs twice the memory. Buffers that gain from huge pages map their own. A kernel with
//! `transparent_hugepage=always` still gives them to the heap; `MIMALLOC_ALLOW_THP=0` then forbids all.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Lets buffers have huge pages.
///
/// The feature `no_thp` of mimalloc forbids them to the whole process at its start.
pub(crate) fn allow_huge_pages() {
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // Without them, the buffers are only slower.
        let _ = rustix::thread::disable_transparent_huge_pages(false);
    }
}

/// Returns the pages that have been free for a second to the system.
///
/// mimalloc does that only while the program allocates, so an idle node would keep the memory of its last load.
pub(crate) fn release_free_memory() {
    mimalloc::collect(false);
}
