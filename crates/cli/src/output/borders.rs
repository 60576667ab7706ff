//! The table styles of `rabbitmqadmin --table-style`.

/// How a table's borders are drawn.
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

/// The characters of one line: left edge, filling, column separator and right edge.
pub(super) type Line = [&'static str; 4];

/// The lines that a style draws.
pub(super) struct Borders {
    pub(super) top: Option<Line>,
    pub(super) row: Line,
    pub(super) below_header: Line,
    pub(super) between_rows: Option<Line>,
    pub(super) bottom: Option<Line>,
}

impl TableStyle {
    /// Returns `None` for the style without borders.
    pub(super) fn borders(self) -> Option<Borders> {
        let closed = |top: Line, row: Line, inner: Line, bottom: Line| Borders {
            top: Some(top),
            row,
            below_header: inner,
            between_rows: Some(inner),
            bottom: Some(bottom),
        };
        let open = |row: Line, below_head: Line| Borders {
            top: None,
            row,
            below_header: below_head,
            between_rows: None,
            bottom: None,
        };
        let modern = closed(
            ["┌", "─", "┬", "┐"],
            ["│", " ", "│", "│"],
            ["├", "─", "┼", "┤"],
            ["└", "─", "┴", "┘"],
        );
        let (bars, dashes) = (["|", " ", "|", "|"], ["+", "-", "+", "+"]);
        let dots = [":", ".", ":", ":"];
        Some(match self {
            Self::Borderless => return None,
            Self::Modern => modern,
            Self::Sharp => Borders {
                between_rows: None,
                ..modern
            },
            Self::Ascii => closed(dashes, bars, dashes, dashes),
            Self::Dots => closed(["."; 4], [":", " ", ":", ":"], dots, dots),
            Self::Psql => open(["", " ", "|", ""], ["", "-", "+", ""]),
            Self::Markdown => open(bars, ["|", "-", "|", "|"]),
        })
    }
}
