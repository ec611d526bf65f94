//! `quorate topics watch`, `watched`, `unwatch` and `forget`: manage the rules for silence and for values.

use crate::commands::admin::access::shared::{notes, print_change};
use crate::commands::admin::api::{AdminOptions, ApiClient, with_query};
use crate::commands::admin::listing::{INCOMPLETE, counted, or_dash};
use crate::commands::admin::render::{print_result, table};
use clap::{ArgGroup, Args};
use hyper::{Method, StatusCode};
use quorate_common::admin_types::v1::List;
use quorate_common::admin_types::v1::access::SettingsChanged;
use quorate_common::admin_types::v1::devices::{
    ForgetResult, NewSilenceRule, SilenceQuery, SilenceRuleStatus,
};
use quorate_common::admin_types::v1::values::{
    ValuePreview, ValueRule, ValueRuleQuery, ValueRuleStatus, ValueState,
};
use quorate_common::duration;
use quorate_common::error::Failure;
use quorate_common::escape::{plain, shell_word};
use quorate_common::filter_sets;
use quorate_common::output::write_stderr;
use serde::Serialize;

const SILENCE_RULES: &str = "/silence/rules";
const VALUE_RULES: &str = "/value-rules";
const NO_RULE: &str = "no rule has this filter; see `quorate topics watched`. To exclude a topic from a rule, \
                       repeat `quorate topics watch` with `--except`";

#[derive(Args)]
#[command(group(ArgGroup::new("value").args(["above", "below", "is"]).multiple(true)))]
#[command(group(ArgGroup::new("any").args(["after", "above", "below", "is"]).multiple(true).required(true)))]
pub(super) struct WatchOptions {
    /// A topic filter, such as 'lab/+/freezer'
    filter: String,
    /// The pause that raises the alert, such as 90s, 10m, 2h or 7d
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    after: Option<u32>,
    /// Alert for a greater value, such as -70 or 1.2kW
    #[arg(long, value_name = "LIMIT", allow_hyphen_values = true)]
    above: Option<String>,
    /// Alert for a smaller value
    #[arg(long, value_name = "LIMIT", allow_hyphen_values = true)]
    below: Option<String>,
    /// Alert for this state, such as OPEN
    #[arg(long, value_name = "STATE", allow_negative_numbers = true, conflicts_with_all = ["above", "below"])]
    is: Option<String>,
    /// The field of a JSON payload that has the value, such as air.celsius [default: the whole payload]
    #[arg(long, value_name = "NAME", requires = "value")]
    field: Option<String>,
    /// How long the value must be out of range or unreadable, such as 5m [default: 0]
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration_or_zero, requires = "value")]
    duration: Option<u32>,
    /// Do not watch the topics that match this filter, such as 'lab/+/status'; may be repeated
    #[arg(long, value_name = "FILTER")]
    except: Vec<String>,
}

#[derive(Serialize)]
struct WatchedValues {
    #[serde(flatten)]
    changed: SettingsChanged,
    /// `None` if no copy of the archive has answered.
    preview: Option<ValuePreview>,
}

#[derive(Serialize)]
struct AllRules {
    #[serde(flatten)]
    silence: List<SilenceRuleStatus>,
    value_rules: Vec<ValueRuleStatus>,
}

