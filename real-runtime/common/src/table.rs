//! Formats tables for a terminal, as Markdown and as HTML. For the first two, the caller escapes untrusted cells.

use unicode_width::UnicodeWidthStr as _;

/// The layout of a column.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    is_right_aligned: bool,
    width_min: usize,
}

impl Column {
    pub const LEFT: Self = Column { is_right_aligned: false, width_min: 0 };
    pub const RIGHT: Self = Column { is_right_aligned: true, width_min: 0 };

    /// Sets the column's minimum width on a terminal.
    pub const fn at_least(self, width_min: usize) -> Self {
        Column { width_min, ..self }
    }
}

/// Rows of cells. The first row is the header, if the table has one.
#[derive(Clone, Debug)]
pub struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table. The last of `columns` also applies to all further cells of a row.
    pub fn new(columns: &[Column], rows: impl IntoIterator<Item: IntoIterator<Item = String>>) -> Self {
        Table { columns: columns.to_vec(), rows: rows.into_iter().map(Vec::from_iter).collect() }
    }

    /// Aligns the cells by their display width, two spaces apart. Each row ends with a newline.
    pub fn text(&self) -> String {
        let width = |index| {
            let cells = self.rows.iter().filter_map(|row| row.get(index));
            cells.map(|cell: &String| cell.width()).fold(self.column(index).width_min, usize::max)
        };
        let widths: Vec<usize> = (0..self.rows.iter().map(Vec::len).max().unwrap_or(0)).map(width).collect();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (index, cell) in row.iter().enumerate() {
                let padding = " ".repeat(widths[index] - cell.width());
                line += &match self.column(index).is_right_aligned {
                    true => format!("{padding}{cell}  "),
                    false => format!("{cell}{padding}  "),
                };
            }
            text += line.trim_end();
            text.push('\n');
        }
        text
    }

    /// Formats the table as an HTML element, and escapes its cells.
    pub fn html(&self) -> String {
        let mut text = "<table>\n".to_owned();
        for (number, row) in self.rows.iter().enumerate() {
            let tag = if number == 0 { "th" } else { "td" };
            text += "<tr>";
            for (index, cell) in row.iter().enumerate() {
                let column = self.columns.get(index).or(self.columns.last());
                let side = if column.is_some_and(|it| it.is_right_aligned) { "right" } else { "left" };
                text += &format!("<{tag} style=\"text-align:{side}\">{}</{tag}>", crate::svg::escape(cell));
            }
            text += "</tr>\n";
        }
        text + "</table>\n"
    }

    /// Formats the table as Markdown, which requires a header.
    pub fn markdown(&self) -> String {
        let Some((header, rows)) = self.rows.split_first() else { return String::new() };
        let mut text = markdown_row(header).replace("|  |", "| |");
        for index in 0..header.len() {
            text += if self.column(index).is_right_aligned { "|---:" } else { "|---" };
        }
        text += "|\n";
        text.extend(rows.iter().map(|row| markdown_row(row)));
        text
    }

    fn column(&self, index: usize) -> Column {
        self.columns.get(index).or(self.columns.last()).copied().unwrap_or(Column::LEFT)
    }
}

/// Formats one line of a Markdown table, for a table that is written row by row.
pub fn markdown_row(cells: &[String]) -> String {
    format!("| {} |\n", cells.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::{Column, Table};

    fn table(columns: &[Column]) -> Table {
        Table::new(columns, [["", "n", "max"], ["温度", "22", "7"]].map(|row| row.map(str::to_owned)))
    }

    #[test]
    fn cells_are_aligned_by_display_width_without_trailing_spaces() {
        assert_eq!(table(&[Column::LEFT]).text(), "      n   max\n温度  22  7\n");
    }

    #[test]
    fn the_last_layout_applies_to_the_remaining_columns() {
        let table = table(&[Column::LEFT, Column::RIGHT.at_least(4)]);
        assert_eq!(table.text(), "         n   max\n温度    22     7\n");
        assert_eq!(table.markdown(), "| | n | max |\n|---|---:|---:|\n| 温度 | 22 | 7 |\n");
    }
}
