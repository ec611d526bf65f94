use super::{Config, check};

const CLUSTER: &str = "[cluster]\nname = \"lab\"\nnode = 1\nlisten = \"127.0.0.1:7001\"\n";
const MEMBERS: &str =
    "members = [{ node = 1, address = \"127.0.0.1:7001\" }, { node = 2, address = \"127.0.0.1:7002\" }]\n";

fn config(text: &str) -> Config {
    toml::from_str(text).unwrap_or_else(|error| panic!("{error}"))
}

/// The key and message of the validation error after replacing `what` with `by` in the default
/// cluster configuration.
fn refusal(what: &str, by: &str) -> (String, String) {
    let text = [CLUSTER, MEMBERS].concat();
    assert!(text.contains(what), "{what}");
    let complaint = check(&config(&text.replacen(what, by, 1))).expect_err("to be refused");
    (complaint.key, complaint.sentence)
}

#[test]
fn a_plain_cluster_is_accepted() {
    let config = config(&[CLUSTER, MEMBERS].concat());
    assert_eq!(check(&config), Ok(()));
    let cluster = config.cluster.expect("it is configured");
    let setup = cluster.setup();
    assert_eq!((setup.founders.len(), setup.shards, setup.replicas), (2, 16, 3));
    assert!(
        cluster.warning().is_some_and(|warning| warning.contains("(2): the cluster serves only while all"))
    );
}

#[test]
fn the_architecture_decides_how_many_shards_there_are() {
    let shards = |architecture: &str| {
        let text = [CLUSTER, "architecture = \"", architecture, "\"\n", MEMBERS].concat();
        let config = config(&text);
        assert_eq!(check(&config), Ok(()));
        let cluster = config.cluster.expect("it is configured");
        (cluster.setup().shards, cluster.federation().is_some(), cluster.known_as())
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
    let cluster = config.cluster.expect("it is configured");
    assert_eq!((cluster.setup().founders.len(), cluster.addresses().len()), (0, 1));
    assert_eq!(cluster.warning(), None, "it cannot tell how many members there are");
}

#[test]
fn invalid_join_settings_are_rejected() {
    let text = [CLUSTER, JOINS].concat();
    let refusal = |text: String| {
        let complaint = check(&config(&text)).expect_err("to be refused");
        (complaint.key, complaint.sentence)
    };
    let (key, sentence) = refusal(text.replace("node = 2", "node = 1"));
    assert!(key == "cluster.joins" && sentence.contains("leave it out there"), "{key}: {sentence}");
    let (key, sentence) = refusal(text.replace("lab\"\nnode = 1", "lab\"\nnode = 0"));
    assert!(key == "cluster.node" && sentence.contains("no member ever had"), "{key}: {sentence}");
    let (key, sentence) = refusal([CLUSTER, "joins = true\nmembers = []\n"].concat());
    assert!(key == "cluster.members" && sentence.contains("list one member or more"), "{key}: {sentence}");
    let found = [CLUSTER, "joins = true\ndiscover = \"dns:localhost:7001\"\n"].concat();
    assert_eq!(check(&config(&found)), Ok(()));
    let (key, sentence) = refusal(found.replace("localhost", "quorate.lab"));
    assert!(key == "cluster.discover" && sentence.contains("it could be anybody"), "{key}: {sentence}");
    let (key, sentence) = refusal([CLUSTER, MEMBERS, "discover = \"mdns\"\n"].concat());
    assert!(key == "cluster.discover" && sentence.contains("list them in"), "{key}: {sentence}");
}

#[test]
fn three_members_and_three_replicas_give_no_warning() {
    let third = "7002\" }, { node = 3, address = \"127.0.0.1:7003\" }";
    let text = [CLUSTER, MEMBERS].concat().replace("7002\" }", third);
    assert_eq!(config(&text).cluster.expect("it is configured").warning(), None);
    let text = [&text, "replicas = 2\n"].concat();
    assert!(config(&text).cluster.expect("it is configured").warning().is_some());
}

#[test]
fn invalid_settings_are_rejected_with_a_remedy() {
    let cases = [
        ("\"lab\"", "\"\"", "cluster.name", "`cluster.name` cannot be \"\"; take 1 to 64 letters"),
        ("\"lab\"", "\"a b\"", "cluster.name", "cannot be \"a b\""),
        (
            "node = 1",
            "node = 3",
            "cluster.node",
            "node 3 is not among `cluster.members`; list all members there with which",
        ),
        ("node = 2", "node = 1", "cluster.members", "node 1 is listed twice"),
        ("node = 2", "node = 0", "cluster.members", "count from 1"),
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
            "leave out the section [cluster]",
        ),
        (
            "listen",
            "architecture = \"flooding\"\njoins = true\nlisten",
            "cluster.joins",
            "list the node in `cluster.members` of all",
        ),
    ];
    for (what, by, key, sentence) in cases {
        let refused = refusal(what, by);
        assert_eq!(refused.0, key, "{refused:?}");
        assert!(refused.1.contains(sentence), "{refused:?}");
    }
}

#[test]
fn without_a_secret_peer_addresses_must_be_loopback() {
    let (key, sentence) = refusal("listen = \"127.0.0.1", "listen = \"0.0.0.0");
    assert!(key == "cluster.listen" && sentence.contains("set `cluster.secret_file`"), "{sentence}");
    let (key, sentence) = refusal("127.0.0.1:7002", "192.0.2.1:7002");
    assert!(key == "cluster.members" && sentence.contains("it could be anybody"), "{sentence}");
    let text = [CLUSTER, MEMBERS, "secret_file = \"s\"\n"].concat();
    let open = text
        .replace("listen = \"127.0.0.1", "listen = \"0.0.0.0")
        .replace("127.0.0.1:7002", "192.0.2.1:7002");
    assert_eq!(check(&config(&open)), Ok(()));
}

#[test]
fn member_without_a_node_id_is_rejected() {
    let text = [CLUSTER, "members = [{ address = \"127.0.0.1:7001\" }]\n"].concat();
    let refused = toml::from_str::<Config>(&text).expect_err("a number is missing").to_string();
    assert!(refused.contains("node"), "{refused}");
}
