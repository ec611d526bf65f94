//! A node without its configuration file does not serve protected data.

use tests::Workdir;

const OPEN: &str = "data = 'data'\n";
const RULE: &str = "acl = [{ access = 'allow', action = 'all', filter = 'lab/#' }]\n";
const PLAIN: &str = "serve --listen 127.0.0.1:0 --data data";

#[test]
fn plain_serve_refuses_protected_data_until_a_configuration_opens_it() {
    let dir = Workdir::with_users(&[("ward", "secret")]);
    drop(dir.serve("password_file = 'passwords'"));
    dir.run(PLAIN).assert_error(1, "start with --config FILE");

    drop(dir.serve(OPEN));
    dir.start(PLAIN).expect_log("no password file is configured");

    let node = dir.serve(OPEN);
    dir.append("q.toml", RULE);
    dir.succeed("config reload --config q.toml");
    drop(node);
    dir.run(PLAIN).assert_error(1, "start with --config FILE");
}

#[test]
fn plain_serve_refuses_unmarked_data_that_the_file_beside_it_protects() {
    let dir = Workdir::new();
    dir.write("quorate.toml", format!("{OPEN}{RULE}"));
    drop(dir.serve(RULE));
    dir.remove("data/needs-config");
    let refusal = dir.run(PLAIN);
    assert!(refusal.stderr.contains("start with --config quorate.toml"), "{}", refusal.stderr);
}
