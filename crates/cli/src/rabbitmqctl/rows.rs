//! Prints rows as RabbitMQ's tools do: separated by tabs, or in the format of `--formatter`.

use serde_json::{Map, Value, json};

use crate::escape;
use crate::failure::{EX_USAGE, Failure, Result};
use crate::output::csv::{self, Quoting};
use crate::output::{Table, field_at};
use crate::terminal::{print, print_data};

use super::command_line::CommandLine;

/// A column's name in `rabbitmqctl`, and the path of its value in the API's response.
pub(super) type Field = (&'static str, &'static str);

/// The columns that a list command offers.
pub(super) struct Columns {
    pub(super) names: &'static [&'static str],
    /// The columns whose path in the response is not their name.
    pub(super) paths: &'static [Field],
    pub(super) defaults: &'static [&'static str],
}

impl Columns {
    /// Returns the columns named on the command line, or else the default ones.
    pub(super) fn select(&self, command_line: &CommandLine) -> Result<Vec<Field>> {
        let words = command_line.arguments().iter();
        let mut names: Vec<&str> = words.flat_map(|word| word.split([',', ' '])).collect();
        names.retain(|name| !name.is_empty());
        if names.is_empty() {
            names = self.defaults.to_vec();
        }
        let mut unknown = names.clone();
        unknown.retain(|name| self.field(name).is_none());
        if !unknown.is_empty() {
            let keys = unknown.join(", ");
            let what = format!("Error (argument validation): Info key(s) {keys} are not supported");
            let next = format!("choose from: {}", self.names.join(" "));
            return Err(Failure::new(EX_USAGE, what).next_step(next));
        }
        Ok(names.iter().filter_map(|name| self.field(name)).collect())
    }

    fn field(&self, name: &str) -> Option<Field> {
        let name = *self.names.iter().find(|known| **known == name)?;
        let with_path = self.paths.iter().find(|field| field.0 == name);
        Some(with_path.copied().unwrap_or((name, name)))
    }
}

/// Prints rows of these columns.
pub(super) fn show(command_line: &CommandLine, rows: &[Value], fields: &[Field]) -> Result<()> {
    let text = text(command_line, rows, fields)?;
    match command_line.option("formatter") {
        Some("csv") => print_data(&text),
        _ => print(&text),
    }
    Ok(())
}

fn text(command_line: &CommandLine, rows: &[Value], fields: &[Field]) -> Result<String> {
    let with_headers = !command_line.has("silent") && !command_line.has("no-table-headers");
    let headers = || fields.iter().map(|(name, _)| (*name).to_owned());
    let cells = |row: &Value| -> Vec<String> {
        fields
            .iter()
            .map(|(_, field)| escape::line(&format_value(field_at(row, field))))
            .collect()
    };
    Ok(match command_line.option("formatter").unwrap_or("table") {
        "json" => json_lines(rows, fields),
        "json_stream" => objects(rows, fields)
            .map(|row| row.to_string() + "\n")
            .collect(),
        "csv" => {
            let quoted = |cell: String| csv::cell(&cell, None, Quoting::Always);
            let mut lines = vec![headers().map(quoted).collect::<Vec<_>>().join(",")];
            lines.extend(rows.iter().map(|row| {
                let cells = fields.iter().map(|(_, field)| {
                    let value = field_at(row, field);
                    csv::cell(&format_value(value), value, Quoting::Always)
                });
                cells.collect::<Vec<_>>().join(",")
            }));
            lines.join("\n") + "\n"
        }
        "pretty_table" => {
            let mut table = Table::new(headers());
            rows.iter().for_each(|row| table.push(cells(row)));
            table.to_string()
        }
        "table" => {
            let mut text = String::new();
            if with_headers && !rows.is_empty() {
                text.push_str(&headers().collect::<Vec<_>>().join("\t"));
                text.push('\n');
            }
            for row in rows {
                text.push_str(&cells(row).join("\t"));
                text.push('\n');
            }
            text
        }
        other => {
            return Err(
                Failure::new(EX_USAGE, format!("unknown formatter '{other}'"))
                    .next_step("--formatter table, json, json_stream, csv or pretty_table"),
            );
        }
    })
}

