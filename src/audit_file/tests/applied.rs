//! Events of commands that are applied again after a restart.

use super::*;

/// The two events of each command up to this one.
fn events(upto: u64) -> Vec<Event> {
    let mut events = Vec::new();
    for n in 1..=upto {
        events.extend([event(n), Event { action: Action::Released, ..event(n) }]);
    }
    events
}

/// Index and action of each line, through all files; 0 where there is no index.
fn recorded(disk: &SimFs) -> Vec<(u64, String)> {
    let earlier = (1..9).filter_map(|n| disk.read_file(&earlier::name(&log(), n)));
    let text = earlier.chain([bytes(disk, &log())]).collect::<Vec<_>>().concat();
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let parsed = lines.map(|line| serde_json::from_slice::<serde_json::Value>(line).unwrap());
    parsed
        .map(|line| (line["index"].as_u64().unwrap_or(0), line["action"].as_str().unwrap().into()))
        .collect()
}

/// The power went between the two lines of the third command.
fn torn() -> SimFs {
    let disk = SimFs::new();
    let sink = create(&disk);
    sink.record_applied(&events(2)).unwrap();
    let mark = bytes(&disk, &end_mark::path(&log()));
    sink.record_applied(&events(3)).unwrap();
    drop(sink);
    let mut text = bytes(&disk, &log());
    let last = text.trim_ascii_end().iter().rposition(|byte| *byte == b'\n').unwrap();
    text.truncate(last + 9);
    disk.write_file(&log(), &text).unwrap();
    disk.write_file(&end_mark::path(&log()), &mark).unwrap();
    disk
}

#[test]
fn every_event_is_there_once_however_often_its_command_is_applied() {
    // In one file, and with each call in a file of its own.
    for size in [1 << 20, 1] {
        let disk = torn();
        let sink = open(&disk).unwrap().rotate_at(size);
        // What comes first may have no index.
        sink.record(&Event::new(Action::UnlockFailed, Time::from_seconds(1))).unwrap();
        for upto in [3, 3, 4] {
            sink.record_applied(&events(upto)).unwrap();
        }
        drop(sink);
        let sink = open(&disk).unwrap().rotate_at(size);
        sink.record_applied(&events(4)).unwrap();
        let expected =
            events(4).into_iter().map(|it| (it.index.unwrap(), it.action.name().to_owned()));
        let mut expected: Vec<_> = expected.collect();
        expected.insert(5, (0, "unlock.fail".to_owned()));
        assert_eq!(recorded(&disk), expected);
    }
}

#[test]
fn the_last_index_is_known_in_a_file_without_one() {
    let disk = SimFs::new();
    let sink = create(&disk).rotate_at(1);
    sink.record_applied(&events(3)).unwrap();
    for _ in 0..3 {
        sink.record(&Event::new(Action::PayloadOpened, Time::from_seconds(1))).unwrap();
    }
    drop(sink);
    assert_eq!(open(&disk).unwrap().last_index(), Some(3));
}
