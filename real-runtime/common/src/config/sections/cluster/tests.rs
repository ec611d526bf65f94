use super::{Config, check};

const CLUSTER: &str = "[cluster]\nname = \"lab\"\nnode = 1\nlisten = \"127.0.0.1:7001\"\n";
const MEMBERS: &str =
    "members = [{ node = 1, address = \"127.0.0.1:7001\" }, { node = 2, address = \"127.0.0.1:7002\" }]\n";

fn config(text: &str) -> Config {
    toml::from_str(text).unwrap_or_else(|error| panic!("{error}"))
}

/// The key and message of the validation error after replacing `old` with `new` in the default
/// cluster configuration.
fn rejection(old: &str, new: &str) -> (String, String) {
    let text = [CLUSTER, MEMBERS].concat();
    assert!(text.contains(old), "{old}");
    let error = check(&config(&text.replacen(old, new, 1))).expect_err("the input is invalid");
    (error.key, error.sentence)
}

#[test]
fn a_plain_cluster_is_accepted() {
    let config = config(&[CLUSTER, MEMBERS].concat());
    assert_eq!(check(&config), Ok(()));
    let cluster = config.cluster.expect("[cluster] is set");
    let setup = cluster.setup();
    assert_eq!((setup.founders.len(), setup.shards, setup.replicas), (2, 16, 3));
    assert!(
        cluster
            .warning()
            .is_some_and(|warning| warning.contains("(2), so the cluster tolerates no node failure"))
    );
}

#[test]
fn shard_count_depends_on_the_architecture() {
    let shards = |architecture: &str| {
        let text = [CLUSTER, "architecture = \"", architecture, "\"\n", MEMBERS].concat();
        let config = config(&text);
        assert_eq!(check(&config), Ok(()));
        let cluster = config.cluster.expect("[cluster] is set");
        (cluster.setup().shards, cluster.federation().is_some(), cluster.handshake_name())
    };
    assert_eq!(shards("ownership"), (16, false, "lab".to_owned()));
    assert_eq!(shards("single-log"), (1, false, "lab".to_owned()));
    assert_eq!(shards("flooding"), (0, true, "lab/flooding".to_owned()));
}

const JOINS: &str = "joins = true\nmembers = [{ node = 2, address = \"127.0.0.1:7002\" }]\n";

#[test]
fn joining_node_has_no_founders_and_lists_members_to_contact() {
    let config = config(&[CLUSTER, JOINS].concat());
    assert_eq!(check(&config), Ok(()));
    let cluster = config.cluster.expect("[cluster] is set");
    assert_eq!((cluster.setup().founders.len(), cluster.member_addresses().len()), (0, 1));
    assert_eq!(cluster.warning(), None, "a joining node does not know the cluster size");
}

#[test]
fn invalid_join_settings_are_rejected() {
    let text = [CLUSTER, JOINS].concat();
    let rejection = |text: String| {
        let error = check(&config(&text)).expect_err("the input is invalid");
        (error.key, error.sentence)
    };
    let (key, message) = rejection(text.replace("node = 2", "node = 1"));
    assert!(key == "cluster.joins" && message.contains("remove it from that list"), "{key}: {message}");
    let (key, message) = rejection(text.replace("lab\"\nnode = 1", "lab\"\nnode = 0"));
    assert!(key == "cluster.node" && message.contains("no member has ever used"), "{key}: {message}");
    let (key, message) = rejection([CLUSTER, "joins = true\nmembers = []\n"].concat());
    assert!(key == "cluster.members" && message.contains("list at least one member"), "{key}: {message}");
    let found = [CLUSTER, "joins = true\ndiscover = \"dns:localhost:7001\"\n"].concat();
    assert_eq!(check(&config(&found)), Ok(()));
    let (key, message) = rejection(found.replace("localhost", "quorate.lab"));
    assert!(key == "cluster.discover" && message.contains("could impersonate a member"), "{key}: {message}");
    let (key, message) = rejection([CLUSTER, MEMBERS, "discover = \"mdns\"\n"].concat());
    assert!(key == "cluster.discover" && message.contains("list the founders in"), "{key}: {message}");
}

