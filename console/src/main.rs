//! The `shardline` binary.

use shardline_allocator as _;

fn main() -> std::process::ExitCode {
    shardline_console::cli::main(std::env::args_os().collect())
}