pub(super) fn watch(admin: &AdminOptions, options: &WatchOptions) -> Result<(), Failure> {
    let WatchOptions { filter, after, above, below, is, field, duration, except } = options;
    let silence =
        after.map(|after_s| NewSilenceRule { filter: filter.clone(), except: except.clone(), after_s });
    if let Some(silence) = silence.as_ref().filter(|_| [above, below, is].iter().all(|it| it.is_none())) {
        return print_change(
            admin.format,
            &admin.connect()?.put(SILENCE_RULES, silence)?,
            &describe_silence(silence),
        );
    }
    let mut rule = ValueRule {
        filter: filter.clone(),
        field: field.clone().unwrap_or_default(),
        except: except.clone(),
        is: is.clone(),
        for_s: duration.unwrap_or(0),
        ..ValueRule::default()
    };
    rule.set_limits(above.as_deref(), below.as_deref()).map_err(|error| Failure::usage(error.to_string()))?;
    let mut api = admin.connect()?;
    let mut changed: SettingsChanged = api.put(VALUE_RULES, &rule)?;
    let mut summary = vec![format!("watching {}{}", describe_value_rule(&rule), exclusions(except))];
    if let Some(silence) = &silence {
        let result = api.put::<SettingsChanged>(SILENCE_RULES, silence);
        let error =
            |error| Failure::run(format!("the value rule is saved, but not the silence rule: {error}"));
        changed.warnings.extend(result.map_err(error)?.warnings);
        summary.push(describe_silence(silence));
    } else if !api.get::<List<SilenceRuleStatus>>(SILENCE_RULES)?.items.iter().any(|it| it.filter == *filter)
    {
        changed.warnings.push(
            "this rule raises no alert for a sensor that stops publishing; add `--after TIME` for that"
                .to_owned(),
        );
    }
    let preview = api.post::<ValuePreview>(&format!("{VALUE_RULES}/preview"), &rule);
    let mut warnings = match &preview {
        Ok(preview) => preview.warnings.clone(),
        Err(error) => vec![format!("the current values cannot be shown: {error}")],
    };
    for warning in std::mem::take(&mut changed.warnings) {
        warnings.extend((!warnings.contains(&warning)).then_some(warning));
    }
    let watched = WatchedValues { changed: SettingsChanged { warnings, ..changed }, preview: preview.ok() };
    print_result(admin.format, &watched, |WatchedValues { changed, preview }| {
        let values = preview.as_ref().map(describe_preview).unwrap_or_default();
        let summary = String::from_iter(summary.iter().map(|line| format!("{}\n", plain(line))));
        format!("{summary}{values}{}", notes(&changed.warnings))
    })
}

pub(super) fn watched(admin: &AdminOptions) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let rules = AllRules { silence: api.get(SILENCE_RULES)?, value_rules: value_rules(&mut api)? };
    print_result(admin.format, &rules, |AllRules { silence, value_rules }| {
        let list = |topics: &[String]| or_dash((!topics.is_empty()).then(|| topics.join(", ")));
        let rows = silence.items.iter().map(|rule| {
            [rule.filter.clone(), duration::format(rule.after_s), rule.topics.to_string(), list(&rule.silent)]
        });
        let mut text = table(["filter", "after", "topics", "silent"], rows);
        text += if silence.is_complete { "" } else { INCOMPLETE };
        let rows =
            value_rules.iter().map(|ValueRuleStatus { rule, limit, out_of_range, unreadable, .. }| {
                let field = or_dash((!rule.field.is_empty()).then_some(&rule.field));
                let time = duration::format(rule.for_s.into());
                [rule.filter.clone(), field, limit.clone(), time, list(out_of_range), list(unreadable)]
            });
        if !value_rules.is_empty() {
            text = text
                + "\n"
                + &table(["filter", "field", "alert if", "for", "out of range", "unreadable"], rows);
        }
        text
    })?;
    // The table keeps its released columns, so the exclusions go to standard error.
    let silence = rules.silence.items.iter().map(|rule| (rule.filter.clone(), &rule.except, true));
    let values = rules
        .value_rules
        .iter()
        .map(|it| (it.rule.subject(&it.rule.filter), &it.rule.except, it.is_archived));
    for (name, except, is_active) in silence.chain(values).filter(|_| !admin.format.json) {
        let excludes = (!except.is_empty()).then(|| format!("{name} excludes {}", except.join(", ")));
        let inactive =
            (!is_active).then(|| format!("{name} checks nothing, because its topics are not archived"));
        excludes.into_iter().chain(inactive).for_each(|note| write_stderr(&format!("{}\n", notes(&[note]))));
    }
    Ok(())
}

