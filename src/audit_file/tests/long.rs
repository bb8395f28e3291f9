//! Strings of any length, which a refused requester can choose.

use super::*;
use crate::id::{NodeId, ServiceId, TaskId};

#[test]
fn every_line_that_is_written_is_read_whatever_its_texts() {
    let id = "i".repeat(64);
    let full = |text: &str| {
        let mut event = Event::new(Action::Refused, Time::from_nanos(u64::MAX));
        (event.index, event.version) = (Some(u64::MAX), Some(u64::MAX));
        event.secret = Some(SecretId::new(&id).unwrap());
        event.service = Some(ServiceId::new(&id).unwrap());
        event.task = Some(TaskId::new(&id).unwrap());
        event.node = Some(NodeId::new(&id).unwrap());
        event.by = text.to_owned();
        event.detail = Some(text.to_owned());
        event
    };
    for text in ["x", "\u{1}", "\"", "é", "𝄞", "\u{85}"] {
        let event = full(&text.repeat(1_200_000));
        let disk = SimFs::new();
        let sink = create(&disk).rotate_at(40_000);
        sink.record(&event).unwrap();
        sink.record_all([&event, &event, &event, &event]).unwrap();
        sink.record(&event).unwrap();
        let mut new = None;
        let keep = |key: &AuditKey| {
            new = Some(AuditKey::from_bytes(key.expose())?);
            Ok(())
        };
        sink.rekey(&event, keep).unwrap();
        sink.record(&event).unwrap();
        drop(sink);
        let key = new.unwrap();
        assert_eq!(FileSink::verify_on(&disk, &log(), &key, None).unwrap().lines, 8);
        drop(FileSink::open_on(Arc::new(disk.clone()), log(), &key, None).unwrap());

        for line in bytes(&disk, &log()).split_inclusive(|byte| *byte == b'\n') {
            assert!(line.len() <= line::MAX_LINE);
            let line: serde_json::Value = serde_json::from_slice(line).unwrap();
            for name in ["by", "detail"] {
                let (kept, left_out) = line[name].as_str().unwrap().split_once("… (").unwrap();
                let left_out: usize =
                    left_out.strip_suffix(" more bytes)").unwrap().parse().unwrap();
                assert!(kept.len() > 600 && kept.chars().all(|c| text.starts_with(c)));
                assert_eq!(kept.len() + left_out, event.by.len());
            }
        }
    }
    // Up to 4 KiB nothing is left out.
    let event = full(&"x".repeat(4096));
    let disk = SimFs::new();
    create(&disk).record(&event).unwrap();
    let line: serde_json::Value = serde_json::from_slice(&bytes(&disk, &log())).unwrap();
    assert_eq!(line["detail"], *event.detail.unwrap());
}
