use super::{Config, all, defaults, markdown, sections, template};
use std::collections::BTreeSet;

#[test]
fn the_template_is_the_default() {
    let parsed: Config = toml::from_str(&template()).expect("the template is a valid configuration");
    assert_eq!(parsed, Config::default());
}

#[test]
fn every_example_has_the_type_of_its_option() {
    let examples = super::examples();
    for (section, key) in all().filter(|(section, _)| !super::is_repeated(section)) {
        let name = format!("{section}.{key}");
        let checked = super::check_type(name.trim_start_matches('.'), &examples(section, key).expect(key));
        assert_eq!(checked, Ok(()), "{name}");
    }
}

#[test]
fn every_option_is_documented_and_every_documented_option_exists() {
    let defaults = defaults();
    let mut existing = BTreeSet::new();
    for (key, value) in &defaults {
        let table = value.get(0).filter(|first| first.is_table()).unwrap_or(value);
        match table.as_table() {
            Some(section) => existing.extend(section.keys().map(|name| (key.as_str(), name.as_str()))),
            None => drop(existing.insert(("", key.as_str()))),
        }
    }
    // A serialized rule has either `user` or `anonymous`, never both, so add the missing key.
    existing.insert(("acl", "anonymous"));
    assert_eq!(all().collect::<BTreeSet<_>>(), existing);
}

#[test]
fn the_commented_examples_work_too() {
    let uncommented: String = template()
        .lines()
        .map(|line| match line.strip_prefix("# ") {
            Some(rest) if rest.split(' ').nth(1) == Some("=") || rest.starts_with('[') => rest,
            _ => line,
        })
        .flat_map(|line| [line, "\n"])
        .collect();
    let parsed: Config = toml::from_str(&uncommented).expect("the examples are valid");
    assert_eq!(parsed.acl.len(), 1);
    assert!(parsed.acl[0].user.is_some() && parsed.acl[0].client.is_some());
    assert!(parsed.password_file.is_some());
    // The examples of `[[listener]]` exclude each other.
    assert_eq!(Config { listener: Vec::new(), ..parsed.clone() }.check(), Ok(()));
    // If an option has a default, its example must equal that default.
    let cluster = parsed.cluster.expect("the template has [cluster]");
    let left_out: String = toml::to_string(&cluster)
        .expect("TOML")
        .lines()
        .filter(|line| {
            ![
                "joins",
                "discover",
                "announce",
                "architecture",
                "forward",
                "during_partition",
                "shards",
                "replicas",
                "queue_bytes_max",
            ]
            .iter()
            .any(|name| line.starts_with(name))
        })
        .flat_map(|line| [line, "\n"])
        .collect();
    assert_eq!(toml::from_str(&left_out), Ok(cluster));
}

#[test]
fn section_names_are_unique() {
    let names: BTreeSet<_> = sections().map(|section| section.name).collect();
    assert_eq!(names.len(), sections().count());
}

#[test]
fn configuration_page_is_up_to_date() {
    let page = include_str!("../../../../../docs/reference/configuration.md");
    assert!(
        page == markdown(),
        "docs/reference/configuration.md is out of date; regenerate it with `quorate config --markdown`"
    );
}
