//! Key changes. The operator goes by exit codes and by `status`.

use super::*;

impl Operator {
    /// Returns the name of a new key, and the option that saves it, or fails to.
    fn destination(&mut self) -> (String, String) {
        let new = self.name("key");
        let option = match self.rng.usize(..12) {
            0 => format!("--to-command 'tee missing/{new} | cksum'"),
            1 | 2 => format!("--to-command 'umask 77; set -C; cat >{new}'"),
            _ => format!("--to {new}"),
        };
        self.belief.next = Some(new.clone());
        (new, option)
    }

    /// Lets a scheduled job run before the operator is back. It may be refused.
    fn meanwhile(&mut self) {
        match self.rng.usize(..4) {
            0 => self.create_secret(),
            1 => drop(self.run(&format!("backup {NIGHTLY}"))),
            _ => {}
        }
        self.check_backups();
    }

    pub(super) fn switch_to(&mut self, new: String) {
        let old = std::mem::replace(&mut self.belief.key, new);
        self.belief.revoked.extend((!old.is_empty()).then_some(old));
        self.belief.next = None;
    }

    fn confirm(&mut self, new: String) {
        let line = format!("unlock-key confirm --new-key-file {new}");
        if !self.risk(&line) {
            self.meanwhile();
            if !self.succeeds(&line) {
                self.must(&format!("{line} --unlock-key-file {new}"));
            }
        }
        self.switch_to(new);
    }

    /// Adds a pending key, and returns it. `with` are the options that open the store.
    fn add_pending(&mut self, with: &str) -> String {
        for _ in 0..20 {
            let (new, to) = self.destination();
            if self.risk(&format!("unlock-key rotate {to} {with}")) {
                return new;
            }
            self.meanwhile();
            if with.is_empty() && has_duty(&self.status().unwrap(), "confirm-unlock-key") {
                return new;
            }
        }
        panic!("the store never gets a new key");
    }

    pub(super) fn rotate(&mut self) {
        let stolen = self.deks();
        let mut new = self.add_pending("");
        match (self.rng.usize(..4), self.belief.passphrase.clone()) {
            (0, _) => {
                if !self.risk("unlock-key withdraw") {
                    self.run("unlock-key withdraw");
                }
                self.belief.revoked.extend(self.belief.next.take());
                return;
            }
            (1, Some(phrase)) => {
                let lost = new;
                new = self.add_pending(&format!("--passphrase-file {phrase}"));
                self.belief.revoked.insert(lost);
            }
            _ => {}
        }
        self.confirm(new);
        self.check_renewed(&stolen);
    }

    /// Runs a command that switches to a new key at once. `is_due` says if `status` asks for it again.
    fn replace_key(&mut self, command: &str, is_due: fn(&Value) -> bool) {
        for _ in 0..20 {
            let (new, to) = self.destination();
            let line = format!("{command} {to}");
            if self.risk(&line) {
                return self.switch_to(new);
            }
            self.meanwhile();
            if self.succeeds(&line) {
                return self.switch_to(new);
            }
            match self.status() {
                _ if !self.place.path(&new).exists() => {}
                Some(status) if status["due"].to_string().contains("--new-key-file") => {
                    return self.confirm(new);
                }
                Some(status) if is_due(&status) => _ = self.belief.revoked.insert(new),
                _ => return self.switch_to(new),
            }
        }
        panic!("the store never gets a new key");
    }

    pub(super) fn leak(&mut self) {
        // A passphrase has opened everything since it was added, whatever became of the unlock key.
        let since = self.belief.passphrase.as_ref().map_or(Time::now(), |_| self.passphrase_added);
        let (stolen, readable) = (self.deks(), self.belief.secrets.clone());
        self.replace_key("unlock-key rotate --leaked", |status| has_duty(status, "declare-leak"));
        self.belief.revoked.extend(self.belief.recovery.take());
        self.passphrase_is_gone();
        self.check();
        self.check_renewed(&stolen);
        let plan = self.run(&format!("plan leak --what unlock-key --at {since} --json"));
        let listed: Value = serde_json::from_slice(&plan.stdout).unwrap();
        let is_whole = readable.iter().all(|name| listed["secrets"].get(name).is_some());
        assert!(is_whole || code(&plan) == 4, "a plan omits a readable secret");
        self.do_duties();
    }

    fn do_duties(&mut self) {
        for _ in 0..12 {
            let duties = self.status().unwrap()["duties"].take();
            // A new incarnation matters only to deliveries.
            let first = duties.as_array().unwrap().iter().find(|it| *it != "begin-incarnation");
            match first.map(|duty| duty.as_str().unwrap()) {
                None => return,
                Some("maintain") => self.must("node update node --label-add seen"),
                Some("enroll-recovery-key") => self.must("recovery decline"),
                Some("change-unlock-key") => self.rotate(),
                Some(other) => panic!("an unexpected duty: {other}"),
            }
        }
        panic!("the duties never end");
    }

    pub(super) fn lock_again(&mut self) {
        if !self.risk("remove-lock") {
            self.run("remove-lock");
        }
        self.switch_to(String::new());
        self.belief.revoked.extend(self.belief.recovery.take());
        self.must("secret ls");
        self.passphrase_is_gone();
        self.replace_key("lock", |status| status["keys"]["protection"] == "Clear");
        self.do_duties();
    }

    fn passphrase_is_gone(&mut self) {
        let Some(phrase) = self.belief.passphrase.take() else { return };
        self.belief.revoked.insert(phrase);
        // The next change records what was noted while the audit file failed.
        let noted = fs::read(self.place.path("data/unlock-failures")).unwrap_or_default();
        let audit = text(&[self.place.read("data/audit.log"), noted].concat());
        let [added, removed] = ["add passphrase", "remove passphrase"].map(|it| audit.rfind(it));
        assert!(removed > added, "the audit file lacks a removal");
        self.check_passphrases();
    }

    pub(super) fn toggle_passphrase(&mut self) {
        let (stolen, phrase) = (self.deks(), self.name("passphrase"));
        self.place.write(&phrase, phrase.as_bytes());
        let line = match self.belief.passphrase {
            Some(_) => "unlock-method rm passphrase".to_owned(),
            None => format!("unlock-method add passphrase <{phrase}"),
        };
        if !self.risk(&line) {
            self.run(&line);
        }
        if self.belief.passphrase.is_none() {
            (self.belief.passphrase, self.passphrase_added) = (Some(phrase), Time::now());
        } else {
            self.passphrase_is_gone();
            self.check_renewed(&stolen);
        }
    }

    pub(super) fn toggle_recovery(&mut self) {
        if let Some(old) = self.belief.recovery.take() {
            let stolen = self.deks();
            if !self.risk("recovery drop") {
                self.run("recovery drop");
            }
            self.belief.revoked.insert(old);
            return self.check_renewed(&stolen);
        }
        let new = self.name("recovery");
        self.place.ok(&format!("recovery new --to {new}"));
        self.place.ok(&format!("recovery card --recovery-key-file {new} --to {new}.card"));
        self.insist(&format!("recovery enroll {new}.card"));
        self.belief.recovery = Some(new);
    }
}

fn has_duty(status: &Value, duty: &str) -> bool {
    status["duties"].as_array().unwrap().iter().any(|it| it == duty)
}
