//! Inspection reports. The text and JSON forms show the same fields under the same names.

use std::fmt::Write as _;

use serde_json::{Map, Value, json};
use sunstar_cli::table::render;

#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) sections: Vec<ReportSection>,
}

/// The report section for one file or directory.
#[derive(Debug, Default)]
pub(super) struct ReportSection {
    /// The file or directory, relative to the inspected path.
    name: String,
    fields: Vec<(&'static str, Value)>,
    tables: Vec<Table>,
    /// Descriptions of the damage found, one sentence each.
    damage: Vec<String>,
    /// Descriptions of anomalies in the inspected files that do not count as damage.
    notes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Table {
    /// The table's JSON key, a plural noun such as `batches`.
    pub(super) name: &'static str,
    pub(super) columns: &'static [&'static str],
    pub(super) rows: Vec<Vec<Value>>,
}

impl Report {
    pub(super) fn is_intact(&self) -> bool {
        self.sections.iter().all(|part| part.damage.is_empty())
    }

    pub(super) fn to_json(&self, path: &str) -> String {
        let parts: Vec<Value> = self.sections.iter().map(ReportSection::to_json).collect();
        format!("{}\n", json!({ "path": path, "sound": self.is_intact(), "parts": parts }))
    }

    /// Renders the report as text with aligned columns.
    pub(super) fn to_text(&self) -> String {
        let parts: Vec<String> = self.sections.iter().map(ReportSection::to_text).collect();
        let damage: usize = self.sections.iter().map(|part| part.damage.len()).sum();
        let summary = match damage {
            0 => "sound".to_owned(),
            1 => "DAMAGED in one place".to_owned(),
            count => format!("DAMAGED in {count} places"),
        };
        format!("{}\n{summary}\n", parts.join("\n"))
    }
}

impl ReportSection {
    pub(super) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    pub(super) fn add_field(&mut self, name: &'static str, value: impl Into<Value>) {
        self.fields.push((name, value.into()));
    }

    pub(super) fn add_table(&mut self, table: Table) {
        self.tables.push(table);
    }

    pub(super) fn add_damage(&mut self, message: &impl ToString) {
        self.damage.push(message.to_string());
    }

    /// Adds a note about an anomaly in the inspected files that does not count as damage.
    pub(super) fn add_note(&mut self, message: &impl ToString) {
        self.notes.push(message.to_string());
    }

    fn to_json(&self) -> Value {
        let mut object = Map::new();
        object.insert("name".to_owned(), self.name.as_str().into());
        for (name, value) in &self.fields {
            object.insert((*name).to_owned(), value.clone());
        }
        for table in &self.tables {
            object.insert(table.name.to_owned(), table.to_json());
        }
        object.insert("notes".to_owned(), self.notes.clone().into());
        object.insert("damage".to_owned(), self.damage.clone().into());
        object.into()
    }

    fn to_text(&self) -> String {
        let mut text = format!("{}\n", self.name);
        let width = self.fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, value) in &self.fields {
            let name = name.replace('_', " ");
            writeln!(text, "  {name:<width$}  {}", format_value(value))
                .expect("a string takes all");
        }
        for table in self.tables.iter().filter(|table| !table.rows.is_empty()) {
            text.push('\n');
            text.push_str(&table.to_text());
        }
        for note in &self.notes {
            writeln!(text, "  note: {note}").expect("a string takes all");
        }
        for damage in &self.damage {
            writeln!(text, "  DAMAGE: {damage}").expect("a string takes all");
        }
        text
    }
}

impl Table {
    fn to_json(&self) -> Value {
        let named = |row: &Vec<Value>| {
            let pairs = self.columns.iter().zip(row);
            pairs.map(|(name, value)| ((*name).to_owned(), value.clone())).collect::<Map<_, _>>()
        };
        self.rows.iter().map(|row| Value::from(named(row))).collect()
    }

    fn to_text(&self) -> String {
        let heads = self.columns.iter().map(|name| name.replace('_', " ").to_uppercase());
        let rows = self.rows.iter().map(|row| row.iter().map(format_value).collect());
        let lines: Vec<Vec<String>> = std::iter::once(heads.collect()).chain(rows).collect();
        render(&lines).split_inclusive('\n').flat_map(|line| ["  ", line]).collect()
    }
}

fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Bool(yes) => if *yes { "yes" } else { "no" }.to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) if values.is_empty() => "none".to_owned(),
        Value::Array(values) => values.iter().map(format_value).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}
