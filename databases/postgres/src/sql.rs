//! The queries, for any client. Ids travel as text, and values as `bytea`.
//!
//! Queries for a single row take them through [`Inputs`], and return bytes in hexadecimal, whatever `bytea_output` is.

use nodeseal::data_keys::{DatabaseResult, HEAD_LEN, RowChange, STAMP_LEN};

use crate::id::{IdBytes, IdType};
use crate::inputs::{Inputs, Query};
use crate::tables::Column;

/// The start of sealed data, in base64.
pub(crate) const MARKER: &str = "wW5zZWH/";
/// The same in hexadecimal, which PostgreSQL stores behind `\x` if `bytea` is assigned to a text column.
pub(crate) const HEX_MARKER: &str = "c16e736561ff";
const RAW_MARKER: &[u8] = b"\xc1nsea\xff";
const PAGE_ROWS: usize = 1000;
/// A page ends with the row that reaches this size.
const PAGE_BYTES: usize = 4 << 20;

/// Describes the table `$1` with the id `$2` and the value `$3`, as [`Described`]. A view could hide rows.
pub(crate) const DESCRIBE: &str = "
    SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname),
        (SELECT typname::text FROM pg_type WHERE oid = i.atttypid),
        (SELECT typname::text FROM pg_type WHERE oid = v.atttypid),
        ARRAY[i.atttypmod - 4, v.atttypmod - 4],
        i.attnotnull
            AND EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisunique AND indisvalid
                AND indnkeyatts = 1 AND indkey[0] = i.attnum AND indpred IS NULL)
            AND NOT EXISTS (SELECT FROM pg_collation WHERE oid = i.attcollation AND NOT collisdeterministic)
            AND (c.relkind = 'p' OR NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid)),
        NOT v.attnotnull,
        i.attidentity <> 'a' AND i.attgenerated = ''
            AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
                AND attnum NOT IN (i.attnum, v.attnum) AND attnotnull AND NOT atthasdef AND attidentity = '')
    FROM pg_class c
    JOIN pg_attribute i ON i.attrelid = c.oid AND i.attname = $2
    JOIN pg_attribute v ON v.attrelid = c.oid AND v.attname = $3 AND v.attnum <> i.attnum
    WHERE c.oid = to_regclass($1) AND c.relkind IN ('r', 'p')";

pub(crate) type Described = (String, String, String, [i32; 2], bool, bool, bool);

pub(crate) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the start of a transaction that fails on a standby, and wherever a policy would hide a row.
pub(crate) fn begin(role: Option<&str>) -> String {
    let role = role.map(|role| format!("; SET LOCAL ROLE {}", quote(role))).unwrap_or_default();
    format!("BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE; SET LOCAL row_security = off{role}")
}

/// The form in which a swap names a row's old bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Old {
    Absent,
    Bytes,
    /// For a sealed value that is skipped while another transaction has locked its row.
    BytesUnlessLocked,
    /// For plaintext, which must stay out of the server's log.
    Hash,
}

/// A column as the catalog describes it. Names are quoted.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) name: String,
    id: String,
    pub(crate) value: String,
    pub(crate) id_type: IdType,
    id_bytes: IdBytes,
    pub(crate) is_text: bool,
    /// The limits of `varchar` for the id and the value.
    widths: [usize; 2],
    is_nullable: bool,
    /// An id and a value suffice for a new row.
    pub(crate) is_insertable: bool,
}

impl Table {
    pub(crate) fn new(column: &Column, described: Option<Described>) -> DatabaseResult<Self> {
        let (id, value, id_bytes) = (quote(&column.id), quote(&column.value), column.id_bytes);
        let (name, id_type, value_type, widths, is_key, is_nullable, is_insertable) = described.ok_or_else(|| {
            format!("there is no table {} with the columns {id} and {value}: create it, or correct the names", quote(&column.table))
        })?;
        if !is_key {
            return Err(format!("{name}.{id} does not identify a row: make it NOT NULL and unique, with a deterministic collation").into());
        }
        if !matches!(&*value_type, "bytea" | "text" | "varchar") {
            return Err(format!("{name}.{value} is {value_type}: make it bytea or text").into());
        }
        let id_type = IdType::of(&id_type, id_bytes).ok_or_else(|| {
            format!("{name}.{id} is {id_type}, which IdBytes::{id_bytes:?} does not cover")
        })?;
        let widths = widths.map(|width| usize::try_from(width).unwrap_or(usize::MAX));
        let is_text = value_type != "bytea";
        Ok(Self { name, id, value, id_type, id_bytes, is_text, widths, is_nullable, is_insertable })
    }

