//! Tests of debug output.

use super::*;

#[test]
fn debug_output_shows_names_and_counts_and_no_plaintext() {
    let keyring = keyring();
    let keyspace = raft(&keyring);
    let shows = |value: &dyn core::fmt::Debug, text: &str| assert_eq!(format!("{value:?}"), text);
    let (log, streams) = (keyspace.log(), keyspace.streams());
    shows(&log, "Log { keyspace: \"raft\", .. }");
    shows(&keyspace.cells(), "Cells { keyspace: \"raft\", .. }");
    shows(&streams, "Streams { keyspace: \"raft\", .. }");
    let writer = streams.create("backup", std::io::Cursor::new(Vec::new())).unwrap();
    shows(&writer, "StreamWriter { len: 0, .. }");
    let in_flight = log.seal_in_place(entry(1, 1), Era::NONE, &mut [0; RECORD_OVERHEAD]).unwrap();
    shows(&in_flight, &format!("InFlight({})", keyring.status().deks[0].id));

    let mut batch = log.batch(LogId::START);
    let write = |out: &mut Plaintext<'_>| {
        out.extend_from_slice(b"secret");
        shows(out, "Plaintext(..)");
    };
    batch.push(entry(1, 1), write).unwrap();
    shows(&batch, "Batch { records: 1, .. }");
    shows(&batch.seal().unwrap(), "SealedBatch { records: 1, .. }");
}
