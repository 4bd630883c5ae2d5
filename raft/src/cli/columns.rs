//! Lays out the tables that commands print.

pub(super) use comfy_table::CellAlignment::{Left, Right};
use comfy_table::presets::NOTHING;
use comfy_table::{CellAlignment, Table};

use super::output::escaped;

/// The lines of a table, with two spaces between its columns. `header` has the title and the alignment of each column.
pub(super) fn lines<Row>(header: &[(&str, CellAlignment)], rows: impl IntoIterator<Item = Row>) -> Vec<String>
where
    Row: IntoIterator<Item = String>,
{
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(header.iter().map(|(title, _)| title));
    for row in rows {
        table.add_row(row.into_iter().map(|cell| one_line(&cell)));
    }
    for (column, (_, alignment)) in table.column_iter_mut().zip(header) {
        column.set_padding((0, 2));
        column.set_cell_alignment(*alignment);
    }
    table.lines().map(|line| line.trim_end().to_owned()).collect()
}

/// Escapes all control characters, so that a cell can neither pass for another row nor act on the terminal.
fn one_line(cell: &str) -> String {
    escaped(cell).replace('\n', "\\n").replace('\t', "\\t")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_and_each_row_is_one_line_of_text() {
        let rows = [["a\nb\tc", "7", ""], ["\u{1b}[2J", "1234", "x  y"], ["日本", "", "z"]];
        let header = [("name", Left), ("n", Right), ("rest", Left)];
        let expected = [r"name          n  rest", r"a\nb\tc       7", r"\u001b[2J  1234  x  y", r"日本             z"];
        assert_eq!(lines(&header, rows.map(|row| row.map(str::to_owned))), expected);
    }
}
