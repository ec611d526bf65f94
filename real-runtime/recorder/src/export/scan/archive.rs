//! Reads the topics of an archive's file.

use super::SelectedTopic;
use crate::archive::batch::Batch;
use crate::archive::readings::{KeyRange, Reading};
use crate::archive::tables::Topic;
use crate::export::error::ExportError;
use crate::export::reader::DbReader;

/// The most topics that one transaction looks up.
const TOPICS_MAX: usize = 1_024;

/// The topics are sorted by name, because their IDs differ among the copies.
pub(super) fn start(
    reader: &DbReader,
    select: &mut dyn FnMut(Vec<(i64, String)>) -> Vec<SelectedTopic>,
) -> Result<Vec<SelectedTopic>, ExportError> {
    let (names, mut rows) = reader.read_archive(|tables| {
        let mut rows = Vec::new();
        // A node has merged the necessary ones.
        if !reader.is_own {
            tables.staged(&mut rows)?;
        }
        Ok((tables.topics()?, rows))
    })?;
    let mut topics = select(names);
    for chunk in topics.chunks_mut(TOPICS_MAX) {
        let found: Vec<_> = reader.read_archive(|tables| {
            chunk.iter().map(|it| Ok((tables.period(topic(it))?, tables.delay_ms(topic(it))?))).collect()
        })?;
        for (topic, figures) in chunk.iter_mut().zip(found) {
            (topic.period, topic.delay_ms) = figures;
        }
    }
    rows.sort_by_key(|row| Reading::of(row).key);
    for row in &rows {
        if let Ok(index) = topics.binary_search_by(|topic| (*topic.name).cmp(&row.topic)) {
            topics[index].staged.push(Reading::of(row));
        }
    }
    Ok(topics)
}

/// The first readings of `keys`, without the first blocks that have no sample before `until_ms`.
pub(super) fn batch(
    reader: &DbReader,
    selected: &SelectedTopic,
    (keys, until_ms): (KeyRange, i64),
    bytes_max: usize,
) -> Result<Batch, ExportError> {
    let topic = topic(selected);
    reader.read_archive(|tables| {
        tables.batch(topic, tables.skip_later_blocks(topic, keys, until_ms)?, bytes_max)
    })
}

fn topic(selected: &SelectedTopic) -> Topic<'_> {
    Topic { id: selected.id, name: &selected.name }
}