    pub(crate) fn id_text(&self, id: &[u8]) -> DatabaseResult<String> {
        let text = self.id_bytes.text(id, self.id_type);
        text.filter(|text| text.chars().count() <= self.widths[0])
            .ok_or_else(|| self.wrong_id().into())
    }

    pub(crate) fn id_bytes(&self, text: String) -> DatabaseResult<Vec<u8>> {
        self.id_bytes.bytes(text).ok_or_else(|| self.wrong_id().into())
    }

    fn wrong_id(&self) -> String {
        let Self { name, id, id_bytes, .. } = self;
        format!(
            "an id does not fit {name}.{id}, or is not exactly as IdBytes::{id_bytes:?} describes"
        )
    }

    pub(crate) fn check_len(&self, len: usize) -> DatabaseResult<()> {
        if len.div_ceil(3) * 4 > self.widths[1] {
            return Err(format!("{}.{} is too narrow: make it text", self.name, self.value).into());
        }
        Ok(())
    }

    /// Returns the bytes of a column's value. Text that is not sealed data stays as it is.
    fn decoded(&self, value: &str) -> String {
        if !self.is_text {
            return value.to_owned();
        }
        let line = format!("replace({value} COLLATE \"C\", chr(10), '')");
        format!(
            "CASE WHEN {line} ~ '^{MARKER}[A-Za-z0-9+/]*=?=?$' AND length({line}) % 4 = 0
            THEN decode({value}, 'base64')
            WHEN {line} ~ '^.x{HEX_MARKER}([0-9a-f][0-9a-f])*$' THEN decode(substr({value}, 3), 'hex')
            ELSE convert_to({value}, 'UTF8') END"
        )
    }

