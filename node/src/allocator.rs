//! Memory allocator of the program.
//!
//! The program uses mimalloc, because the allocator of musl is slow with several threads.
//!
//! The heap asks for no huge pages. With them, each of some 50 threads keeps mostly empty ones: an idle node of a
//! cluster needs twice the memory. Buffers that gain from huge pages map their own. A kernel with
//! `transparent_hugepage=always` still gives them to the heap; `MIMALLOC_ALLOW_THP=0` then forbids all.
#![allow(unsafe_code, reason = "the crate mimalloc has no wrapper for mi_collect")]

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

// SAFETY: this is the signature in `mimalloc.h`, and any thread may call the function at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Returns the pages that have been free for a second to the system.
///
/// mimalloc does that only while the program allocates, so an idle node would keep the memory of its last load.
pub(crate) fn release_free_memory() {
    mi_collect(false);
}
