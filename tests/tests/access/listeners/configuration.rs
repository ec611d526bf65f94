//! `quorate check` with `[[listener]]` tables.

use super::{PASSWORDS, table};
use tests::{Workdir, bind_loopback};

#[test]
fn unsafe_or_contradictory_tables_are_refused_with_their_line() {
    let dir = Workdir::new();
    let tls = |options: &str| table(&format!("protocol = 'wss'; certificate = 'c'; key = 'k'; {options}"));
    let open = table("authentication = 'none'");
    let first = open.replace(":0", ":1");
    for (second, line, expected) in [
        (table(""), 4, "[[listener]] 2: clients log in with a password, but there is no password file"),
        ("[[listener]]\nlisten = []".to_owned(), 5, "`listen` is empty"),
        ("[[listener]]".to_owned(), 4, "missing field `listen`"),
        (table("protocol = 'tls'"), 6, "expected one of `mqtt`, `mqtts`, `ws`, `wss`"),
        (table("autentication = 'none'"), 6, "did you mean `authentication`?"),
        (table("certificate = 'c'; key = 'k'"), 4, "need TLS"),
        (table("protocol = 'mqtts'"), 6, "needs a server certificate"),
        (table("protocol = 'mqtts'; key = 'k'"), 7, "set both"),
        (tls("client_ca = 'a'"), 9, "`client_ca` has no effect"),
        (tls("authentication = 'certificate'"), 9, "set `client_ca`"),
        (tls("client_ca = 'a'; authentication = 'certificate'; allow_anonymous = true"), 11, "contradicts"),
        (
            tls("client_ca = 'a'; authentication = 'certificate-or-password'; require_certificate = true"),
            11,
            "contradicts",
        ),
        (table("authentication = 'certificate'; [proxy]; from = ['127.0.0.1']"), 6, "in `proxy_from`"),
        (table("authentication = 'certificate'; proxy_from = ['::/0']"), 7, "anyone could claim"),
        (first.clone(), 5, "twice, in `listen` of [[listener]] 1 and in `listen` of [[listener]] 2"),
        ("[websocket]\nlisten = ['127.0.0.1:1']".to_owned(), 2, "twice, in `websocket.listen` and in"),
        (open.repeat(256), 1, "257 addresses, but the limit is 256"),
    ] {
        dir.write("q.toml", format!("{first}{second}"));
        let finished = dir.run("check q.toml");
        let message = finished.error(2);
        assert!(message.starts_with(&format!("q.toml:{line}: ")) && message.contains(expected), "{message}");
    }
    dir.write("q.toml", format!("{PASSWORDS}user_name_as_client_id = true\n{open}"));
    dir.run("check q.toml").assert_error(2, "require a login");
    dir.write("q.toml", open.replace("[[listener]]", "[listener]"));
    dir.run("check q.toml").assert_error(2, "write [[listener]]");
}

#[test]
fn check_shows_the_policy_and_finds_missing_files_and_busy_ports() {
    let dir = Workdir::new();
    dir.succeed("certs etc broker");
    let text = table(
        "protocol = 'wss'; certificate = 'broker.crt'; key = 'broker.key'; client_ca = 'ca.crt'; \
         authentication = 'certificate'; connections_max = 9",
    );
    let check = |text: &str| {
        dir.write("etc/q.toml", text);
        dir.run("check etc/q.toml")
    };
    let valid = check(&text);
    assert!(
        valid.stdout.starts_with("wss       127.0.0.1:0 (certificate; connection limit 9)\nusers"),
        "{valid:?}"
    );
    check(&text.replace("ca.crt", "absent.crt")).assert_error(1, "etc/absent.crt");
    let (_busy, address) = bind_loopback();
    let text = text.replace("127.0.0.1:0", &address.to_string());
    assert!(check(&text).error(1).ends_with("another port with `listen` of [[listener]] 1"));
}
