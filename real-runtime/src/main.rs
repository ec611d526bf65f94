//! The `quorate` command.

fn main() {
    if let Err(failure) = real_runtime::run_cli() {
        failure.end();
    }
}
