//! Converts between the bytes that a value is bound to and the text of its row's id.

/// The bytes that stand for a row's id. Values are bound to them, so the choice is permanent. [`Tables`](crate::Tables)
/// has an example.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdBytes {
    /// The id as PostgreSQL prints it: text in UTF-8, an integer in decimal, or a UUID in lower case with hyphens.
    Text,
    /// An integer as `i32::to_be_bytes`, whatever the column's width.
    BigEndian32,
    /// An integer as `i64::to_be_bytes`, whatever the column's width.
    BigEndian64,
    /// The 16 bytes of a UUID.
    Uuid,
}

/// The kind of an id column.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum IdType {
    Text,
    Integer,
    Uuid,
}

impl IdType {
    pub(crate) fn of(sql_type: &str, bytes: IdBytes) -> Option<Self> {
        use IdBytes::{BigEndian32, BigEndian64, Text, Uuid};
        match (sql_type, bytes) {
            ("text" | "varchar", Text) => Some(Self::Text),
            ("int2" | "int4" | "int8", Text | BigEndian32 | BigEndian64) => Some(Self::Integer),
            ("uuid", Text | Uuid) => Some(Self::Uuid),
            _ => None,
        }
    }

    pub(crate) const fn sql(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Integer => "int8",
            Self::Uuid => "uuid",
        }
    }
}

fn uuid_text(uuid: u128) -> String {
    let hex = format!("{uuid:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn uuid(text: &str) -> Option<u128> {
    u128::from_str_radix(&text.replace('-', ""), 16).ok()
}

impl IdBytes {
    /// Returns `None` unless `id` is exactly what [`IdBytes::bytes`] returns for that row.
    pub(crate) fn text(self, id: &[u8], of: IdType) -> Option<String> {
        let text = match (self, of) {
            (Self::Text, IdType::Text) => str::from_utf8(id).ok()?.replace('\0', ""),
            (Self::Text, IdType::Integer) => {
                str::from_utf8(id).ok()?.parse::<i64>().ok()?.to_string()
            }
            (Self::Text, IdType::Uuid) => uuid_text(uuid(str::from_utf8(id).ok()?)?),
            (Self::BigEndian32, _) => i32::from_be_bytes(id.try_into().ok()?).to_string(),
            (Self::BigEndian64, _) => i64::from_be_bytes(id.try_into().ok()?).to_string(),
            (Self::Uuid, _) => uuid_text(u128::from_be_bytes(id.try_into().ok()?)),
        };
        (self != Self::Text || text.as_bytes() == id).then_some(text)
    }

    pub(crate) fn bytes(self, text: String) -> Option<Vec<u8>> {
        Some(match self {
            Self::Text => text.into(),
            Self::BigEndian32 => text.parse::<i32>().ok()?.to_be_bytes().into(),
            Self::BigEndian64 => text.parse::<i64>().ok()?.to_be_bytes().into(),
            Self::Uuid => uuid(&text)?.to_be_bytes().into(),
        })
    }
}
