//! The programs read no file or stream without a size limit.
//!
//! Clippy's `disallowed-methods` would also apply to tests, and cannot allow a read after `take`.

use tests::sources::{is_test_module, production_code, read, relative, root, rust_files};

/// Calls that allocate as much memory as their input has bytes.
const UNBOUNDED: [&str; 7] = [
    "fs::read(",
    "read_to_string(",
    "read_to_end(",
    "read_line(&mut",
    "read_until(",
    "from_reader(",
    "stdin().lock().lines(",
];

const EXEMPT: [&str; 3] = [
    // These read from the kernel, or from processes that they started.
    "real-runtime/src/bench/experiments/",
    "real-runtime/loadgen/src/proc_stats.rs",
    // This file reads mosquitto's database in chunks, and enforces its own size limit.
    "real-runtime/src/commands/import_mosquitto/persistence.rs",
];

#[test]
fn every_read_has_a_size_limit() {
    let mut found = Vec::new();
    for path in ["real-runtime", "chaos-scenarios", "broker-core/src"]
        .map(|name| rust_files(&root().join(name)))
        .concat()
    {
        let name = relative(&path);
        if !name.contains("/src/")
            || is_test_module(&path)
            || EXEMPT.iter().any(|start| name.starts_with(start))
        {
            continue;
        }
        let code = production_code(&read(&path));
        for statement in code.split("#[cfg(all(test").take(1).flat_map(|code| code.split(';')) {
            let is_bounded = statement.contains(".take(") || statement.contains("(\"/proc/");
            if !is_bounded && UNBOUNDED.iter().any(|call| statement.contains(call)) {
                found.push(format!("{name}: {}", statement.trim()));
            }
        }
    }
    assert!(found.is_empty(), "use `quorate_common::text_file`, or `Read::take`:\n{}", found.join("\n"));
}
