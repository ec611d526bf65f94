//! The `quorate` command.

fn main() {
    if let Err(failure) = real_runtime::commands::run() {
        failure.end();
    }
}
