//! How ids and bytes enter a query for one row.

use std::hash::{DefaultHasher, Hasher};

use sha2::{Digest, Sha256};

/// Stands for the mark that identifies a statement's text, until that is complete. No name in PostgreSQL can contain it.
const MARK: char = '\0';

pub(crate) enum Parameter {
    Text(String),
    Bytes(Option<Vec<u8>>),
}

pub(crate) enum Inputs {
    /// In hexadecimal in its text. The query is then one message, which no pooler can split.
    Literal,
    /// As the parameters from `$2` on. `$1` identifies the text.
    Bound(Vec<Parameter>),
}

/// A finished query. It has parameters if it is to be prepared.
pub(crate) struct Query {
    pub(crate) sql: String,
    pub(crate) parameters: Option<Vec<Parameter>>,
}

impl Inputs {
    pub(crate) fn text(&mut self, text: &str) -> String {
        let Self::Bound(bound) = self else { return text_literal(text) };
        bound.push(Parameter::Text(text.into()));
        format!("${}", bound.len() + 1)
    }

    pub(crate) fn bytes(&mut self, bytes: Option<&[u8]>) -> String {
        let Self::Bound(bound) = self else { return bytes_literal(bytes) };
        bound.push(Parameter::Bytes(bytes.map(Into::into)));
        format!("${}", bound.len() + 1)
    }

    /// Returns `bytes`, and the condition that `stored` equals them.
    pub(crate) fn bytes_and_check(
        &mut self,
        bytes: Option<&[u8]>,
        stored: &str,
    ) -> (String, String) {
        let given = self.bytes(bytes);
        let check = match self {
            Self::Bound(_) => format!("{stored} IS NOT DISTINCT FROM {given}"),
            // A second literal would double the text.
            Self::Literal => {
                let hash = bytes_literal(bytes.map(Sha256::digest).as_ref().map(|hash| &hash[..]));
                format!("sha256({stored}) IS NOT DISTINCT FROM {hash}")
            }
        };
        (given, check)
    }

    /// Joins a query whose `start` ends with a condition, to which `guards` add more.
    ///
    /// sqlx names the statements of all connections alike, so behind a pooler it may execute another one. That one then
    /// fails, by a cast that PostgreSQL evaluates before it reads a row.
    pub(crate) fn finish(self, start: &str, guards: &str, end: &str) -> Query {
        let Self::Bound(mut bound) = self else {
            return Query { sql: format!("{start}{guards} {end}"), parameters: None };
        };
        let sql = format!(
            "{start} AND CASE WHEN $1 = '{MARK}' THEN true{guards} ELSE $1::bool END {end}"
        );
        let mut hasher = DefaultHasher::new();
        hasher.write(sql.as_bytes());
        // The server's error quotes it.
        let mark = format!(
            "nodeseal prepared statement {:x}, not for use behind a pooler",
            hasher.finish()
        );
        let sql = sql.replace(MARK, &mark);
        bound.insert(0, Parameter::Text(mark));
        Query { sql, parameters: Some(bound) }
    }
}

fn bytes_literal(bytes: Option<&[u8]>) -> String {
    let hex = bytes.map(base16ct::lower::encode_string);
    hex.map_or("NULL::bytea".into(), |hex| format!(r"E'\\x{hex}'::bytea"))
}

fn text_literal(text: &str) -> String {
    if text.is_ascii() {
        // A constant is quicker to plan, but other bytes depend on the server's encoding.
        return format!("E'{}'", String::from_iter(text.bytes().map(|it| format!(r"\x{it:02x}"))));
    }
    // The casts remove the function's collation "C", under which the id's index would not be used.
    format!("convert_from({}, 'UTF8')::cstring::text", bytes_literal(Some(text.as_bytes())))
}
