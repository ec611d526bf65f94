//! Expands a `[[client]]` table with a `count` into its clients.

use super::diagnostic::excerpt;
use super::fields::TableVisitor;
use sim::scenario::ClientSpec;

/// The placeholder for a client's number within its table, from 0.
const NUMBER: &str = "{n}";

/// The client with this number. It has its own identifier, and starts at the next of the listed nodes.
pub(super) fn member(template: &ClientSpec, number: u32) -> ClientSpec {
    let mut client = template.clone();
    let fill = |text: &str| text.replace(NUMBER, &number.to_string());
    // The broker assigns an identifier in place of an empty one.
    if !client.client_id.is_empty() && !client.client_id.contains(NUMBER) {
        client.client_id += "-{n}";
    }
    client.client_id = fill(&client.client_id);
    client.nodes.rotate_left((number as usize).checked_rem(template.nodes.len()).unwrap_or(0));
    client.will.iter_mut().for_each(|will| will.topic = fill(&will.topic));
    if let Some(workload) = &mut client.workload {
        workload.topics.iter_mut().for_each(|topic| *topic = fill(topic));
        workload.subscriptions.iter_mut().for_each(|it| it.filter = fill(&it.filter).into());
    }
    client
}

/// Rejects placeholders other than `{n}`. Returns the length of all texts that each client copies.
pub(super) fn check_placeholders(fields: &mut TableVisitor<'_>, template: &ClientSpec, name: &str) -> u64 {
    let mut texts = vec![("client_id", &*template.client_id)];
    texts.extend(template.will.iter().map(|will| ("will", &*will.topic)));
    if let Some(workload) = &template.workload {
        texts.extend(workload.topics.iter().map(|topic| ("publish", &**topic)));
        texts.extend(workload.subscriptions.iter().map(|it| ("subscribe", &*it.filter)));
    }
    fields.ensure(!name.contains('{'), "name", || {
        "`count` appends the number to `name`; remove the placeholder".to_owned()
    });
    for (key, text) in &texts {
        fields.ensure(!text.replace(NUMBER, "").contains('{'), key, || {
            format!("\"{}\" has an unknown placeholder; use {NUMBER}", excerpt(text))
        });
    }
    texts.iter().map(|(_, text)| text.len() as u64).sum()
}