#[test]
fn three_members_and_three_replicas_give_no_warning() {
    let third = "7002\" }, { node = 3, address = \"127.0.0.1:7003\" }";
    let text = [CLUSTER, MEMBERS].concat().replace("7002\" }", third);
    assert_eq!(config(&text).cluster.expect("[cluster] is set").warning(), None);
    let text = [&text, "replicas = 2\n"].concat();
    assert!(config(&text).cluster.expect("[cluster] is set").warning().is_some());
}

#[test]
fn invalid_settings_are_rejected_with_a_remedy() {
    let cases = [
        ("\"lab\"", "\"\"", "cluster.name", "`cluster.name` cannot be \"\"; use 1 to 64 letters"),
        ("\"lab\"", "\"a b\"", "cluster.name", "cannot be \"a b\""),
        (
            "node = 1",
            "node = 3",
            "cluster.node",
            "node 3 is not listed in `cluster.members`; list all founders there",
        ),
        ("node = 2", "node = 1", "cluster.members", "node 1 is listed twice"),
        ("node = 2", "node = 0", "cluster.members", "node IDs start at 1"),
        ("7002", "7001", "cluster.members", "127.0.0.1:7001 is listed twice"),
        ("7002", "0", "cluster.members", "node 2 cannot be reached at 127.0.0.1:0"),
        ("127.0.0.1:7002", "0.0.0.0:7002", "cluster.members", "cannot be reached at 0.0.0.0"),
        ("listen = \"127.0.0.1:7001", "listen = \"127.0.0.1:0", "cluster.listen", "cannot have port 0"),
        ("members", "shards = 0\nmembers", "cluster.shards", "from 1 to 64"),
        ("members", "shards = 65\nmembers", "cluster.shards", "from 1 to 64"),
        ("members", "replicas = 0\nmembers", "cluster.replicas", "from 1 to 255"),
        ("members", "queue_bytes_max = 0\nmembers", "cluster.queue_bytes_max", "1 or more"),
        ("[cluster]", "durability = \"async\"\n[cluster]", "durability", "set it to \"sync\""),
        (
            "listen",
            "architecture = \"centralized\"\nlisten",
            "cluster.architecture",
            "remove the [cluster] section",
        ),
        (
            "listen",
            "architecture = \"flooding\"\njoins = true\nlisten",
            "cluster.joins",
            "list the node in `cluster.members` on all",
        ),
    ];
    for (old, new, key, message) in cases {
        let refused = rejection(old, new);
        assert_eq!(refused.0, key, "{refused:?}");
        assert!(refused.1.contains(message), "{refused:?}");
    }
}

#[test]
fn without_a_secret_peer_addresses_must_be_loopback() {
    let (key, message) = rejection("listen = \"127.0.0.1", "listen = \"0.0.0.0");
    assert!(key == "cluster.listen" && message.contains("set `cluster.secret_file`"), "{message}");
    let (key, message) = rejection("127.0.0.1:7002", "192.0.2.1:7002");
    assert!(key == "cluster.members" && message.contains("could impersonate a member"), "{message}");
    let text = [CLUSTER, MEMBERS, "secret_file = \"s\"\n"].concat();
    let open = text
        .replace("listen = \"127.0.0.1", "listen = \"0.0.0.0")
        .replace("127.0.0.1:7002", "192.0.2.1:7002");
    assert_eq!(check(&config(&open)), Ok(()));
}

#[test]
fn member_without_a_node_id_is_rejected() {
    let text = [CLUSTER, "members = [{ address = \"127.0.0.1:7001\" }]\n"].concat();
    let refused = toml::from_str::<Config>(&text).expect_err("the node ID is missing").to_string();
    assert!(refused.contains("node"), "{refused}");
}
