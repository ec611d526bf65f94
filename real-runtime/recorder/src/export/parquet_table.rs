//! Writes a table as Parquet. A column has one type, so the rows are first passed to [`ColumnTypes`].

use super::error::ExportError;
use super::table::Table;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as PhysicalType, ZstdLevel};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::ByteArray;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;
use quorate_common::error::Failure;
use quorate_samples::cell::{Cell, is_non_finite};
use std::io::{self, Write};
use std::sync::Arc;

/// The memory for the rows of one row group, and the share of each cell besides its text.
const GROUP_BYTES: usize = 32 << 20;
const CELL_BYTES: usize = 40;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnType {
    Time,
    Boolean,
    Integer,
    /// Integers that a float would round.
    LongInteger,
    Float,
    Text,
}

impl ColumnType {
    fn of(cell: &Cell<'_>) -> Option<Self> {
        Some(match (cell, cell.text()?) {
            (Cell::Json(_), "true" | "false") => ColumnType::Boolean,
            (Cell::Number(_), digits) if let Ok(integer) = digits.parse::<i64>() => {
                if integer.unsigned_abs() >> f64::MANTISSA_DIGITS == 0 {
                    ColumnType::Integer
                } else {
                    ColumnType::LongInteger
                }
            }
            // A larger integer is an identifier, whose last digits matter.
            (Cell::Number(_), digits) if digits.contains(['.', 'e', 'E']) => ColumnType::Float,
            (Cell::Text(_), text) if is_non_finite(text) => ColumnType::Float,
            _ => ColumnType::Text,
        })
    }

    /// The narrowest type for the values of both.
    fn union(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (ColumnType::Integer, ColumnType::LongInteger)
            | (ColumnType::LongInteger, ColumnType::Integer) => ColumnType::LongInteger,
            (ColumnType::Integer, ColumnType::Float) | (ColumnType::Float, ColumnType::Integer) => {
                ColumnType::Float
            }
            _ => ColumnType::Text,
        }
    }
}

/// Finds the type of each column. One without a value has text.
pub(super) struct ColumnTypes {
    types: Vec<Option<ColumnType>>,
    column: usize,
}

impl ColumnTypes {
    pub(super) fn new(columns: usize) -> Self {
        let mut types = vec![None; columns];
        types[0] = Some(ColumnType::Time);
        ColumnTypes { types, column: 0 }
    }

    fn add(&mut self, found: Option<ColumnType>) {
        let known = &mut self.types[self.column];
        *known = known.iter().copied().chain(found).reduce(ColumnType::union);
        self.column += 1;
    }
}

impl Table for ColumnTypes {
    fn push(&mut self, cell: &Cell<'_>) -> Option<String> {
        self.add(ColumnType::of(cell));
        None
    }

    fn push_time(&mut self, _: i64) -> Result<Option<String>, ExportError> {
        self.add(Some(ColumnType::Time));
        Ok(None)
    }

    fn end_row(&mut self) -> Result<(), ExportError> {
        self.column = 0;
        Ok(())
    }
}

/// The cells of one column in the current row group. Only the list of its type has values.
#[derive(Default)]
struct ColumnBuffer {
    /// 1 for each row that has a value, and otherwise 0.
    levels: Vec<i16>,
    booleans: Vec<bool>,
    integers: Vec<i64>,
    floats: Vec<f64>,
    texts: Vec<ByteArray>,
}

pub(super) struct ParquetWriter<'a> {
    output: &'a mut dyn Write,
    /// The library needs an output that can move between threads, so each row group passes through memory.
    file: SerializedFileWriter<Vec<u8>>,
    columns: Vec<(ColumnType, ColumnBuffer)>,
    column: usize,
    bytes: usize,
    /// Whether a value lacks the type of its column.
    has_mismatch: bool,
}

