//! Tokens of SoftHSM, and a second user of them in the process.

use std::env;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::AuthPin;
use nodeseal::keyring::Provider;
use nodeseal::secret::SecretBytes;
use nodeseal_pkcs11::Pkcs11Provider;

const MODULE: &str = "/usr/lib/softhsm/libsofthsm2.so";
const UTIL: &str = "softhsm2-util";
/// Names the directory of the tokens to a process that runs one case.
const DIR: &str = "NODESEAL_TEST_TOKENS";
pub(crate) const PIN: &str = "1234";

/// SoftHSM with a token that is labeled `t` and has a key.
pub(crate) struct Hsm {
    dir: PathBuf,
}

/// Runs the test `name` again in a process of its own, and there `case`: SoftHSM takes the directory of its tokens from
/// the environment, once for each process.
pub(crate) fn with_softhsm(name: &str, case: impl FnOnce(&Hsm)) {
    if let Some(dir) = env::var_os(DIR) {
        let hsm = Hsm { dir: dir.into() };
        hsm.init_token("t");
        return case(&hsm);
    }
    let installed =
        Path::new(MODULE).exists() && Command::new(UTIL).arg("--version").output().is_ok();
    assert!(installed, "this test needs {MODULE} and {UTIL} (Debian: softhsm2)");
    let dir = tempfile::tempdir().unwrap();
    let [conf, tokens] = ["conf", "tokens"].map(|name| dir.path().join(name));
    fs::create_dir(&tokens).unwrap();
    writeln!(File::create(&conf).unwrap(), "directories.tokendir = {}", tokens.display()).unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child
        .args(["--exact", name, "--ignored", "--nocapture"])
        .env(DIR, dir.path())
        .env("SOFTHSM2_CONF", conf);
    let output = child.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let passed = output.status.success() && text.contains("1 passed");
    assert!(passed, "{}: {text}{}", output.status, String::from_utf8_lossy(&output.stderr));
}

impl Hsm {
    pub(crate) fn init_token(&self, label: &str) {
        let mut init = Command::new(UTIL);
        init.args([
            "--init-token",
            "--free",
            "--so-pin",
            "12345678",
            "--pin",
            PIN,
            "--label",
            label,
        ]);
        assert!(init.output().unwrap().status.success());
    }

    /// Returns a handle for the key `nodeseal` on a token.
    pub(crate) fn on(&self, token: &str, pin: &str) -> Pkcs11Provider {
        self.recording_in(token, pin, &format!("refused-{token}-{pin}"))
    }

    /// Like `on`, with this name for the file of a refusal.
    pub(crate) fn recording_in(&self, token: &str, pin: &str, file: &str) -> Pkcs11Provider {
        Pkcs11Provider::new(MODULE, token, SecretBytes::from(pin.as_bytes()), "nodeseal")
            .recording_refusal_in(self.tokens().with_file_name(file))
    }

    pub(crate) fn provider(&self) -> Arc<dyn Provider> {
        Arc::new(self.on("t", PIN))
    }

    /// Adds a line to the configuration, which counts if the module has not been loaded.
    pub(crate) fn configure(&self, line: &str) {
        let mut conf = File::options().append(true).open(self.dir.join("conf")).unwrap();
        writeln!(conf, "{line}").unwrap();
    }

    /// Returns the directory that holds all tokens.
    pub(crate) fn tokens(&self) -> PathBuf {
        self.dir.join("tokens")
    }

    /// Returns the directory of the only token.
    pub(crate) fn token(&self) -> PathBuf {
        fs::read_dir(self.tokens()).unwrap().next().unwrap().unwrap().path()
    }
}

/// Returns the module as another part of the process would use it, and the slot of a token.
pub(crate) fn other_user(token: &str) -> (Pkcs11, Slot) {
    let module = Pkcs11::new(MODULE).unwrap();
    // Fails if the module is initialized.
    let _ = module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK));
    let slots = module.get_slots_with_token().unwrap();
    let labeled = |slot: &Slot| module.get_token_info(*slot).unwrap().label() == token;
    let slot = slots.into_iter().find(labeled).unwrap();
    (module, slot)
}

pub(crate) fn logged_in(token: &str) -> Session {
    let (module, slot) = other_user(token);
    let session = module.open_rw_session(slot).unwrap();
    session.login(UserType::User, Some(&AuthPin::new(PIN.into()))).unwrap();
    session
}
