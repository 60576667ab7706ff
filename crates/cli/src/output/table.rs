//! A text table with aligned columns. Numbers are right-aligned and all other cells left-aligned.
//! It has no borders unless a style is given.

use std::fmt;

use unicode_width::UnicodeWidthStr;

use crate::escape;

use super::borders::{Line, TableStyle};

/// A table that is built row by row.
#[derive(Debug)]
pub(crate) struct Table {
    headers: Option<Vec<String>>,
    rows: Vec<Vec<String>>,
    columns: usize,
}

/// The spacing between columns.
const GAP: &str = "  ";

impl Table {
    pub(crate) fn new(headers: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let headers: Vec<String> = headers.into_iter().map(Into::into).collect();
        Self {
            columns: headers.len(),
            headers: Some(headers),
            rows: Vec::new(),
        }
    }

    /// Creates a table without a header row.
    pub(crate) fn without_header(columns: usize) -> Self {
        Self {
            headers: None,
            rows: Vec::new(),
            columns,
        }
    }

    pub(crate) fn push(&mut self, cells: impl IntoIterator<Item = impl Into<String>>) {
        let one_line = |cell: String| escape::line(&cell);
        let cells = cells.into_iter().map(Into::into).map(one_line);
        self.rows.push(cells.collect());
    }

    /// Returns the table with the borders of a style.
    pub(crate) fn styled(&self, style: TableStyle) -> String {
        let Some(borders) = style.borders() else {
            return self.to_string();
        };
        let widths = self.widths();
        let draw = |[left, fill, separator, right]: Line, row: &[String]| {
            let cells = widths.iter().enumerate().map(|(column, width)| {
                let cell = Self::cell(row, column);
                let padding = fill.repeat(width - cell.width() + 1);
                format!("{fill}{cell}{padding}")
            });
            let cells = cells.collect::<Vec<_>>().join(separator);
            format!("{left}{cells}{right}\n")
        };
        let rule = |line: Option<Line>| line.map(|line| draw(line, &[])).unwrap_or_default();
        let mut text = rule(borders.top);
        if let Some(headers) = &self.headers {
            text.push_str(&draw(borders.row, headers));
            text.push_str(&rule(Some(borders.below_header)));
        }
        let rows: Vec<String> = self.rows.iter().map(|row| draw(borders.row, row)).collect();
        text.push_str(&rows.join(rule(borders.between_rows).as_str()));
        text.push_str(&rule(borders.bottom));
        text
    }

    fn widths(&self) -> Vec<usize> {
        let width = |column: usize| {
            let lines = self.headers.iter().chain(&self.rows);
            let widths = lines.map(|row| Self::cell(row, column).width());
            widths.max().unwrap_or_default()
        };
        (0..self.columns).map(width).collect()
    }

    fn cell(row: &[String], column: usize) -> &str {
        row.get(column).map_or("", String::as_str)
    }

    /// Returns whether a column holds only numbers and is therefore right-aligned. This never
    /// applies to a table without a header row.
    fn is_numeric(&self, column: usize) -> bool {
        let mut seen = false;
        for row in &self.rows {
            let cell = Self::cell(row, column);
            if cell.is_empty() {
                continue;
            }
            if cell.parse::<f64>().is_err() {
                return false;
            }
            seen = true;
        }
        seen && self.headers.is_some()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.widths();
        let numeric: Vec<bool> = (0..self.columns).map(|c| self.is_numeric(c)).collect();
        for row in self.headers.iter().chain(&self.rows) {
            let mut line = String::new();
            for (column, (width, numeric)) in widths.iter().zip(&numeric).enumerate() {
                let cell = Self::cell(row, column);
                if column > 0 {
                    line.push_str(GAP);
                }
                let blanks = " ".repeat(width - cell.width());
                if *numeric {
                    line.extend([blanks.as_str(), cell])
                } else {
                    line.extend([cell, blanks.as_str()])
                }
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_take_two_columns() {
        let mut table = Table::new(["NAME", "TYPE"]);
        table.push(["注文", "quorum"]);
        assert_eq!(table.to_string(), "NAME  TYPE\n注文  quorum\n");
    }
}
