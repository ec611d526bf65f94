//! Tests scheduled backups: their rotation, their alerts, their disk space, and pipes.

use std::collections::BTreeSet;
use std::fs;
use tests::installed::report_skipped;
use tests::small_disk::SmallDisk;
use tests::{Client, Cluster, Process, Workdir, quorate_binary, run, succeed, v3};

#[test]
fn only_a_successful_backup_deletes_older_backups() {
    let dir = Workdir::new();
    let (node, _) = dir.serve("data = 'data'");
    let files = || -> BTreeSet<String> {
        let entries = fs::read_dir(dir.path("saved")).expect("the directory exists").flatten();
        entries.map(|entry| format!("saved/{}", entry.file_name().display())).collect()
    };
    let back_up = |arguments: &str| {
        let output = dir.succeed(&format!("backup --config q.toml {arguments}"));
        output.split_whitespace().nth(1).expect("the output names the file").to_owned()
    };
    dir.run("backup --config q.toml saved --keep 2").assert_error(2, "needs a directory");
    dir.run("backup --config q.toml unmounted/saved/").assert_error(1, "check the path");
    assert_eq!(dir.run("backup --config q.toml saved/ --keep 0").status.code(), Some(2));

    let [first, second] = ["saved/", "saved"].map(back_up);
    assert_eq!(files(), [first, second.clone()].into());
    let manual = back_up("saved/quorate-1.backup");
    let future = back_up("saved/quorate-99990101T000000.000Z.backup");
    let kept = [second, manual, future, back_up("saved/ --keep 2")].into();
    assert_eq!(files(), kept);

    node.kill();
    assert_eq!(dir.run("backup --config q.toml saved/ --keep 1").status.code(), Some(1));
    assert_eq!(files(), &kept | &["saved/.quorate-failed".to_owned()].into());
}

#[test]
fn the_backups_of_a_lost_node_outlive_the_rotation_of_its_empty_successor() {
    let dir = Workdir::new();
    let back_up = || {
        let output = dir.run("backup --config q.toml --keep 1 saved/").assert_success();
        let name = output.stdout.split_whitespace().nth(1).and_then(|path| path.strip_prefix("saved/"));
        (name.expect("the output names the file").to_owned(), output)
    };
    let (node, _) = dir.serve("data = 'data'");
    let (of_lost_node, _) = back_up();
    node.kill();
    dir.remove("data");
    let (node, _) = dir.serve("data = 'data'");
    let (first, _) = back_up();
    // A restart continues the data set.
    node.kill();
    let _node = dir.serve("data = 'data'");
    let (_, output) = back_up();
    assert!(output.stderr.contains(&first) && output.stdout.contains("Deleted 1 older backup"), "{output:?}");
    assert!(output.stdout.contains(&of_lost_node), "{output:?}");
    assert_eq!([of_lost_node, first].map(|name| dir.path("saved").join(name).exists()), [true, false]);
}

#[test]
fn a_failed_backup_has_an_alert_until_the_next_one_succeeds() {
    let dir = Workdir::new();
    dir.create_dir("saved");
    let (mut node, _) =
        dir.serve(&format!("data = 'data'\nbackup.directory = '{}'", dir.path("saved").display()));
    dir.write("other.toml", "data = 'no-node'");
    dir.run("backup --config other.toml --keep 2 saved/").error(1);
    node.expect_log("the latest backup into");
    dir.succeed("backup --config q.toml --keep 2 saved/");
    node.expect_log("resolved: the latest backup into");
}

#[test]
fn a_scheduled_backup_waits_for_members_that_boot_later() {
    let mut nodes = Cluster::builder(3).shards(2).start();
    nodes.kill_all();
    nodes.start_node(1);
    let scheduled = Process::start(&mut nodes.command("backup --config 1.toml --keep 2 saved/"));
    // A manual backup that starts later gives up first.
    nodes.run("backup --config 1.toml manual.backup").error(1);
    nodes.start_nodes(&[2, 3]);
    scheduled.finish().assert_success();
}