/// Removes all rules with `filter`, or only its value rule for `field`.
pub(super) fn unwatch(admin: &AdminOptions, filter: &str, field: Option<&str>) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let mut selected = value_rules(&mut api)?;
    selected.retain(|it| it.rule.filter == filter && field.is_none_or(|field| it.rule.field == field));
    let silence_path = with_query(SILENCE_RULES, &SilenceQuery { filter: filter.to_owned() });
    if selected.is_empty() && field.is_none() {
        let changed = api.delete_if_found(&silence_path)?.ok_or_else(|| Failure::run(NO_RULE))?;
        return print_change(admin.format, &changed, "removed the silence rule");
    }
    let query = ValueRuleQuery { filter: filter.to_owned(), field: field.map(str::to_owned) };
    let changed: SettingsChanged = api.delete(&with_query(VALUE_RULES, &query))?;
    let mut lines = Vec::from_iter(
        selected.iter().map(|it| format!("removed the rule for {}", describe_value_rule(&it.rule))),
    );
    if field.is_none() && api.delete_if_found::<SettingsChanged>(&silence_path)?.is_some() {
        lines.push("removed the silence rule".to_owned());
    }
    print_result(admin.format, &changed, |changed| {
        String::from_iter(lines.iter().map(|line| format!("{}\n", plain(line)))) + &notes(&changed.warnings)
    })
}

/// Makes the silence rules forget the topics of `filter`, and names the value alerts that remain for them.
pub(super) fn forget(admin: &AdminOptions, filter: &str) -> Result<(), Failure> {
    let mut api = admin.connect()?;
    let mut remaining = Vec::new();
    for ValueRuleStatus { rule, out_of_range, unreadable, .. } in value_rules(&mut api)? {
        if out_of_range.iter().chain(&unreadable).any(|topic| filter_sets::covers(filter, topic)) {
            remaining.push(format!(
                "the value rule for {} still alerts; repeat its `quorate topics watch` with `--except {}`",
                describe_value_rule(&rule),
                shell_word(filter)
            ));
        }
    }
    let path = with_query("/silence/topics", &SilenceQuery { filter: filter.to_owned() });
    let result = api.delete::<ForgetResult>(&path);
    if !remaining.is_empty() {
        write_stderr(&format!("{}\n", notes(&remaining)));
    }
    print_result(admin.format, &result?, |result| format!("forgot {}", counted(result.forgotten, "topic")))
}

/// A node that has not been upgraded yet lacks the route.
fn value_rules(api: &mut ApiClient) -> Result<Vec<ValueRuleStatus>, Failure> {
    let response = api.send(Method::GET, VALUE_RULES, None)?;
    match response.status {
        StatusCode::NOT_FOUND => Ok(Vec::new()),
        _ => Ok(api.decode::<List<ValueRuleStatus>>(response)?.items),
    }
}

fn describe_silence(NewSilenceRule { filter, except, after_s }: &NewSilenceRule) -> String {
    format!("watching {filter} for a pause of {}{}", duration::format((*after_s).into()), exclusions(except))
}

fn describe_value_rule(rule: &ValueRule) -> String {
    let time =
        if rule.for_s > 0 { format!(" for {}", duration::format(rule.for_s.into())) } else { String::new() };
    rule.subject(&rule.filter) + &time
}

fn exclusions(except: &[String]) -> String {
    if except.is_empty() { String::new() } else { format!(", except {}", except.join(", ")) }
}

fn describe_preview(preview: &ValuePreview) -> String {
    let ValuePreview { total, checked, out_of_range, unreadable, topics, .. } = preview;
    let rows = topics.iter().map(|current| {
        let state = match current.state {
            ValueState::OutOfRange => "out of range",
            ValueState::Unreadable => "unreadable",
            ValueState::InRange => "in range",
        };
        [
            current.topic.clone(),
            or_dash(current.value.as_ref()),
            duration::format(current.age_s),
            state.to_owned(),
        ]
    });
    let values =
        if topics.is_empty() { String::new() } else { table(["topic", "value", "age", "state"], rows) };
    if *total <= topics.len() as u64 {
        return values;
    }
    let among = if checked < total { format!(" among the first {checked}") } else { String::new() };
    format!(
        "{values}{} in all: {out_of_range} out of range and {unreadable} unreadable{among}\n",
        counted(*total, "topic")
    )
}

fn parse_duration_or_zero(text: &str) -> Result<u32, &'static str> {
    if text == "0" || duration::parse_exact(text, duration::SECOND) == Ok(0) {
        Ok(0)
    } else {
        duration::parse(text)
    }
}