    fn encoded(&self, bytes: &str) -> String {
        if !self.is_text {
            return bytes.to_owned();
        }
        format!(
            "(SELECT CASE WHEN encode(substring(b FOR 6), 'base64') = '{MARKER}'
            THEN replace(encode(b, 'base64'), chr(10), '') ELSE convert_from(b, 'UTF8') END
            FROM (SELECT {bytes}) given (b))"
        )
    }

    fn bytes(&self) -> String {
        self.decoded(&format!("t.{}", self.value))
    }

    /// Reads only the start of the value, because stored keys grow to hundreds of kilobytes.
    fn stamp(&self) -> String {
        let start = format!("substring(t.{} FOR {})", self.value, STAMP_LEN.div_ceil(3) * 4);
        format!("substring({} FOR {STAMP_LEN})", self.decoded(&start))
    }

    fn has_id(&self, text: &str) -> String {
        format!("t.{} = {text}::{}", self.id, self.id_type.sql())
    }

    fn row(&self, inputs: &mut Inputs, id: &str) -> String {
        format!("FROM {} t WHERE {}", self.name, self.has_id(&inputs.text(id)))
    }

    pub(crate) fn get(&self, mut inputs: Inputs, id: &str) -> Query {
        let select =
            format!("SELECT encode({}, 'hex') {}", self.bytes(), self.row(&mut inputs, id));
        inputs.finish(&select, "", "")
    }

    /// Locks a row until the commit, and reads it. If it begins with `stamp`, it reads only that.
    pub(crate) fn lock(&self, mut inputs: Inputs, id: &str, stamp: Option<&[u8]>) -> Query {
        let (found, stamp, bytes, row) =
            (self.stamp(), inputs.bytes(stamp), self.bytes(), self.row(&mut inputs, id));
        let select = format!(
            "SELECT encode(CASE WHEN {found} = {stamp} THEN {stamp} ELSE {bytes} END, 'hex') {row}"
        );
        inputs.finish(&select, "", "FOR SHARE")
    }

    /// Takes the id before the page, or NULL for the first page.
    pub(crate) fn page(&self, is_first: bool) -> String {
        let Self { name, id, value, .. } = self;
        let follows = if is_first {
            "$1 IS NULL".into()
        } else {
            format!("t.{id} > $1::{}", self.id_type.sql())
        };
        format!(
            "SELECT p.id::text, {} FROM (
                SELECT *, sum(octet_length(value)) OVER (ORDER BY id ROWS UNBOUNDED PRECEDING) AS size FROM (
                    SELECT t.{id} AS id, t.{value} AS value FROM {name} t
                    WHERE {follows} AND t.{value} IS NOT NULL ORDER BY t.{id} LIMIT {PAGE_ROWS}) r) p
            WHERE size - octet_length(value) < {PAGE_BYTES} ORDER BY p.id",
            self.decoded("p.value"),
        )
    }

    /// Returns the condition that a row begins with `stamp`. It locks that row until the commit.
    pub(crate) fn guard(&self, inputs: &mut Inputs, id: &str, stamp: &[u8]) -> String {
        let (row, found, stamp) = (self.row(inputs, id), self.stamp(), inputs.bytes(Some(stamp)));
        format!(" AND EXISTS (SELECT {row} AND {found} = {stamp} FOR SHARE)")
    }

    /// It is one statement, so if a trigger alters the id or the bytes, it fails by a division by zero. Unless it
    /// `overwrites`, it skips a row that has another head than `old`. What is not sealed has none.
    pub(crate) fn put(
        &self,
        mut inputs: Inputs,
        row: &str,
        RowChange { old, new, .. }: &RowChange,
        overwrites: bool,
        guards: &str,
    ) -> Query {
        let Self { name, id, value, .. } = self;
        let unchanged = if overwrites {
            "true".to_owned()
        } else {
            // Other bytes may be plaintext, which even a hash would give away.
            let sealed = old.as_deref().filter(|old| old.starts_with(RAW_MARKER));
            let head = inputs.bytes(sealed.map(|old| &old[..old.len().min(HEAD_LEN)]));
            let start = format!("substring({} FOR {HEAD_LEN})", self.bytes());
            let marker = format!("position(decode('{HEX_MARKER}', 'hex') IN {start})");
            let found = format!("CASE WHEN {marker} = 1 THEN {start} END");
            format!("{found} IS NOT DISTINCT FROM {head}")
        };
        let (new, is_whole) = inputs.bytes_and_check(new.as_deref(), &self.bytes());
        let (row, new) = (inputs.text(row), self.encoded(&new));
        let check = format!("RETURNING 1 / ({is_whole} AND t.{id}::text = {row})::int");
        if self.is_insertable {
            let id_type = self.id_type.sql();
            inputs.finish(
                &format!("INSERT INTO {name} AS t ({id}, {value}) SELECT {row}::{id_type}, {new} WHERE true"),
                guards,
                &format!("ON CONFLICT ({id}) DO UPDATE SET {value} = excluded.{value} WHERE {unchanged} {check}"),
            )
        } else {
            let has_id = self.has_id(&row);
            let update =
                format!("UPDATE {name} t SET {value} = {new} WHERE {has_id} AND {unchanged}");
            inputs.finish(&update, guards, &check)
        }
    }

    /// Takes arrays of ids, of old and of new bytes. Returns the number of changed rows, and whether
    /// all hold their new bytes.
    pub(crate) fn swap(&self, old: Old, gets_value: bool, guards: &str) -> String {
        let Self { name, id, value, .. } = self;
        let (new, bytes) = (self.encoded("n.new"), self.bytes());
        let compared = if old == Old::Hash { &format!("sha256({bytes})") } else { &bytes };
        let rows = "unnest($1, $2, $3) n (id, old, new)";
        let has_id = self.has_id("n.id");
        let mut matches = format!("{has_id} AND {compared} IS NOT DISTINCT FROM n.old{guards}");
        if old == Old::BytesUnlessLocked {
            matches += &format!(
                " AND EXISTS (SELECT FROM {name} t WHERE {has_id} FOR NO KEY UPDATE SKIP LOCKED)"
            );
        }
        let write = if old == Old::Absent && self.is_insertable {
            format!(
                "INSERT INTO {name} AS t ({id}, {value}) SELECT n.id::{}, {new} FROM {rows} WHERE true{guards}
                ON CONFLICT ({id}) DO UPDATE SET {value} = excluded.{value} WHERE t.{value} IS NULL
                RETURNING {bytes} IS NOT DISTINCT FROM $3[array_position($1, t.{id}::text)]",
                self.id_type.sql(),
            )
        } else if gets_value || self.is_nullable {
            format!(
                "UPDATE {name} t SET {value} = {new} FROM {rows} WHERE {matches}
                RETURNING {bytes} IS NOT DISTINCT FROM n.new"
            )
        } else {
            format!("DELETE FROM {name} t USING {rows} WHERE {matches} RETURNING true")
        };
        format!("WITH w (whole) AS ({write}) SELECT count(*), bool_and(whole) IS NOT false FROM w")
    }
}
