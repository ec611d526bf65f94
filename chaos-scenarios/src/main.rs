//! The `chaos` program.

/// A scenario makes millions of small allocations, which mimalloc serves faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    chaos_scenarios::cli::main_with_version(quorate_version::version!())
}
