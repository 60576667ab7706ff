//! Formats rows and objects as a table, JSON, YAML, CSV or a list of names.
//!
//! The input is the API's JSON, so a column can show any field, selected by its dotted path.

pub(crate) mod csv;
mod table;

use std::fmt::Write;

use serde_json::{Map, Value};

use crate::escape;
use crate::failure::{EX_SOFTWARE, Failure, Result};

pub(crate) use management_api::text::{bytes, duration_ms};
pub(crate) use table::{Table, TableStyle};

use self::csv::Quoting;

/// Output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns with a header row.
    #[default]
    Table,
    /// The HTTP API's JSON, indented.
    Json,
    /// The same data as YAML.
    Yaml,
    /// Comma-separated values with a header row.
    Csv,
    /// One name per line.
    Name,
}

/// A column's header and the field that it shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) header: String,
    pub(crate) field: String,
}

impl Column {
    pub(crate) fn new(header: &str, field: &str) -> Self {
        Self {
            header: header.to_owned(),
            field: field.to_owned(),
        }
    }

    /// Creates a column whose header is the field's name in upper case.
    pub(crate) fn of_field(field: &str) -> Self {
        Self::new(&field.to_uppercase(), field)
    }
}

/// Formats rows. `name` is the field that identifies a row. If `chosen` is set, JSON and YAML also
/// contain only `columns`.
pub(crate) fn rows(
    rows: &[Value],
    columns: &[Column],
    name: &str,
    format: Format,
    chosen: bool,
) -> Result<String> {
    match format {
        Format::Table => Ok(table_of(rows, columns).to_string()),
        Format::Csv => Ok(csv_rows(rows, columns)),
        Format::Name => Ok(rows
            .iter()
            .map(|row| cell(field_at(row, name)) + "\n")
            .collect()),
        Format::Json if chosen => structured(&select_columns(rows, columns), Format::Json),
        Format::Yaml if chosen => structured(&select_columns(rows, columns), Format::Yaml),
        Format::Json | Format::Yaml => structured(&Value::Array(rows.to_vec()), format),
    }
}

/// Returns the rows as a table with a header row.
pub(crate) fn table_of(rows: &[Value], columns: &[Column]) -> Table {
    let mut table = Table::new(columns.iter().map(|column| column.header.clone()));
    for row in rows {
        table.push(columns.iter().map(|column| table_cell(row, &column.field)));
    }
    table
}

/// Formats a field for a table, in which rates have one decimal.
fn table_cell(row: &Value, field: &str) -> String {
    let value = field_at(row, field);
    match value.and_then(Value::as_f64) {
        Some(rate) if field.ends_with("_details.rate") => format!("{rate:.1}"),
        _ => cell(value),
    }
}

/// Formats one object. The table format has one line per field.
pub(crate) fn object(object: &Value, format: Format) -> Result<String> {
    match format {
        Format::Json | Format::Yaml => structured(object, format),
        Format::Name => Ok(cell(Some(&object["name"])) + "\n"),
        Format::Csv => {
            let columns: Vec<_> = object
                .as_object()
                .into_iter()
                .flat_map(Map::keys)
                .map(|key| Column::new(key, key))
                .collect();
            Ok(csv_rows(std::slice::from_ref(object), &columns))
        }
        Format::Table => {
            let mut table = Table::without_header(2);
            let fields: Vec<_> = object.as_object().into_iter().flatten().collect();
            for (key, value) in fields {
                table.push([key.clone(), cell(Some(value))]);
            }
            Ok(table.to_string())
        }
    }
}

fn structured(value: &Value, format: Format) -> Result<String> {
    let failed = |error: String| Failure::new(EX_SOFTWARE, error);
    if format == Format::Yaml {
        let yaml = serde_yaml::to_string(value).map_err(|error| failed(error.to_string()))?;
        // The library leaves bidirectional controls in unquoted strings, where an escape would
        // change the value. JSON syntax is valid YAML and quotes every string.
        if escape::lines(&yaml) == yaml {
            return Ok(yaml);
        }
    }
    let json = serde_json::to_string_pretty(value).map_err(|error| failed(error.to_string()))?;
    Ok(escape::lines(&json) + "\n")
}

fn select_columns(rows: &[Value], columns: &[Column]) -> Value {
    let pick = |row: &Value| {
        let fields = columns.iter().map(|column| {
            let value = field_at(row, &column.field).cloned().unwrap_or_default();
            (column.field.clone(), value)
        });
        Value::Object(fields.collect())
    };
    rows.iter().map(pick).collect()
}

fn csv_rows(rows: &[Value], columns: &[Column]) -> String {
    let line = |cells: Vec<String>| cells.join(",") + "\n";
    let headers = columns
        .iter()
        .map(|column| csv::cell(&column.field, None, Quoting::WhenNeeded));
    let mut text = line(headers.collect());
    for row in rows {
        let cells = columns.iter().map(|column| {
            let value = field_at(row, &column.field);
            csv::cell(&unescaped(value), value, Quoting::WhenNeeded)
        });
        text.push_str(&line(cells.collect()));
    }
    text
}

