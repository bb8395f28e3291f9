//! Lists as Docker's command prints them: tables, JSON and templates.

use nodeseal::console::{Shown, in_json};
use std::process::ExitCode;

use super::args::List;
use super::format::{Format, Part};
use super::table;
use crate::fail::{Failure, Result};
use crate::stdio;

/// A field of a list: its name in JSON and in templates, and its heading.
pub(super) struct Field {
    name: &'static str,
    heading: &'static str,
    in_table: bool,
}

/// A field that is a column of the table.
pub(super) const fn column(name: &'static str, heading: &'static str) -> Field {
    Field { name, heading, in_table: true }
}

/// A field that is in JSON and in templates only.
pub(super) const fn hidden(name: &'static str, heading: &'static str) -> Field {
    Field { name, heading, in_table: false }
}

/// Prints a list. The first field identifies each row.
pub(super) fn print<const N: usize>(
    list: &List,
    fields: &[Field; N],
    rows: &[[String; N]],
) -> Result<ExitCode> {
    let mut text = String::new();
    let mut line = |line: &str| text.extend([line, "\n"]);
    match &list.format {
        Format::Table if list.quiet => {
            rows.iter().flat_map(|row| row.first()).for_each(|id| line(id))
        }
        Format::Table => {
            let shown = |cells: &[String; N]| {
                let cells = fields.iter().zip(cells).filter(|(field, _)| field.in_table);
                cells.map(|(_, cell)| Shown(cell).to_string()).collect()
            };
            let headings = fields.each_ref().map(|field| field.heading.to_owned());
            let rows: Vec<Vec<String>> = [&headings].into_iter().chain(rows).map(shown).collect();
            text = table::table(&rows);
        }
        Format::Json => {
            for row in rows {
                line(&json(fields, row)?);
            }
        }
        Format::Template { table, parts } => {
            let mut lines = Vec::new();
            if *table {
                let headings = fields.each_ref().map(|field| field.heading.to_owned());
                lines.push(filled(parts, fields, &headings)?);
            }
            for row in rows {
                lines.push(filled(parts, fields, row)?);
            }
            if *table {
                let cells = |line: &String| line.split('\t').map(str::to_owned).collect();
                text = table::table(&lines.iter().map(cells).collect::<Vec<_>>());
            } else {
                lines.iter().for_each(|one| line(one));
            }
        }
    }
    stdio::write_out(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn filled<const N: usize>(
    parts: &[Part],
    fields: &[Field; N],
    row: &[String; N],
) -> Result<String> {
    let mut line = String::new();
    for part in parts {
        match part {
            Part::Text(text) => line += text,
            Part::Row => line += &json(fields, row)?,
            Part::Field(name) => {
                let cell = fields.iter().zip(row).find(|(field, _)| field.name == name);
                let (_, cell) = cell.ok_or_else(|| {
                    let names: Vec<_> = fields.iter().map(|field| field.name).collect();
                    Failure::Usage(format!(
                        "unknown field .{name} in --format: use one of .{}",
                        names.join(", .")
                    ))
                })?;
                line += &Shown(cell).to_string();
            }
        }
    }
    Ok(line)
}

fn json<const N: usize>(fields: &[Field; N], row: &[String; N]) -> Result<String> {
    let cells = fields.iter().zip(row).map(|(field, cell)| (field.name, cell));
    let object: std::collections::BTreeMap<_, _> = cells.collect();
    serde_json::to_string(&object).map(|text| in_json(&text)).map_err(stdio::not_json)
}
