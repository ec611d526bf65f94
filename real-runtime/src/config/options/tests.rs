use super::{Config, OPTIONS, SECTIONS, markdown, template};
use std::collections::BTreeSet;

#[test]
fn the_template_is_the_default() {
    let parsed: Config = toml::from_str(&template()).expect("the template is a valid configuration");
    assert_eq!(parsed, Config::default());
}

#[test]
fn every_option_is_documented_and_every_documented_option_exists() {
    let defaults = toml::Table::try_from(Config::default()).expect("TOML");
    let mut existing = BTreeSet::new();
    for (key, value) in &defaults {
        match value.as_table() {
            Some(section) => existing.extend(section.keys().map(|name| (key.as_str(), name.as_str()))),
            None => drop(existing.insert(("", key.as_str()))),
        }
    }
    // `acl` is documented as a section. Options with an example are absent from the defaults.
    existing.remove(&("", "acl"));
    let with_default = OPTIONS.iter().filter(|option| option.example.is_none());
    let documented: BTreeSet<_> = with_default.map(|option| (option.section, option.name)).collect();
    assert_eq!(documented, existing);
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
    assert_eq!(parsed.check(), Ok(()));
    // If an option has a default, its example must equal that default.
    let cluster = parsed.cluster.expect("it is among the examples");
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
fn sections_are_unique_and_cover_all_options() {
    let sections: BTreeSet<_> = SECTIONS.iter().map(|(name, _)| *name).collect();
    assert_eq!(sections.len(), SECTIONS.len());
    assert!(OPTIONS.iter().all(|option| sections.contains(option.section)));
}

#[test]
fn configuration_page_is_up_to_date() {
    let page = include_str!("../../../../docs/reference/configuration.md");
    assert!(
        page == markdown(),
        "docs/reference/configuration.md is out of date; write it anew with `quorate config --markdown`"
    );
}