/// Looks up a field by its dotted path. A top-level key that itself contains dots is also found.
pub(crate) fn field_at<'a>(row: &'a Value, field: &str) -> Option<&'a Value> {
    if let Some(value) = row.get(field) {
        return Some(value);
    }
    field.split('.').try_fold(row, |value, key| value.get(key))
}

/// Formats a value for people, as one line without control characters.
pub(crate) fn cell(value: Option<&Value>) -> String {
    escape::line(&unescaped(value))
}

/// Formats a value as data: strings as they are, lists with commas, objects as `key=value`.
pub(crate) fn unescaped(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Bool(true)) => "yes".into(),
        Some(Value::Bool(false)) => "no".into(),
        Some(Value::Number(number)) => number.to_string(),
        Some(Value::Array(items)) => {
            let items: Vec<_> = items.iter().map(|item| unescaped(Some(item))).collect();
            items.join(", ")
        }
        Some(Value::Object(fields)) => {
            let mut text = String::new();
            for (key, value) in fields {
                let gap = if text.is_empty() { "" } else { " " };
                let shown = match value {
                    Value::Object(_) => value.to_string(),
                    plain => unescaped(Some(plain)),
                };
                // Writing to a string cannot fail.
                let _ = write!(text, "{gap}{key}={shown}");
            }
            text
        }
    }
}

/// Formats a count with its noun, which is given in the plural: "2 policies", "1 policy".
pub(crate) fn count_of(count: impl std::fmt::Display, plural: &str) -> String {
    let count = count.to_string();
    if count != "1" {
        return format!("{count} {plural}");
    }
    match plural.strip_suffix("ies") {
        Some(stem) => format!("1 {stem}y"),
        None => format!("1 {}", plural.trim_suffix('s')),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(format: Format) -> String {
        let list = [
            json!({"name": "a", "messages": 3, "arguments": {"x-queue-type": "quorum"}}),
            json!({"name": "b,\"c\"", "messages": 12_000, "arguments": {}}),
        ];
        let columns = ["name", "messages", "arguments.x-queue-type"].map(Column::of_field);
        rows(&list, &columns, "name", format, true).expect("text")
    }

    #[test]
    fn table_right_aligns_numbers() {
        insta::assert_snapshot!(shown(Format::Table), @r#"
        NAME   MESSAGES  ARGUMENTS.X-QUEUE-TYPE
        a             3  quorum
        b,"c"     12000
        "#);
    }

    #[test]
    fn csv_quotes_commas_and_quotation_marks() {
        insta::assert_snapshot!(shown(Format::Csv), @r#"
        name,messages,arguments.x-queue-type
        a,3,quorum
        "b,""c""",12000,
        "#);
    }

    #[test]
    fn json_holds_the_chosen_columns() {
        insta::assert_snapshot!(shown(Format::Json), @r#"
        [
          {
            "arguments.x-queue-type": "quorum",
            "messages": 3,
            "name": "a"
          },
          {
            "arguments.x-queue-type": null,
            "messages": 12000,
            "name": "b,\"c\""
          }
        ]
        "#);
    }

    #[test]
    fn a_count_of_one_takes_the_singular() {
        assert_eq!(count_of(0, "messages"), "0 messages");
        assert_eq!(count_of(1, "messages"), "1 message");
        assert_eq!(count_of(1, "policies"), "1 policy");
        assert_eq!(count_of(2, "policies"), "2 policies");
    }

    #[test]
    fn a_rate_is_rounded_only_in_a_table() {
        let list = [json!({"ack_details": {"rate": 0.20008}})];
        let columns = [Column::new("ACK/S", "ack_details.rate")];
        let text = |format| rows(&list, &columns, "name", format, true).expect("text");
        assert!(text(Format::Table).ends_with("0.2\n"));
        assert!(text(Format::Csv).ends_with("0.20008\n"));
    }

    #[test]
    fn yaml_and_names() {
        insta::assert_snapshot!(shown(Format::Yaml), @r#"
        - arguments.x-queue-type: quorum
          messages: 3
          name: a
        - arguments.x-queue-type: null
          messages: 12000
          name: b,"c"
        "#);
        assert_eq!(shown(Format::Name), "a\nb,\"c\"\n");
    }

    #[test]
    fn sizes_and_durations_have_units() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(10 << 20), "10.0 MiB");
        assert_eq!(duration_ms(900), "900 ms");
        assert_eq!(duration_ms(61_000), "1 min 1 s");
        assert_eq!(duration_ms(90_000_000), "1 d 1 h");
    }

    #[test]
    fn a_table_style_draws_its_borders() {
        let list = [json!({"name": "a", "n": 10}), json!({"name": "b", "n": 2})];
        let table = table_of(&list, &["name", "n"].map(Column::of_field));
        assert_eq!(
            table.styled(TableStyle::Markdown),
            "| NAME | N  |\n|------|----|\n| a    | 10 |\n| b    | 2  |\n"
        );
        assert_eq!(table.styled(TableStyle::Ascii).lines().count(), 7);
        assert_eq!(table.styled(TableStyle::Borderless), table.to_string());
    }
}
