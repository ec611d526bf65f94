//! The JSON file of mosquitto's dynamic security plugin. Mosquitto ignores unknown keys and key case.

use serde::Deserialize;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct File {
    #[serde(rename = "changeindex")]
    change_index: Option<i64>,
    #[serde(rename = "defaultaclaccess")]
    pub(super) defaults: DefaultAcls,
    pub(super) clients: Vec<DynsecClient>,
    pub(super) groups: Vec<DynsecGroup>,
    pub(super) roles: Vec<DynsecRole>,
    #[serde(rename = "anonymousgroup")]
    pub(super) anonymous_group: Option<String>,
}

/// The decisions for requests that no ACL matches.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct DefaultAcls {
    #[serde(rename = "publishclientsend")]
    pub(super) send: bool,
    #[serde(rename = "publishclientreceive")]
    pub(super) receive: bool,
    pub(super) subscribe: bool,
    pub(super) unsubscribe: bool,
}

#[derive(Deserialize)]
pub(super) struct DynsecClient {
    pub(super) username: String,
    pub(super) clientid: Option<String>,
    #[serde(default)]
    pub(super) disabled: bool,
    #[serde(default)]
    pub(super) roles: Vec<DynsecReference>,
    encoded_password: Option<String>,
    password: Option<String>,
    salt: Option<String>,
    iterations: Option<i64>,
}

#[derive(Deserialize)]
pub(super) struct DynsecGroup {
    pub(super) groupname: String,
    #[serde(default)]
    pub(super) roles: Vec<DynsecReference>,
    #[serde(default)]
    pub(super) clients: Vec<DynsecReference>,
}

/// A role of a client or group, or a member of a group.
#[derive(Deserialize)]
pub(super) struct DynsecReference {
    pub(super) rolename: Option<String>,
    pub(super) username: Option<String>,
    priority: Option<i64>,
}

#[derive(Deserialize)]
pub(super) struct DynsecRole {
    pub(super) rolename: String,
    pub(super) allowwildcardsubs: Option<bool>,
    #[serde(default)]
    pub(super) acls: Vec<DynsecAcl>,
}

#[derive(Deserialize)]
pub(super) struct DynsecAcl {
    pub(super) acltype: String,
    pub(super) topic: String,
    priority: Option<i64>,
    #[serde(default)]
    pub(super) allow: bool,
}

/// Mosquitto 2.1 limits priorities to this magnitude.
const PRIORITY_MAX: i64 = 100_000;

impl File {
    pub(super) fn parse(text: &str) -> Result<Self, serde_json::Error> {
        if text.is_empty() { Ok(File::default()) } else { serde_json::from_slice(&lowercase_keys(text)) }
    }

    /// Whether the file has keys that only mosquitto 2.1 writes.
    pub(super) fn needs_2_1(&self) -> bool {
        self.change_index.is_some()
            || self.clients.iter().any(|client| client.encoded_password.is_some())
            || self.roles.iter().any(|role| role.allowwildcardsubs.is_some())
    }
}

impl DynsecClient {
    /// The hash in the format of a password file.
    pub(super) fn hash(&self) -> Option<String> {
        let fields =
            || Some(format!("$7${}${}${}", self.iterations?, self.salt.as_ref()?, self.password.as_ref()?));
        self.encoded_password.clone().or_else(fields)
    }
}

impl DynsecReference {
    pub(super) fn priority(&self) -> i64 {
        self.priority.unwrap_or(-1).clamp(-PRIORITY_MAX, PRIORITY_MAX)
    }
}

impl DynsecAcl {
    pub(super) fn priority(&self) -> i64 {
        self.priority.unwrap_or(0).clamp(-PRIORITY_MAX, PRIORITY_MAX)
    }
}

/// Lowercases the JSON keys and changes nothing else, so that parse errors keep their lines and columns.
fn lowercase_keys(text: &str) -> Vec<u8> {
    let (mut bytes, mut start, mut at) = (text.as_bytes().to_vec(), None, 0);
    while at < bytes.len() {
        match (bytes[at], start) {
            (b'\\', Some(_)) => at += 1,
            (b'"', None) => start = Some(at),
            (b'"', Some(from)) => {
                if bytes[at + 1..].trim_ascii_start().starts_with(b":") {
                    bytes[from..at].make_ascii_lowercase();
                }
                start = None;
            }
            _ => {}
        }
        at += 1;
    }
    bytes
}
