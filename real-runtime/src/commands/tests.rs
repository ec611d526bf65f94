use super::dev::DevClusterSettings;
use super::{Cli, Command, command, dispatch};
use broker_core::ids::NodeId;
use broker_core::membership::{Member, MemberChange, NodeWeight};
use clap::Parser as _;
use quorate_server::serve::ServeArgs;
use std::fs;
use std::path::{Path, PathBuf};

/// The subcommand in `line`.
fn parse(line: &str) -> Command {
    Cli::try_parse_from(line.split(' ')).expect("valid command line").command.expect("a subcommand")
}

fn dev(line: &str) -> DevClusterSettings {
    let Command::Dev(options) = parse(line) else { panic!("{line}") };
    DevClusterSettings::from_options(&options)
}

fn serve(line: &str) -> ServeArgs {
    let Command::Serve(options) = parse(line) else { panic!("{line}") };
    options
}

/// The configuration file, the change and `--wait`.
fn members(line: &str) -> (Option<PathBuf>, Option<MemberChange>, bool) {
    let Command::Members(options) = parse(line) else { panic!("{line}") };
    (options.admin.connection.config.clone(), options.change(), options.wait)
}

#[test]
fn the_command_line_is_well_defined() {
    command().debug_assert();
}

#[test]
fn dev_and_serve_have_defaults() {
    assert_eq!(dev("quorate dev"), DevClusterSettings::default());
    assert_eq!(serve("quorate serve"), ServeArgs::default());
}

#[test]
fn dev_takes_its_options() {
    let expected = DevClusterSettings {
        nodes: 5,
        port: 2000,
        data: PathBuf::from("d"),
        restart: false,
        ..DevClusterSettings::default()
    };
    assert_eq!(dev("quorate dev --nodes 5 --port 2000 --data d --no-restart"), expected);
    for wrong in ["--nodes 0", "--nodes 17", "--port 0", "--port 65001"] {
        let line = format!("quorate dev {wrong}");
        assert!(command().try_get_matches_from(line.split(' ')).is_err(), "{line}");
    }
}

#[test]
fn serve_takes_its_options() {
    let expected = ServeArgs {
        config: Some(PathBuf::from("q.toml")),
        listen: ["127.0.0.1:1", "localhost:3", "[::1]:2"].map(|text| text.parse().expect(text)).to_vec(),
        data: Some(PathBuf::from("d")),
        until_stdin_ends: true,
    };
    let line = "quorate serve --config q.toml --listen 127.0.0.1:1 --listen localhost:3 --listen [::1]:2 --data d --until-stdin-ends";
    assert_eq!(serve(line), expected);
}

#[test]
fn members_accepts_options_before_and_after_the_subcommand() {
    let args = |change| (Some(PathBuf::from("q")), change, false);
    assert_eq!(members("quorate members --config q"), args(None));
    for (line, change) in [
        ("drain 2", MemberChange::Drain(NodeId(2))),
        ("serve 2", MemberChange::Serve(NodeId(2))),
        ("leave 2", MemberChange::Leave(NodeId(2))),
        (
            "join 4 [::1]:7",
            MemberChange::Join { node: NodeId(4), member: Member::plain(NodeId(4), "[::1]:7") },
        ),
        (
            "join 4 b.lab:7",
            MemberChange::Join { node: NodeId(4), member: Member::plain(NodeId(4), "b.lab:7") },
        ),
    ] {
        assert_eq!(members(&format!("quorate members --config q {line}")), args(Some(change.clone())));
        assert_eq!(members(&format!("quorate members {line} --config q")), args(Some(change)));
    }
    let member =
        Member { weight: NodeWeight(2), domain: "d".to_owned(), ..Member::plain(NodeId(4), "1.2.3.4:5") };
    let join = MemberChange::Join { node: NodeId(4), member };
    assert_eq!(
        members("quorate members join 4 1.2.3.4:5 --wait --weight 2 --domain d"),
        (None, Some(join), true)
    );
    let replace = MemberChange::Replace { old: NodeId(1), new: NodeId(9), address: "1.2.3.4:5".to_owned() };
    assert_eq!(members("quorate members replace 1 9 1.2.3.4:5 --config q"), args(Some(replace)));
    for wrong in ["drain 0", "drain", "join 4", "join 4 here", "join 4 1.2.3.4:5 --weight 0", "move 1"] {
        let line = format!("quorate members {wrong}");
        assert!(command().try_get_matches_from(line.split(' ')).is_err(), "{line}");
    }
}

#[test]
fn passwd_takes_a_file_and_a_user() {
    let Command::Passwd(args) = parse("quorate passwd f u --delete") else { panic!("another command") };
    assert_eq!((&*args.file, &*args.user, args.stdin, args.delete), (Path::new("f"), "u", false, true));
    assert!(command().try_get_matches_from(["quorate", "passwd", "f", "u", "--delete", "--stdin"]).is_err());
}

#[test]
fn every_command_has_a_man_page() {
    let write = |dir: &Path| dispatch(&Cli::parse_from([Path::new("quorate"), Path::new("man"), dir]));
    let dir = tempfile::tempdir().expect("temporary directory");
    let pages = dir.path().join("man1");
    write(&pages).expect("writable");
    let page = |name: &str| fs::read_to_string(pages.join(name)).expect("the page exists");
    assert!(page("quorate.1").contains("quorate\\-serve(1)"));
    assert!(page("quorate-serve.1").contains("\\-\\-config"));
    assert!(page("quorate-members-join.1").contains("Its share of the replicas"));
    let error = write(&pages.join("quorate.1")).expect_err("the path is a file").to_string();
    assert!(error.contains("choose another directory"), "{error}");
}
