//! A backup has the archive's readings, or says that it lacks them.

use super::{numbers, publish, start};
use std::fs;
use tests::{Cluster, quorate_binary, run};

/// Restores `backup` of `source` into a new node, and returns its readings.
fn restored(source: &Cluster, backup: &str) -> Vec<u32> {
    let target = Cluster::builder(1).standalone_if_single().start();
    target.succeed(&format!("restore --config 1.toml {}", source.path(backup).display()));
    numbers(&target.succeed("export --config 1.toml --format jsonl --raw"))
}

#[test]
fn only_no_archive_leaves_out_the_readings() {
    let nodes = start(1, "");
    publish(&nodes, 1, 0..50, 1);
    let shell = |line: &str| run(nodes.program("sh", "-c").arg(line).arg(quorate_binary()));
    shell(r#""$0" backup --config 1.toml - >piped"#).assert_error(2, "--no-archive");
    assert_eq!(fs::read(nodes.path("piped")).unwrap(), b"");
    shell(r#""$0" backup --config 1.toml --no-archive - >piped"#).assert_success();
    nodes.run("backup --verify piped").assert_error(1, "is missing");
    nodes.succeed("backup --verify --no-archive piped");

    nodes.succeed("backup --config 1.toml lab.backup");
    assert!(nodes.succeed("backup --verify lab.backup").contains("has the archive up to"));
    assert_eq!(restored(&nodes, "lab.backup"), Vec::from_iter(0..50));
}

#[test]
fn a_salvage_has_the_readings_of_a_killed_node() {
    let mut nodes = start(1, "");
    publish(&nodes, 1, 0..20, 1);
    nodes.succeed("backup --config 1.toml earlier/");
    publish(&nodes, 1, 20..50, 1);
    nodes.succeed("export --config 1.toml");
    nodes.kill(1);
    fs::create_dir(nodes.path("empty")).unwrap();
    for backup in ["earlier/rescue.backup", "empty/rescue.backup"] {
        assert!(nodes.succeed(&format!("backup --data 1 {backup}")).contains("with 50 readings"));
        assert_eq!(restored(&nodes, backup), Vec::from_iter(0..50));
    }
    fs::remove_dir_all(nodes.path("1/archive")).unwrap();
    let partial = nodes.run("backup --data 1 rest.backup");
    partial.assert_failure(3, "no given directory");
    nodes.succeed("backup --verify --no-archive rest.backup");
}

#[test]
fn rotation_names_the_files_of_another_archive_and_counts_deleted_readings() {
    let (old, new) = (start(1, ""), start(1, ""));
    let back_up = |nodes: &Cluster| {
        nodes.succeed(&format!("backup --config 1.toml --keep 1 {}/", old.path("saved").display()))
    };
    back_up(&old);
    let foreign = Vec::from_iter(fs::read_dir(old.path("saved")).unwrap().map(Result::unwrap));
    publish(&new, 1, 0..70, 1);
    back_up(&new);
    new.succeed("archive --config 1.toml delete lab/0 --yes");
    let report = back_up(&new);
    assert!(report.contains("Deleted 1 older backup") && report.contains("Deleted 10 readings"), "{report}");
    assert!(report.contains("has the archive, with 60 readings"), "{report}");
    assert_eq!(foreign.len(), 2);
    for file in foreign {
        assert!(file.path().exists() && report.contains(file.file_name().to_str().unwrap()), "{report}");
    }
}
