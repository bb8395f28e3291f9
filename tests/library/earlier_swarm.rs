//! The attestations and exports that the command of release ad94381 made of two captures.
#![cfg(feature = "swarm")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use nodeseal::Error;
use nodeseal::swarm::{Directory, Manifest};
use nodeseal_testkit::capture::Capture;

const CAPTURES: [&str; 2] = ["3-unlocked", "4-dek-rotated"];

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/releases/ad94381/swarm").join(name)
}

fn attestation(name: &str) -> String {
    fs::read_to_string(fixture(&format!("{name}.attestation"))).unwrap()
}

/// Unpacks an export next to its capture. Returns its path and a free one.
fn export(capture: &Capture, name: &str) -> (PathBuf, PathBuf) {
    let mut tar = Command::new("tar");
    tar.args(["--no-same-owner", "-xpJf"]).arg(fixture(&format!("{name}.export.tar.xz")));
    assert!(tar.current_dir(capture.dir().join("..")).status().unwrap().success());
    (capture.dir().with_file_name("native"), capture.dir().with_file_name("imported"))
}

#[test]
fn every_build_recognizes_attestations_and_exports() {
    for name in CAPTURES {
        let text = attestation(name);
        for text in [text.replace('\n', "\r\n"), text] {
            let read = Manifest::from_saved(text.as_bytes());
            assert!(matches!(read, Err(Error::EarlierRelease { .. })), "{read:?}");
        }
        let capture = Capture::unpack(name);
        let ((from, to), key) = (export(&capture, name), capture.key());
        let plan = Directory::import(from, to, key.as_ref());
        assert!(matches!(plan, Err(Error::EarlierRelease { .. })), "{plan:?}");
    }
}

#[cfg(feature = "upgrade")]
mod converted {
    use nodeseal::UnlockKey;
    use nodeseal::fs::{Fs, RealFs};
    use nodeseal::swarm::FindingKind;
    use nodeseal::upgrade::{convert_swarm_export, import_swarm_export, read_attestation};
    use sha2::{Digest, Sha256};

    use super::*;

    fn open(capture: &Capture, dir: &Path) -> Directory {
        Directory::open(dir, capture.key().as_ref()).unwrap()
    }

