//! An audit file that is written on a disk with faults, and then edited by an attacker without the key.
//!
//! Three bytes choose the size at which it rotates, the file to edit and the number of steps. The steps follow, and
//! then the edit, whose inserted bytes are also the text of the events.
#![no_main]

use std::path::Path;

use libfuzzer_sys::fuzz_target;
use nodeseal::Result;
use nodeseal::audit::{Action, Event};
use nodeseal::audit_file::{AuditAnchor, AuditKey, FileSink};
use nodeseal::fs::{Loss, SimFs};
use nodeseal::fuzzing::{create_audit, open_audit, verify_audit};
use nodeseal::time::Time;
use nodeseal_fuzz::splice::{HEAD, splice};
use nodeseal_fuzz::step::Step;
use nodeseal_fuzz::take;
use serde_json::Value;

const PATH: &str = "/audit";
const END: &str = "/audit.end";
/// The length at which a string is truncated, in escaped bytes. Escaping turns a byte into six at most.
const MAX_TEXT: usize = 4096;

struct Writer {
    disk: SimFs,
    sink: Option<FileSink>,
    key: AuditKey,
    anchor: AuditAnchor,
    size: u64,
    /// The details of the events that were passed to the sink, and how many of them were acknowledged.
    details: Vec<String>,
    acknowledged: usize,
}

impl Writer {
    fn event(&mut self, text: &str) -> Event {
        let detail = format!("{} {text}", self.details.len());
        let mut event = Event::new(Action::Refused, Time::default());
        event.index = Some(self.details.len() as u64 / 2);
        event.detail = Some(detail.clone());
        self.details.push(detail);
        event
    }

    fn act(&mut self, Step { action, argument, .. }: Step, text: &str) -> Result<()> {
        let count = match action % 4 {
            0 | 1 => 1 + argument % 3,
            2 => 1,
            _ => return self.open(),
        };
        let text = if argument % 2 == 1 { text } else { "" };
        let events: Vec<Event> = (0..count).map(|_| self.event(text)).collect();
        let (sink, kept) = (self.sink.as_ref().expect("it is open"), &mut self.key);
        if action % 4 == 2 {
            sink.rekey(&events[0], |key| {
                *kept = AuditKey::from_bytes(key.expose())?;
                Ok(())
            })?;
        } else {
            sink.record_all(&events)?;
        }
        // An embedder saves the anchor only now and then.
        if argument < 0x80 {
            self.anchor = sink.anchor();
        }
        self.acknowledged = self.details.len();
        Ok(())
    }

    fn open(&mut self) -> Result<()> {
        self.sink = None;
        let sink = open_audit(&self.disk, PATH, &self.key, &self.anchor)?;
        self.sink = Some(sink.rotate_at(self.size));
        Ok(())
    }

    /// Opens the file on `disk`. No later fault may take back the events that it has.
    fn recover(&mut self, disk: SimFs) {
        self.disk = disk;
        self.open().expect("the file survives a fault");
        let found: Vec<Value> = self.files().iter().flat_map(|path| self.lines(path)).collect();
        assert!((self.acknowledged..=self.details.len()).contains(&found.len()), "{found:?}");
        for ((n, line), detail) in (1_u64..).zip(&found).zip(&self.details) {
            assert_eq!(line["n"].as_u64(), Some(n));
            assert!(stands_for(line["detail"].as_str().expect("a detail"), detail), "{line}");
        }
        self.details.truncate(found.len());
        self.acknowledged = found.len();
    }

    fn bytes(&self, path: &str) -> Vec<u8> {
        self.disk.read_file(Path::new(path)).expect("no file is deleted")
    }

    fn lines(&self, path: &str) -> Vec<Value> {
        let text = String::from_utf8(self.bytes(path)).expect("UTF-8");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// Returns the files with lines, oldest first. An interrupted rotation may have left a copy beside them.
    fn files(&self) -> Vec<String> {
        let current = self.lines(PATH).first().and_then(|line| line["file"].as_u64()).unwrap_or(1);
        (1..current).map(|n| format!("{PATH}.{n}")).chain([PATH.to_owned()]).collect()
    }

    fn tamper(&self, choice: usize, edit: &[u8]) {
        let mut files = self.files();
        files.push(END.to_owned());
        files.reverse();
        let path = files[choice % files.len()].as_str();
        let old = self.bytes(path);
        let new = splice(&old, &self.bytes(&files[choice / 16 % files.len()]), edit);
        let same_mark = |at: usize| new.get(at..at + 80) == old.get(..80);
        let unfinished = match path {
            PATH => new.strip_prefix(old.as_slice()).map(<[u8]>::len),
            // Opening has written the same mark to both sectors, and one is enough.
            END => (new.len() <= 1024 && (same_mark(0) || same_mark(512))).then_some(0),
            _ => (new == old).then_some(0),
        };
        self.disk.write_file(Path::new(path), &new).expect("a plain file");
        let verified = verify_audit(&self.disk, PATH, &self.key);
        let found = verified.as_ref().ok().map(|it| [it.lines, it.unfinished, it.deleted]);
        let expected = unfinished.map(|len| [self.acknowledged as u64, len as u64, 0]);
        assert_eq!(found, expected, "{path}: {verified:?}");
    }
}

/// Returns `true` if `found` is the text, or the beginning of a long text with the length of the rest.
fn stands_for(found: &str, text: &str) -> bool {
    found == text
        || found.rsplit_once("… (").is_some_and(|(kept, note)| {
            let rest = text.strip_prefix(kept).filter(|_| kept.len() * 6 >= MAX_TEXT);
            rest.is_some_and(|rest| note == format!("{} more bytes)", rest.len()))
        })
}

fuzz_target!(|data: &[u8]| {
    let mut rest = data;
    let [size, choice, count] = take(&mut rest);
    let (steps, edit) = rest.split_at(rest.len().min(usize::from(count % 12) * Step::LEN));
    let text = String::from_utf8_lossy(edit.get(HEAD..).unwrap_or_default());
    let (disk, size) = (SimFs::new(), u64::from(size) * 16);
    let key = AuditKey::from_bytes(&[7; 32]).expect("32 bytes");
    let sink = create_audit(&disk, PATH, &key).expect("a new disk").rotate_at(size);
    let (anchor, sink) = (sink.anchor(), Some(sink));
    let mut writer = Writer { disk, sink, key, anchor, size, details: Vec::new(), acknowledged: 0 };
    for step in Step::all(steps) {
        step.inject(&writer.disk, 40);
        step.acknowledged(writer.act(step, &text));
        if step.fault.is_some() {
            let disk = step.survivor(&writer.disk);
            writer.recover(disk);
        }
    }
    let disk = writer.disk.after_power_cut(Loss::Dropped, 0);
    writer.recover(disk);
    writer.tamper(usize::from(choice), edit);
});
