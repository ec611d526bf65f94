//! The JSON files of a campaign: the results of `--json`, and the checkpoints of `--pieces`.
//!
//! Both end with two fields: `campaign`, which identifies the runs, and
//! `checksum`. The checksum covers the JSON value, so white space and key order do not matter.

use super::Summary;
use super::manifest::{CampaignManifest, CampaignPart, hash_text};
use crate::input_file;
use quorate_common::text_file;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::Path;

const UTF8_BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The origin of a result file's runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Provenance {
    /// The campaign.
    #[serde(flatten)]
    pub manifest: CampaignManifest,
    /// One part for `chaos run`, and all merged parts for `chaos merge`.
    pub parts: Vec<CampaignPart>,
}

impl Provenance {
    pub(crate) fn has_valid_parts(&self) -> bool {
        !self.parts.is_empty() && self.parts.iter().all(|part| (1..=part.count).contains(&part.index))
    }
}

/// A file that `chaos run --json` or `chaos merge --json` wrote.
#[derive(Debug)]
pub(crate) struct ResultFile {
    /// The results.
    pub summary: Summary,
    /// The origin of the runs.
    pub provenance: Provenance,
}

impl ResultFile {
    /// Reads and validates a file.
    ///
    /// # Errors
    /// If the file is unreadable, truncated, damaged or of another kind. The message continues a
    /// sentence that starts with the file's name.
    pub(crate) fn load(path: &Path) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct ResultHeader {
            campaign: Provenance,
        }
        let value = read(path, "stories", "a result of `chaos run --json`")?;
        let (summary, ResultHeader { campaign }) = (parse(value)?, parse(value)?);
        if !campaign.has_valid_parts() {
            return Err("is damaged: it has no valid part number".to_owned());
        }
        Ok(ResultFile { summary, provenance: campaign })
    }

    /// The content of a result file. `unchecked` says why a campaign without failures has not passed.
    ///
    /// # Errors
    /// If a value has no JSON form.
    pub(crate) fn render(
        summary: &Summary,
        unchecked: Option<&str>,
        provenance: &Provenance,
    ) -> serde_json::Result<String> {
        #[derive(Serialize)]
        struct DiagnosedFailure<'a> {
            #[serde(rename = "story")]
            family: &'a str,
            seed: u64,
            cause: &'a str,
        }

        #[derive(Serialize)]
        struct ResultBody<'a> {
            #[serde(flatten)]
            summary: &'a Summary,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            diagnoses: Vec<DiagnosedFailure<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            unchecked: Option<&'a str>,
        }

        let diagnoses = summary.failures.iter().filter_map(|trial| {
            let cause = trial.finding()?.violation.diagnosed_cause()?;
            Some(DiagnosedFailure { family: trial.family, seed: trial.seed, cause })
        });
        render(&ResultBody { summary, diagnoses: diagnoses.collect(), unchecked }, provenance)
    }
}

/// Serializes the fields of `body`, followed by `campaign` and the checksum.
pub(crate) fn render(body: &impl Serialize, campaign: &impl Serialize) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct ResultDocument<B, C> {
        #[serde(flatten)]
        body: B,
        campaign: C,
        #[serde(skip_serializing_if = "Option::is_none")]
        checksum: Option<String>,
    }
    let mut document = ResultDocument { body, campaign, checksum: None };
    document.checksum = Some(checksum_of(&mut serde_json::to_value(&document)?));
    serde_json::to_string_pretty(&document)
}

/// Reads a JSON object that has the field `marker`, and verifies its checksum. `kind` names the
/// expected file in errors. The value is leaked, because a [`Summary`] borrows its names for `'static`.
pub(crate) fn read(path: &Path, marker: &str, kind: &str) -> Result<&'static Value, String> {
    let bytes = text_file::read_bytes(path, input_file::BYTES_MAX)
        .map_err(|error| format!("cannot be read: {error}"))?;
    let json = match &bytes[..] {
        [] => return Err("is empty".to_owned()),
        bytes if text_file::utf16_encoding(bytes).is_some() => {
            return Err("is encoded as UTF-16 instead of UTF-8".to_owned());
        }
        bytes => bytes.strip_prefix(UTF8_BYTE_ORDER_MARK).unwrap_or(bytes),
    };
    let value: Value = serde_json::from_slice(json).map_err(|error| match error {
        _ if error.is_eof() => format!("is truncated at line {}", error.line()),
        _ => format!("is damaged, or is not {kind}: invalid JSON: {error}"),
    })?;
    let mut fields = match value {
        Value::Object(fields) if fields.contains_key(marker) => fields,
        _ => return Err(format!("is not {kind}: it has no field `{marker}`")),
    };
    let checksum = fields.remove("checksum");
    if checksum.is_none() && !fields.contains_key("campaign") {
        return Err("has no checksum, so an early release wrote it; use the chaos of that release".to_owned());
    }
    let mut value = Value::Object(fields);
    if checksum != Some(Value::String(checksum_of(&mut value))) {
        return Err("is damaged or was edited: its checksum does not match".to_owned());
    }
    Ok(Box::leak(Box::new(value)))
}

/// Deserializes the value that [`read`] returned.
pub(crate) fn parse<T: Deserialize<'static>>(value: &'static Value) -> Result<T, String> {
    T::deserialize(value)
        .map_err(|error| format!("is damaged, or comes from a newer version of chaos: {error}"))
}

fn checksum_of(value: &mut Value) -> String {
    value.sort_all_objects();
    hash_text(&value.to_string())
}
