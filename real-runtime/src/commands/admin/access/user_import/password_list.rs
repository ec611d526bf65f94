//! Generates passwords, and writes the list from which the operator configures the devices.

use quorate_node::auth::new_password;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// The prefix that keeps a spreadsheet from reading a cell as a formula, number or date.
pub(super) const TEXT_MARK: char = '\'';
/// The heading of the third column. It identifies a file whose cells may have a [`TEXT_MARK`].
pub(super) const ORIGIN_HEADING: &str = "password_origin";

/// Words whose first three or more letters can begin a date or a Boolean, as in `SEPT2`.
const CONVERTED_WORDS: &str = "january february march april may june july august september october november \
                               december true false märz mrz mai juni juli oktober dezember wahr falsch";

/// A user with the final password.
pub(super) struct Credential {
    pub(super) name: String,
    pub(super) password: String,
    pub(super) is_generated: bool,
}

/// A random password that needs no [`TEXT_MARK`]. That condition costs less than one of its 130 bits.
pub(super) fn generate_password() -> io::Result<String> {
    loop {
        let password = new_password()?;
        if stays_text(&password) {
            return Ok(password);
        }
    }
}

/// Creates the list with mode 0600, and fsyncs the file and its directory. Never replaces a file.
pub(super) fn write(path: &Path, credentials: &[Credential]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    file.write_all(render(credentials).as_bytes())
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(dir)?.sync_all())
        .or_else(|error| fs::remove_file(path).and(Err(error)))
}

pub(super) fn render(credentials: &[Credential]) -> String {
    let mut text = format!("user,password,{ORIGIN_HEADING}\n");
    for Credential { name, password, is_generated } in credentials {
        let origin = if *is_generated { "generated" } else { "given" };
        text += &format!("{},{},{origin}\n", cell(name), cell(password));
    }
    // Excel needs the byte-order mark to recognize UTF-8, but scripts are simpler without one.
    if text.is_ascii() { text } else { format!("\u{FEFF}{text}") }
}

fn cell(value: &str) -> String {
    let marked = if stays_text(value) { value.to_owned() } else { format!("{TEXT_MARK}{value}") };
    if marked.contains([',', ';', '"', ' ']) {
        format!("\"{}\"", marked.replace('"', "\"\""))
    } else {
        marked
    }
}

/// Whether a spreadsheet keeps `value` as text without a [`TEXT_MARK`].
pub(super) fn stays_text(value: &str) -> bool {
    let word = value.split(|one: char| !one.is_alphabetic()).next().unwrap_or_default().to_lowercase();
    let is_converted = word.len() >= 3 && CONVERTED_WORDS.split(' ').any(|full| full.starts_with(&word));
    !word.is_empty() && !is_converted
}
