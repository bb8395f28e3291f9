//! The value of `--format`.

use core::str::FromStr;

/// The output format of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Format {
    Table,
    /// One object per line.
    Json,
    /// A line for each row; with a heading, and in columns, for `table …`.
    Template {
        table: bool,
        parts: Vec<Part>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Part {
    Text(String),
    Field(String),
    /// `{{json .}}`
    Row,
}

impl FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected table, json, or a template with {{.FIELD}} or {{json .}}";
        match text.trim() {
            "table" => return Ok(Self::Table),
            "json" => return Ok(Self::Json),
            _ => {}
        }
        let (table, mut rest) = match text.strip_prefix("table ") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        let mut parts = Vec::new();
        while let Some((before, behind)) = rest.split_once("{{") {
            let (inside, behind) = behind.split_once("}}").ok_or(EXPECTED)?;
            let inside = inside.trim();
            parts.push(plain(before));
            parts.push(match (inside.strip_prefix('.'), inside.strip_prefix("json")) {
                (Some(name), _) if !name.is_empty() => Part::Field(name.to_owned()),
                (_, Some(of)) if of.trim() == "." => Part::Row,
                _ => return Err(EXPECTED),
            });
            rest = behind;
        }
        if parts.is_empty() {
            return Err(EXPECTED);
        }
        parts.push(plain(rest));
        Ok(Self::Template { table, parts })
    }
}

/// Shells pass `\t` and `\n` on as they are typed.
fn plain(text: &str) -> Part {
    Part::Text(text.replace(r"\t", "\t").replace(r"\n", "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_read_as_docker_reads_them() {
        let field = |name: &str| Part::Field(name.to_owned());
        let text = |text: &str| Part::Text(text.to_owned());
        let parts = |of: &str| match of.parse() {
            Ok(Format::Template { table, parts }) => (table, parts),
            other => unreachable!("{other:?}"),
        };
        let two = vec![text(""), field("ID"), text("\t"), field("Name"), text("")];
        assert_eq!(parts(r"table {{.ID}}\t{{ .Name }}"), (true, two.clone()));
        assert_eq!(parts("{{.ID}}\t{{.Name}}"), (false, two));
        assert_eq!(parts("x{{json .}}"), (false, vec![text("x"), Part::Row, text("")]));
        for wrong in ["", "jsn", "{{.ID", "{{.}}", "{{ID}}", "{{range .}}", "{{json .ID}}"] {
            assert!(wrong.parse::<Format>().is_err(), "{wrong}");
        }
    }
}
