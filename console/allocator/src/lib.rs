//! Makes mimalloc the global allocator of the binary that links this crate.
//!
//! The allocator's entry points are compiled where it is declared. They are on the query path, so
//! they have a crate of their own, which stays optimized when the console is not.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
