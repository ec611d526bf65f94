//! The figures in the text of a page. Behind each stands a comment that says where it comes from:
//!
//! ```text
//! loses 8.77<!-- comparison flooding trouble=crash: lost%published --> %
//! takes 154<!-- comparison ownership delay_ms=50: latency_ms.p50 --> ms
//! ```
//!
//! That is a file, an architecture, what else the row must have, and the path of the figure in it.
//! `a+b` is a sum, `a/b` a ratio, and `a%b` is `a` in percent of `b`. With `~` at the end it is rounded to
//! a whole number.

use serde_json::Value;

/// What a row of `docs/report/comparison.json` has, if the comment does not say otherwise.
const PLAIN: [(&str, &str); 6] = [
    ("nodes", "3"),
    ("near_percent", "0"),
    ("delay_ms", "0"),
    ("qos", "1"),
    ("choice", "nearest"),
    ("trouble", "none"),
];

/// The figures that text is about.
pub(crate) struct Data {
    pub(crate) comparison: Vec<Value>,
    pub(crate) deployments: Vec<Value>,
}

impl Data {
    /// `text`, with all figures as the data has them.
    pub(crate) fn put_into(&self, text: &str) -> String {
        let mut pieces = text.split("<!-- ");
        let mut updated = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (comment, after) = piece.split_once(" -->").expect("a comment ends");
            if let Some((origin, path)) =
                comment.split_once(": ").filter(|(origin, _)| self.rows(origin).is_some())
            {
                let number =
                    updated.trim_end_matches(|last: char| last.is_ascii_digit() || ".,".contains(last));
                updated.truncate(number.len());
                updated.push_str(&self.figure(origin, path));
            }
            updated.push_str(&format!("<!-- {comment} -->{after}"));
        }
        updated
    }

    fn rows(&self, origin: &str) -> Option<&[Value]> {
        match origin.split(' ').next()? {
            "comparison" => Some(&self.comparison),
            "deployment" => Some(&self.deployments),
            _ => None,
        }
    }

    fn figure(&self, origin: &str, path: &str) -> String {
        let mut words = origin.split(' ').skip(1);
        let architecture = words.next().expect("an architecture is named");
        let mut wanted = vec![("architecture", architecture)];
        let given: Vec<(&str, &str)> =
            words.map(|word| word.split_once('=').expect("a condition is NAME=VALUE")).collect();
        if origin.starts_with("comparison") {
            wanted.extend(PLAIN.iter().filter(|(name, _)| !given.iter().any(|(other, _)| other == name)));
        }
        wanted.extend(given);
        let fits = |row: &&Value| {
            let setting = row.get("setting").unwrap_or(row);
            wanted.iter().all(|(name, value)| setting.get(name).is_some_and(|has| plain(has) == *value))
        };
        let row = self.rows(origin).expect("it was found before").iter().find(fits);
        let figures = &row.unwrap_or_else(|| panic!("no row is like '{origin}'"))["figures"];
        let one = |path: &str| {
            let value = figures.pointer(&format!("/{}", path.replace('.', "/")));
            value.and_then(Value::as_f64).unwrap_or_else(|| panic!("'{origin}' has no figure {path}"))
        };
        let of = |sum: &str| sum.split('+').map(one).sum::<f64>();
        let (path, is_whole) = path.strip_suffix('~').map_or((path, false), |path| (path, true));
        let value = match (path.split_once('%'), path.split_once('/')) {
            (Some((part, whole)), _) => of(part) * 100.0 / of(whole),
            (_, Some((over, under))) => of(over) / of(under),
            _ => of(path),
        };
        if is_whole || value >= 100.0 { thousands(value.round() as u64) } else { plain_number(value) }
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn plain_number(value: f64) -> String {
    ((value * 100.0).round() / 100.0).to_string()
}

/// `12345` as `12,345`.
fn thousands(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
