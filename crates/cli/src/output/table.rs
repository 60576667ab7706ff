//! A text table with aligned columns. Numbers are right-aligned and all other cells left-aligned.
//! It has no borders unless a style is given.

use std::fmt;

use tabled::builder::Builder;
use tabled::settings::object::Columns;
use tabled::settings::{Alignment, Padding, Style};

use crate::escape;

/// The styles of `rabbitmqadmin --table-style`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum TableStyle {
    Modern,
    Borderless,
    Ascii,
    Dots,
    Psql,
    Markdown,
    Sharp,
}

/// A table that is built row by row.
#[derive(Debug)]
pub(crate) struct Table {
    headers: Option<Vec<String>>,
    rows: Vec<Vec<String>>,
    columns: usize,
}

/// The spacing between columns.
const GAP: usize = 2;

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
        self.rows.push(cells.take(self.columns).collect());
    }

    /// Returns the table with the borders of a style.
    pub(crate) fn styled(&self, style: TableStyle) -> String {
        let mut grid = self.grid();
        match style {
            TableStyle::Borderless => return self.to_string(),
            TableStyle::Modern => grid.with(Style::modern()),
            TableStyle::Ascii => grid.with(Style::ascii()),
            TableStyle::Dots => grid.with(Style::dots()),
            TableStyle::Psql => grid.with(Style::psql()),
            TableStyle::Markdown => grid.with(Style::markdown()),
            TableStyle::Sharp => grid.with(Style::sharp()),
        };
        format!("{grid}\n")
    }

    fn grid(&self) -> tabled::Table {
        let rows = self.headers.iter().chain(&self.rows);
        rows.cloned().collect::<Builder>().build()
    }

    /// Returns whether a column holds only numbers and is therefore right-aligned. This never
    /// applies to a table without a header row.
    fn is_numeric(&self, column: usize) -> bool {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        let mut cells = cells.filter(|cell| !cell.is_empty()).peekable();
        self.headers.is_some()
            && cells.peek().is_some()
            && cells.all(|cell| cell.parse::<f64>().is_ok())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut grid = self.grid();
        grid.with(Style::empty()).with(Padding::new(0, GAP, 0, 0));
        for column in (0..self.columns).filter(|column| self.is_numeric(*column)) {
            grid.modify(Columns::one(column), Alignment::right());
        }
        for line in grid.to_string().lines() {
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
