//! The `quorate` command.

fn main() {
    if let Err(failure) = real_runtime::internal::commands::run_with_version(quorate_version::version!()) {
        failure.end();
    }
}