    #[track_caller]
    fn assert_is_the_capture(dir: &Path, capture: &Capture) {
        for file in ["state.json", "docker-state.json", "certificates/swarm-node.crt"] {
            assert_eq!(
                fs::read(dir.join(file)).unwrap(),
                fs::read(capture.dir().join(file)).unwrap()
            );
        }
        let [imported, original] = [dir, &capture.dir()].map(|dir| {
            let found = open(capture, dir).inspect().unwrap();
            let (key, raft) = (found.key.unwrap(), found.raft);
            (
                key.locked,
                key.kek_version,
                found.objects,
                raft.member,
                raft.hard_state,
                raft.last_index,
            )
        });
        assert_eq!(imported, original);
        let secrets = open(capture, dir).state().unwrap().objects.secrets;
        let expected = capture.expected["secrets"].as_array().unwrap();
        assert!(!expected.is_empty());
        for secret in expected {
            let hash = Sha256::digest(secrets[secret["id"].as_str().unwrap()].payload.expose());
            assert_eq!(
                secret["sha256"],
                hash.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
            );
        }
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
    fn an_attestation_verifies_under_each_key_and_detects_changes() {
        for name in CAPTURES {
            let (capture, whole) = (Capture::unpack(name), attestation(name));
            let directory = open(&capture, &capture.dir());
            let verify = |text: &str| directory.verify(&read_attestation(text.as_bytes()).unwrap());
            let (body, tags) = whole.split_at(whole.find("\ntag ").unwrap() + 1);
            for tag in tags.lines() {
                let found = verify(&format!("{body}{tag}\n")).unwrap();
                assert!(found.is_intact() && found.unchanged > 0, "{found:?}");
                assert_eq!((found.unchanged, found.added), (found.manifest_records, 0));
            }
            let forged = whole.replace(" settled\n", " rotate\n");
            assert!(matches!(verify(&forged), Err(Error::Unauthentic)));
            // The tags of one form say nothing in the other.
            assert!(matches!(
                verify(&whole.replace("-attestation", "-manifest")),
                Err(Error::WrongKey)
            ));

            let segment = directory.inspect().unwrap().raft.segments.pop().unwrap();
            let path = capture.dir().join("raft/wal-v3-encrypted").join(segment.name);
            fs::File::options().write(true).open(path).unwrap().set_len(segment.used / 2).unwrap();
            let found = verify(&whole).unwrap();
            assert!(found.faults().any(|fault| fault.kind == FindingKind::MissingSinceManifest));
        }
    }

    #[test]
    fn an_export_imports_and_stays_as_it_is() {
        for name in CAPTURES {
            let capture = Capture::unpack(name);
            let ((from, to), key) = (export(&capture, name), capture.key());
            let before = fs::read(from.join("node.keys")).unwrap();
            let other = UnlockKey::generate().unwrap();
            let refused = import_swarm_export(&from, &to, Some(&other));
            assert!(matches!(refused, Err(Error::WrongKey | Error::ExpectedLocked)), "{refused:?}");

            let plan = import_swarm_export(&from, &to, key.as_ref()).unwrap();
            let planned = plan.report().clone();
            assert!(!to.exists());
            assert_eq!(plan.apply().unwrap(), planned);
            assert_is_the_capture(&to, &capture);
            assert_eq!(fs::read(from.join("node.keys")).unwrap(), before);
        }
    }

    #[test]
    fn an_export_with_a_bad_store_keeps_its_key_file() {
        use std::os::unix::fs::FileExt;
        for (name, part) in [("3-unlocked", "wal"), ("4-dek-rotated", "snap")] {
            let capture = Capture::unpack(name);
            let ((from, _), key) = (export(&capture, name), capture.key());
            let before = fs::read(from.join("node.keys")).unwrap();
            let assert_refused = || {
                assert!(convert_swarm_export(&from, key.as_ref()).is_err(), "{name}");
                assert!(fs::read(from.join("node.keys")).unwrap() == before, "{name}");
            };
            let mut paths = fs::read_dir(from.join("raft")).unwrap().map(|it| it.unwrap().path());
            let path = paths.find(|path| path.extension().is_some_and(|it| it == part)).unwrap();
            let file = fs::File::options().write(true).open(path).unwrap();
            file.write_all_at(&[0xaa; 16], 7000).unwrap();
            assert_refused();
            fs::remove_dir_all(from.join("raft")).unwrap();
            assert_refused();
        }
    }

    #[test]
    fn a_conversion_that_stopped_after_the_key_file_finishes() {
        let capture = Capture::unpack("3-unlocked");
        let ((from, to), key) = (export(&capture, "3-unlocked"), capture.key());
        let lock = RealFs::default().try_lock(&from.join("raft/store.lock")).unwrap();
        assert!(matches!(convert_swarm_export(&from, key.as_ref()), Err(Error::Busy(_))));
        drop(lock);
        convert_swarm_export(&from, key.as_ref()).unwrap();
        Directory::import(&from, &to, key.as_ref()).unwrap().apply().unwrap();
        assert_is_the_capture(&to, &capture);
    }

    #[test]
    fn a_converted_export_is_a_current_one() {
        for name in CAPTURES {
            let capture = Capture::unpack(name);
            let ((from, to), key) = (export(&capture, name), capture.key());
            // A second run finds nothing to do.
            for _ in 0..2 {
                convert_swarm_export(&from, key.as_ref()).unwrap();
            }
            Directory::import(&from, &to, key.as_ref()).unwrap().apply().unwrap();
            assert_is_the_capture(&to, &capture);
        }
    }
}
