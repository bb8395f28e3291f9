//! Damage, and the runbook's way out of it.

use super::*;

const CHANGE: &str = "node update node --label-add seen";
const REPAIR: &str = "store repair --dir data/log --keys data/keys --name cluster";
const SALVAGE: &str = "backup --salvage salvaged";

impl Operator {
    /// Returns one of the store's files that hold something, most often a segment.
    fn victim(&mut self) -> String {
        let kinds = [
            ("data/log", ".wal"),
            ("data/log", ".wal"),
            ("data/log", ""),
            ("data/keys", ""),
            ("data", ""),
        ];
        let (dir, end) = self.rng.choice(kinds).unwrap();
        let mut files = self.place.files(dir, end);
        files.retain(|file| self.place.used(file) > 0);
        self.rng.choice(files).unwrap()
    }

    pub(super) fn bad_bit(&mut self) {
        // A kill may have left a file without its spare.
        self.must(CHANGE);
        let in_backup = self.rng.usize(..5) == 0 && self.nightly().is_some();
        let file = if in_backup { NIGHTLY.to_owned() } else { self.victim() };
        let (at, bit) = (self.rng.usize(..self.place.used(&file)), self.rng.u8(..8));
        self.transcript.push(format!("flipped bit {bit} at {at} of {file}\n"));
        self.backups.remove(&self.place.read(&file));
        self.place.flip(&file, at, bit);
        if in_backup {
            self.damaged.insert(self.place.read(&file));
            return;
        }
        if file.strip_prefix("data/audit.log.").is_some_and(|it| it.parse::<u32>().is_ok()) {
            // No restart mends an archived audit file, so the command says to move it away.
            assert!(!self.succeeds("audit verify"), "damage goes unreported");
            self.place.shell("rm data/audit.log.[0-9]*");
        }
        self.flips += 1;
        assert!(self.recover() <= self.flips, "one bit costs several secrets");
    }

    pub(super) fn bad_sectors(&mut self) {
        self.must(CHANGE);
        self.must("payload-key rotate");
        let (file, line) = (self.victim(), self.keyed(SALVAGE));
        let output = self.place.unreadable(&file, "error=EIO", &line);
        self.noted(&format!("{line} [{file} is unreadable]"), output);
        // The snapshot and its spare have every secret, so none may be missing.
        self.restore_salvage();
    }

    /// Puts back the log from before the last backup, and works on until the store is ahead of that again.
    pub(super) fn older_log(&mut self) {
        self.must(CHANGE);
        self.place.shell("cp -a data/log older");
        self.create_secret();
        self.back_up();
        self.check_backups();
        self.place.shell("rm -r data/log; mv older data/log");
        self.transcript.push("put back an older log\n".to_owned());
        assert!(self.recover() <= 1 + self.flips, "an older log costs older secrets");
        self.create_secret();
        self.back_up();
    }

    /// Puts back the key file from before a rotation. A job runs with either key before the operator notices.
    pub(super) fn older_key_file(&mut self) {
        let (older, key) = (self.place.read("data/keys/node.keys"), self.belief.key.clone());
        self.rotate();
        self.must(CHANGE);
        self.place.write("data/keys/node.keys", &older);
        self.risk(&format!("{CHANGE} --unlock-key-file {key}"));
        assert!(
            text(&self.run(CHANGE).stderr).contains("node.keys.spare"),
            "the spare is not named"
        );
        self.place.shell("mv data/keys/node.keys away");
        self.place.ok("keys restore --dir data/keys");
        self.must(CHANGE);
    }

    /// Follows the runbook until the store takes changes. Returns the number of secrets whose loss was reported.
    fn recover(&mut self) -> usize {
        if self.succeeds(CHANGE) && self.succeeds("audit verify") {
            return 0;
        }
        if self.succeeds(&format!("{REPAIR} --dry-run")) {
            self.insist(&format!("{REPAIR} --accept"));
            // An acknowledged secret is in the audit file, so its loss must stop the store until that is restarted.
            if self.succeeds("audit verify") && self.succeeds(CHANGE) {
                return 0;
            }
            self.insist("audit restart");
            self.must(CHANGE);
        } else {
            let is_whole = self.succeeds(SALVAGE);
            self.restore_salvage();
            if is_whole {
                return 0;
            }
        }
        let (state, before) = (self.state(), self.belief.secrets.len());
        self.belief.secrets.retain(|name| oracle::holds(&state, name));
        before - self.belief.secrets.len()
    }

    fn restore_salvage(&mut self) {
        assert!(self.place.path("salvaged").exists(), "the salvage saved nothing");
        let keeps_keys = self.rng.bool();
        self.restore("salvaged", keeps_keys);
        self.place.shell("rm salvaged");
    }

    fn restore(&mut self, file: &str, keeps_keys: bool) {
        self.place.shell("rm -r data");
        let new = (!keeps_keys).then(|| self.name("key"));
        let keys =
            new.as_ref().map_or_else(|| "--keep-keys".to_owned(), |new| format!("--to {new}"));
        let line = format!("restore {file} --data-dir data {keys}");
        if !self.risk(&line) {
            self.run(&line);
        }
        if let Some(new) = new {
            self.switch_to(new);
            self.belief.revoked.extend(self.belief.recovery.take());
        }
        self.belief.revoked.extend(self.belief.passphrase.take());
        self.must(CHANGE);
    }

    fn nightly(&self) -> Option<Belief> {
        self.backups.get(&fs::read(self.place.path(NIGHTLY)).ok()?).cloned()
    }

    /// The restored store keeps the backup's keys only if none of them was revoked since.
    pub(super) fn restore_nightly(&mut self) {
        let Some(then) = self.nightly().filter(|then| then.next.is_none()) else { return };
        let now = std::mem::replace(&mut self.belief, then);
        self.restore(NIGHTLY, now.key == self.belief.key && now.recovery == self.belief.recovery);
        let Belief { key, recovery, revoked, .. } = &mut self.belief;
        let all =
            now.revoked.into_iter().chain([now.key]).chain(now.passphrase).chain(now.recovery);
        revoked.extend(all.filter(|it| it != key && Some(it) != recovery.as_ref()));
    }
}