fn objects<'a>(rows: &'a [Value], fields: &'a [Field]) -> impl Iterator<Item = Value> + 'a {
    rows.iter().map(|row| {
        let values = fields.iter().map(|(name, field)| {
            (
                (*name).to_owned(),
                field_at(row, field).map_or_else(|| "".into(), to_typed_json),
            )
        });
        Value::Object(values.collect::<Map<_, _>>())
    })
}

/// Converts a value to the JSON form of RabbitMQ's tools: null becomes an empty string, and a table
/// becomes a list of `[name, type, value]`.
fn to_typed_json(value: &Value) -> Value {
    match value {
        Value::Null => "".into(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| json!([name, type_name(value), to_typed_json(value)]))
            .collect(),
        other => other.clone(),
    }
}

/// Guesses the AMQP type of a table value, because the API does not report types.
fn type_name(value: &Value) -> &'static str {
    let fits = |number: i64| i32::try_from(number).is_ok();
    match value {
        Value::Null => "void",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_f64() => "double",
        Value::Number(number) if number.as_i64().is_some_and(fits) => "signedint",
        Value::Number(_) => "long",
        Value::String(_) => "longstr",
        Value::Array(_) => "array",
        Value::Object(_) => "table",
    }
}

// rabbitmq: the brackets and each object on lines of their own
fn json_lines(rows: &[Value], fields: &[Field]) -> String {
    let objects: Vec<String> = objects(rows, fields).map(|row| row.to_string()).collect();
    format!("[\n{}\n]\n", objects.join("\n,"))
}

/// Formats a value as RabbitMQ's tools do, with lists and tables in Erlang syntax.
pub(super) fn format_value(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(items)) => {
            let items: Vec<_> = items.iter().map(|item| format_value(Some(item))).collect();
            format!("[{}]", items.join(", "))
        }
        Some(Value::Object(fields)) => {
            let pairs: Vec<_> = fields
                .iter()
                .map(|(key, value)| match value {
                    Value::String(text) => format!("{{\"{key}\",\"{text}\"}}"),
                    other => format!("{{\"{key}\",{}}}", format_value(Some(other))),
                })
                .collect();
            format!("[{}]", pairs.join(","))
        }
        Some(other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: Columns = Columns {
        names: &["name", "messages", "arguments"],
        paths: &[],
        defaults: &["name", "messages"],
    };

    fn shown(line: &str) -> String {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let command_line = CommandLine::parse(&words).expect("a command line");
        let rows = [
            json!({"name": "a", "messages": 1, "arguments": {"x-queue-type": "quorum", "x-n": 5}}),
            json!({"name": "b", "messages": 0, "arguments": {}}),
        ];
        let fields = COLUMNS.select(&command_line).expect("columns");
        text(&command_line, &rows, &fields).expect("text")
    }

    #[test]
    fn table_formatter_prints_headers_and_tabs() {
        assert_eq!(shown("x list_queues"), "name\tmessages\na\t1\nb\t0\n");
        assert_eq!(shown("x list_queues -s name"), "a\nb\n");
    }

    #[test]
    fn arguments_look_as_erlang_prints_them() {
        assert_eq!(
            shown("x list_queues --no-table-headers arguments"),
            "[{\"x-n\",5},{\"x-queue-type\",\"quorum\"}]\n[]\n"
        );
    }

    #[test]
    fn json_is_an_array_of_the_columns() {
        assert_eq!(
            shown("x list_queues --formatter json"),
            "[\n{\"messages\":1,\"name\":\"a\"}\n,{\"messages\":0,\"name\":\"b\"}\n]\n"
        );
    }

    #[test]
    fn json_formatter_prints_typed_tables_and_null_as_empty_string() {
        let arguments = json!({"x-max-length": 5, "x-queue-type": "quorum"});
        assert_eq!(
            to_typed_json(&arguments),
            json!([
                ["x-max-length", "signedint", 5],
                ["x-queue-type", "longstr", "quorum"]
            ])
        );
        assert_eq!(to_typed_json(&Value::Null), json!(""));
    }

    #[test]
    fn unknown_column_is_a_usage_error() {
        let command_line =
            CommandLine::parse(&["x".into(), "list_queues".into(), "bogus".into()]).expect("words");
        let refused = COLUMNS.select(&command_line).expect_err("unknown");
        assert_eq!(refused.code, EX_USAGE);
        assert!(
            refused
                .to_string()
                .contains("Info key(s) bogus are not supported")
        );
    }
}
