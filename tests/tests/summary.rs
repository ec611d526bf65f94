//! Prints the totals of the campaigns that this `cargo test` has run. Cargo runs this executable last.
//!
//! `chaos-scenarios/campaign` records each campaign, with the process ID of cargo.

use serde_json::Value;
use std::collections::BTreeSet;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::{fs, io};

fn main() -> io::Result<()> {
    let records = records()?;
    if !records.is_empty() {
        print_totals(&records);
    }
    if !cfg!(full_campaign) {
        eprintln!(
            "These were the quick tests. `QUORATE_CAMPAIGN=full cargo test --workspace` runs all tests and seeds.\n"
        );
    }
    Ok(())
}

/// Removes all records, and returns those of this run.
fn records() -> io::Result<Vec<Value>> {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("campaigns");
    fs::create_dir_all(&dir)?;
    let mut records = Vec::<Value>::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let json = fs::read(&path)?;
        fs::remove_file(path)?;
        records.push(serde_json::from_slice(&json)?);
    }
    records.retain(|record| record["cargo"] == parent_id());
    Ok(records)
}

fn print_totals(records: &[Value]) {
    let count = |value: &Value| value.as_u64().expect("a count is an integer");
    let total = |field: &str| records.iter().map(|record| count(&record[field])).sum::<u64>();
    let faults = || records.iter().flat_map(|record| record["faults"].as_object().expect("faults are a map"));
    let injected: u64 = faults().map(|(_, times)| count(times)).sum();
    let kinds: BTreeSet<_> = faults().filter(|(_, times)| count(times) > 0).map(|(kind, _)| kind).collect();
    eprintln!("\nSummary of the campaigns");
    eprintln!("  seeds           {}, of which {} failed", total("runs"), total("failed"));
    eprintln!("  faults          {injected}, of {} kinds", kinds.len());
    eprintln!("  messages        {}", total("published"));
    eprintln!("  simulated time  {:.1} hours\n", total("simulated_ms") as f64 / 3.6e6);
}