impl<'a> ParquetWriter<'a> {
    pub(super) fn start(
        output: &'a mut dyn Write,
        names: &[String],
        types: &ColumnTypes,
    ) -> Result<Self, ExportError> {
        let types = types.types.iter().map(|it| it.unwrap_or(ColumnType::Text));
        let field = |(name, column_type): (&String, ColumnType)| {
            let (physical, logical) = match column_type {
                ColumnType::Time => {
                    (PhysicalType::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS)))
                }
                ColumnType::Boolean => (PhysicalType::BOOLEAN, None),
                ColumnType::Integer | ColumnType::LongInteger => (PhysicalType::INT64, None),
                ColumnType::Float => (PhysicalType::DOUBLE, None),
                ColumnType::Text => (PhysicalType::BYTE_ARRAY, Some(LogicalType::String)),
            };
            let builder = Type::primitive_type_builder(name, physical).with_logical_type(logical);
            builder.with_repetition(Repetition::OPTIONAL).build().map(Arc::new)
        };
        let fields = names.iter().zip(types.clone()).map(field).collect::<Result<_, _>>()?;
        let schema = Type::group_type_builder("readings").with_fields(fields).build()?;
        let properties =
            WriterProperties::builder().set_compression(Compression::ZSTD(ZstdLevel::default())).build();
        let file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))?;
        let columns = types.map(|it| (it, ColumnBuffer::default())).collect();
        Ok(ParquetWriter { output, file, columns, column: 0, bytes: 0, has_mismatch: false })
    }

    pub(super) fn finish(mut self) -> Result<(), ExportError> {
        if self.bytes > 0 {
            self.write_group()?;
        }
        let rest = self.file.into_inner()?;
        self.output.write_all(&rest).and_then(|()| self.output.flush()).map_err(ExportError::Write)
    }

    fn write_group(&mut self) -> Result<(), ExportError> {
        let (mut group, mut buffers) = (self.file.next_row_group()?, self.columns.iter_mut());
        while let Some((mut column, (_, buffer))) = group.next_column()?.zip(buffers.next()) {
            let ColumnBuffer { levels, booleans, integers, floats, texts } = std::mem::take(buffer);
            match column.untyped() {
                ColumnWriter::BoolColumnWriter(it) => it.write_batch(&booleans, Some(&levels), None),
                ColumnWriter::Int64ColumnWriter(it) => it.write_batch(&integers, Some(&levels), None),
                ColumnWriter::DoubleColumnWriter(it) => it.write_batch(&floats, Some(&levels), None),
                ColumnWriter::ByteArrayColumnWriter(it) => it.write_batch(&texts, Some(&levels), None),
                _ => unreachable!("the schema has no other types"),
            }?;
            column.close()?;
        }
        group.close()?;
        self.bytes = 0;
        self.output.write_all(&std::mem::take(self.file.inner_mut())).map_err(ExportError::Write)
    }

    fn next_column(&mut self, has_value: bool) -> &mut (ColumnType, ColumnBuffer) {
        (self.column, self.bytes) = (self.column + 1, self.bytes + CELL_BYTES);
        let column = &mut self.columns[self.column - 1];
        column.1.levels.push(has_value.into());
        column
    }
}

impl Table for ParquetWriter<'_> {
    fn push(&mut self, cell: &Cell<'_>) -> Option<String> {
        let (column_type, buffer) = self.next_column(*cell != Cell::Missing);
        let text = cell.text()?;
        let fits = match column_type {
            ColumnType::Boolean => text.parse().map(|it| buffer.booleans.push(it)).is_ok(),
            ColumnType::Time | ColumnType::Integer | ColumnType::LongInteger => {
                text.parse().map(|it| buffer.integers.push(it)).is_ok()
            }
            ColumnType::Float => text.parse().map(|it| buffer.floats.push(it)).is_ok(),
            ColumnType::Text => {
                buffer.texts.push(text.into());
                true
            }
        };
        (self.bytes, self.has_mismatch) = (self.bytes + text.len(), self.has_mismatch || !fits);
        None
    }

    fn push_time(&mut self, time_ms: i64) -> Result<Option<String>, ExportError> {
        let (column_type, buffer) = self.next_column(true);
        buffer.integers.push(time_ms);
        self.has_mismatch |= *column_type != ColumnType::Time;
        Ok(None)
    }

    fn end_row(&mut self) -> Result<(), ExportError> {
        self.column = 0;
        if self.has_mismatch {
            let why = "readings of another type were added during the export, which is incomplete; repeat it";
            return Err(ExportError::Consumer(Failure::run(why)));
        }
        if self.bytes >= GROUP_BYTES { self.write_group() } else { Ok(()) }
    }
}

impl From<ParquetError> for ExportError {
    fn from(error: ParquetError) -> Self {
        ExportError::Write(io::Error::other(error))
    }
}
