//! The rows of an application's database in a snapshot. They are opened, because no other node has this node's row keys.
//!
//! `"\xffnodeseal-rows\0" · version 1 (0x01) · records · 0x00`

use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;

use super::MAX_PLAINTEXT;
use crate::error::Error;
use crate::keyring::RowKeys;
use crate::secret::SecretBytes;

/// No UTF-8 text begins like this.
const MARKER: &[u8; 15] = b"\xffnodeseal-rows\0";
const VERSION: u8 = 1;
const END: u8 = 0;
/// `table`, for the rows that follow. Before the first such record, the table's name is empty.
const TABLE: u8 = 1;
/// `name · value`
const ROW: u8 = 2;
/// The bytes that are allocated before the stream has shown that it has them.
const STEP: usize = 64 << 10;
/// The bytes of names and values, and the number of rows, at which a batch is sealed.
const BATCH: (usize, usize) = (32 << 10, 128);

/// Takes a stored row's table, name and sealed value.
type Put<'a> = dyn FnMut(&str, &[u8], &[u8]) -> io::Result<()> + 'a;

impl RowKeys {
    /// Writes stored rows into a snapshot, in a form that every node loads. Call it from an application's `save`.
    ///
    /// `rows` gets a function, and calls it with the table, the name and the sealed value of each row in the database. That
    /// function opens the row, so `to` gets plaintext, which a snapshot then seals as a whole. You may write other state to `to`
    /// before and after this call.
    ///
    /// # Errors
    ///
    /// Fails like `rows`, `to` and [`RowKeys::open`], also if `rows` has ignored such an error. A table's or a row's name over
    /// 1 GiB is an error too.
    ///
    /// # Examples
    ///
    /// ```
    /// use std::collections::BTreeMap;
    /// use std::io::{self, Read, Write};
    ///
    /// use nodeseal::keyring::RowKeys;
    ///
    /// type Table = BTreeMap<Vec<u8>, Vec<u8>>;
    ///
    /// fn save(keys: &RowKeys, table: &Table, to: &mut dyn Write) -> io::Result<()> {
    ///     keys.save_rows(to, |put| table.iter().try_for_each(|(name, sealed)| put("rows", name, sealed)))
    /// }
    ///
    /// fn load(keys: &RowKeys, from: &mut dyn Read) -> io::Result<Table> {
    ///     let mut table = Table::new();
    ///     keys.load_rows(from, |_table, name, sealed| {
    ///         table.insert(name.to_vec(), sealed.to_vec());
    ///         io::Result::Ok(())
    ///     })?;
    ///     Ok(table)
    /// }
    /// ```
    pub fn save_rows<E: From<io::Error>>(
        &self,
        to: &mut dyn Write,
        rows: impl FnOnce(&mut Put<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        // So that an empty database does not look like one whose rows are copied.
        Self::count_opened(MARKER.len());
        to.write_all(MARKER).and_then(|()| to.write_all(&[VERSION]))?;
        let (mut current, mut has_failed) = (String::new(), false);
        let mut write = |table: &str, name: &[u8], sealed: &[u8]| {
            let value = self.open(table, name, sealed)?;
            if table != current {
                write_record(to, TABLE, &[table.as_bytes()])?;
                table.clone_into(&mut current);
            }
            write_record(to, ROW, &[name, value.expose()])
        };
        rows(&mut |table, name, sealed| {
            write(table, name, sealed).inspect_err(|_| has_failed = true)
        })?;
        if has_failed {
            return Err(io::Error::other("a row was not saved, and its error was ignored").into());
        }
        Ok(to.write_all(&[END])?)
    }

    /// Reads what [`RowKeys::save_rows`] wrote on any node, and seals it for this node. Call it from an application's `load`.
    ///
    /// `put` gets the table, the name and the sealed value of each row, in the order in which they were saved. Commit them only
    /// once this call has succeeded. It reads nothing beyond the rows.
    ///
    /// Saved rows begin with the byte `0xff`, and no UTF-8 text does. If an earlier version of your program saved its rows as
    /// text, keep reading such snapshots and backups, and choose the reader by that first byte.
    ///
    /// # Errors
    ///
    /// Fails like `put`, `from` and [`RowKeys::seal`]. Otherwise the `io::Error` holds:
    ///
    /// - [`Error::Corrupted`] if `save_rows` has not written these bytes, or if they end early.
    /// - [`Error::Unsupported`] if a later version has written them.
    ///
    /// # Examples
    ///
    /// See [`RowKeys::save_rows`].
    pub fn load_rows<E: From<io::Error>>(
        &self,
        from: &mut dyn Read,
        mut put: impl FnMut(&str, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        read_head(from)?;
        // The rows of a batch share one draw of randomness, which costs more than sealing a short row.
        let (mut table, mut bytes, mut batch) = (String::new(), SecretBytes::new(), Vec::new());
        loop {
            let [kind] = read_array(from)?;
            if kind == ROW {
                batch.push([read_field(from, &mut bytes)?, read_field(from, &mut bytes)?]);
            }
            if !batch.is_empty()
                && (kind != ROW || bytes.len() >= BATCH.0 || batch.len() >= BATCH.1)
            {
                let rows =
                    Vec::from_iter(batch.drain(..).map(|row| row.map(|at| &bytes.expose()[at])));
                let sealed = self.seal_all(&table, &rows).map_err(io::Error::from)?;
                rows.iter()
                    .zip(sealed)
                    .try_for_each(|([name, _], sealed)| put(&table, name, &sealed))?;
                bytes.clear();
            }
            match kind {
                END => return Ok(()),
                TABLE => {
                    let name = read_field(from, &mut bytes)?;
                    let text = str::from_utf8(&bytes.expose()[name]);
                    text.map_err(|_| corrupted("the name of a saved table is not UTF-8"))?
                        .clone_into(&mut table);
                    bytes.clear();
                }
                ROW => {}
                _ => return Err(corrupted("the saved rows have an unknown record").into()),
            }
        }
    }
}

fn write_record(to: &mut dyn Write, kind: u8, fields: &[&[u8]]) -> io::Result<()> {
    to.write_all(&[kind])?;
    for field in fields {
        let len = u32::try_from(field.len()).ok().filter(|_| field.len() <= MAX_PLAINTEXT);
        let len = len.ok_or_else(|| Error::too_large("a name", field.len(), MAX_PLAINTEXT))?;
        to.write_all(&len.to_le_bytes())?;
        to.write_all(field)?;
    }
    Ok(())
}

fn read_head(from: &mut dyn Read) -> io::Result<()> {
    if read_array(from)? != *MARKER {
        return Err(corrupted("the snapshot's rows were not written by RowKeys::save_rows"));
    }
    match read_array(from)? {
        [VERSION] => Ok(()),
        [other] => Err(Error::unsupported("version of saved rows", other).into()),
    }
}

/// Appends a field to `to`, and returns its place there.
fn read_field(from: &mut dyn Read, to: &mut SecretBytes) -> io::Result<Range<usize>> {
    let len = usize::try_from(u32::from_le_bytes(read_array(from)?)).unwrap_or(usize::MAX);
    if len > MAX_PLAINTEXT {
        return Err(corrupted("a saved row is longer than 1 GiB"));
    }
    let place = to.len()..to.len() + len;
    for at in place.clone().step_by(STEP) {
        to.resize(place.end.min(at + STEP));
        read_exact(from, &mut to.expose_mut()[at..])?;
    }
    Ok(place)
}

fn read_array<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    read_exact(from, &mut bytes).map(|()| bytes)
}

fn read_exact(from: &mut dyn Read, bytes: &mut [u8]) -> io::Result<()> {
    from.read_exact(bytes).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => corrupted("the saved rows end early"),
        _ => error,
    })
}

fn corrupted(what: &'static str) -> io::Error {
    Error::corrupted(what).into()
}