#[test]
fn a_backup_needs_no_variable_of_the_node() {
    let dir = Workdir::new();
    dir.write("q.toml", "data = 'data'\nlisten = ['127.0.0.1:0']\nenvironment.expand = true\nlimits.connections_max = '${CLIENTS}'");
    dir.run("backup --config q.toml lab.backup").assert_error(2, "CLIENTS is not set");
    let mut node = Process::start(dir.command("serve --config q.toml").env("CLIENTS", "500"));
    node.address();
    dir.succeed("backup --config q.toml lab.backup");
}

#[test]
fn a_backup_passes_through_a_pipe() {
    let (source, target) = (Workdir::new(), Workdir::new());
    let ((_source_node, address), (_target_node, _)) =
        (source.serve("data = 'data'"), target.serve("data = 'data'"));
    Client::connect(address, v3("sensor")).publish_retained("lab/1", "21.5");
    let script = r#"(cd "$1" && "$0" backup --config q.toml -) | tee copy | "$0" restore --config q.toml - && "$0" backup --verify - <copy"#;
    let piped = succeed(target.program("sh", "-c").arg(script).arg(quorate_binary()).arg(source.root()));
    assert!(piped.stderr.contains("wrote -") && piped.stdout.contains("verified -"), "{piped:?}");
    assert_eq!(target.json("retained show lab/1 --config q.toml")["text"], "21.5");
    assert!(!source.path("-").exists());
}

#[test]
fn empty_input_and_closed_output_are_named() {
    let dir = Workdir::new();
    let _node = dir.serve("data = 'data'");
    let shell = |line: &str| run(dir.program("sh", "-c").arg(line).arg(quorate_binary()));
    shell(r#"true | "$0" restore --config q.toml -"#).assert_error(1, "standard input is empty");
    shell(r#""$0" backup --verify - <&-"#).assert_error(1, "standard input is empty");
    shell(r#": >none && "$0" restore --config q.toml none"#).assert_error(1, "none is empty");
    shell(r#""$0" backup --config q.toml - >&-"#).assert_error(2, "standard output is closed");
    shell(r#""$0" backup --config q.toml - >/dev/null"#).assert_success();
}

#[test]
fn backups_leave_the_node_its_disk_space() {
    let Some(disk) = SmallDisk::mount(64) else { return };
    let (dir, folder) = (Workdir::new(), disk.folder().display());
    dir.write(
        "q.toml",
        format!("data = '{folder}/data'\nlisten = ['127.0.0.1:0']\nstorage.segment_bytes = 1048576"),
    );
    let quorate = |line: &str| {
        let mut command = disk.command(quorate_binary());
        command.args(line.split(' ')).arg("--config").arg(dir.path("q.toml"));
        command
    };
    let mut node = Process::start(&mut quorate("serve"));
    let mut camera = Client::connect(node.address(), v3("camera"));
    let picture = "x".repeat(1 << 20);
    (0..4).for_each(|number| camera.publish_retained(&format!("lab/{number}"), &picture));
    let attempts = (0..16).map(|_| run(&mut quorate(&format!("backup --keep 20 {folder}/saved/"))));
    let (succeeded, refused) =
        attempts.enumerate().find(|(_, attempt)| !attempt.status.success()).expect("16 do not fit");
    assert!(succeeded > 0);
    refused.assert_error(1, "the node might drop messages");

    let shell = |script: &str| {
        let mut command = disk.command("sh".as_ref());
        command.args(["-c", &format!("cd {folder} && {script}")]).arg(quorate_binary());
        run(command.arg(dir.path("q.toml")))
    };
    shell(r#""$0" backup --config "$1" - >redirected"#).assert_error(1, "the node might drop messages");
    // Like a btrfs subvolume, an overlay has its own device number, but no space of its own.
    let mount = "mkdir lower upper work overlay && \
                 mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none overlay";
    if shell(mount).status.success() {
        shell(r#""$0" backup --config "$1" overlay/"#).assert_error(1, "the node might drop messages");
    } else {
        report_skipped("this system does not allow mounting an overlay");
    }
    camera.publish_retained("lab/4", &picture);
    succeed(&mut quorate(&format!("backup {}", dir.path("elsewhere.backup").display())));
}
