//! Returns freed memory to the operating system.
//!
//! This crate only declares one C function, so that all other crates can forbid `unsafe`.

/// Releases the free pages of the heap. Without this call, glibc keeps every page below the highest
/// allocation. Does nothing with other C libraries.
///
/// The call visits all free blocks, and blocks allocations meanwhile.
pub fn trim() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: This is the signature in <malloc.h>. The function is thread-safe, and has no preconditions.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        // The result only tells whether any page was free.
        malloc_trim(0);
    }
}
