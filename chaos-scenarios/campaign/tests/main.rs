//! The seeded campaigns. `cargo test --test campaign` runs only these.

mod standard_campaigns;

/// A scenario makes millions of small allocations, which mimalloc serves faster than the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
