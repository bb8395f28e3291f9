//! The `swarm` commands that write a new directory, on destinations that a rename cannot replace.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use nodeseal_testkit::capture::Capture;

use crate::on_capture::swarm;
use crate::support::{code, run, text};

/// Returns the names in a directory, sorted.
fn names(dir: &Path) -> Vec<String> {
    let name = |entry: fs::DirEntry| entry.file_name().into_string().unwrap();
    let mut names: Vec<_> = fs::read_dir(dir).unwrap().map(|it| name(it.unwrap())).collect();
    names.sort();
    names
}

/// Runs each command into a new directory and into one from `prepare`, and compares them. Passes the second to `check`.
fn each_command<T: AsRef<Path>>(prepare: impl Fn(PathBuf) -> T, check: impl Fn(&Path)) {
    let capture = Capture::unpack("3-unlocked");
    let beside = |name: &str| capture.dir().with_file_name(name);
    let secrets =
        |dir: &Path| run(&["swarm", "secrets", "--state-dir", dir.to_str().unwrap()], b"");
    let native = beside("export");
    let import = |from: &Path, to: &str| {
        run(&["swarm", "import", "--from", from.to_str().unwrap(), "--state-dir", to], b"")
    };
    for command in ["export", "import", "salvage", "redact"] {
        let (plain, prepared) = (beside(command), prepare(beside(&format!("{command}-prepared"))));
        let prepared = prepared.as_ref();
        let mut expected = names(prepared);
        for to in [&*plain, prepared].map(|to| to.to_str().unwrap()) {
            let output = match command {
                "import" => import(&native, to),
                _ => swarm(&capture, &[command, "--to", to]),
            };
            assert_eq!(code(&output), 0, "{command} {to}: {}", text(&output.stderr));
        }
        expected.extend(names(&plain));
        expected.sort();
        assert_eq!(names(prepared), expected, "{command}");
        check(prepared);
        match command {
            "export" => assert_eq!(code(&import(prepared, beside("back").to_str().unwrap())), 0),
            "redact" => assert_eq!(code(&secrets(prepared)), 0),
            _ => assert_eq!(secrets(prepared).stdout, secrets(&capture.dir()).stdout),
        }
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for etcd's lock")]
fn litter_in_the_destination_stays_and_is_no_obstacle() {
    let prepare = |dir: PathBuf| {
        for name in ["lost+found", ".Trashes"] {
            fs::create_dir_all(dir.join(name)).unwrap();
        }
        fs::File::create(dir.join(".DS_Store")).unwrap();
        dir
    };
    each_command(prepare, |dir| assert!(dir.join("lost+found").is_dir()));
}

#[test]
fn anything_else_in_the_destination_is_refused_and_left_alone() {
    let capture = Capture::unpack("3-unlocked");
    for other in ["notes", "nodeseal-new"] {
        let to = capture.dir().with_file_name(format!("with-{other}"));
        for name in ["lost+found", other] {
            fs::create_dir_all(to.join(name)).unwrap();
        }
        assert_eq!(code(&swarm(&capture, &["redact", "--to", to.to_str().unwrap()])), 1);
        assert_eq!(names(&to), ["lost+found", other]);
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs root"]
fn the_destination_may_be_a_mount_point() {
    struct Volume(nodeseal_testkit::tmpfs::Tmpfs);
    impl AsRef<Path> for Volume {
        fn as_ref(&self) -> &Path {
            self.0.path()
        }
    }
    let mount = |_| Volume(nodeseal_testkit::tmpfs::Tmpfs::with_size(160));
    each_command(mount, |dir| {
        assert_ne!(fs::metadata(dir).unwrap().dev(), fs::metadata(dir.join("..")).unwrap().dev());
    });
}

#[test]
#[ignore = "needs root"]
fn root_leaves_the_new_files_to_the_owner_of_the_destination() {
    fn is_given(path: &Path) {
        let found = fs::metadata(path).unwrap();
        assert_eq!((found.uid(), found.gid()), (1234, 4321), "{}", path.display());
        fs::read_dir(path).into_iter().flatten().for_each(|it| is_given(&it.unwrap().path()));
    }
    nodeseal_testkit::needs::root();
    let prepare = |dir: PathBuf| {
        fs::create_dir(&dir).unwrap();
        chown(&dir, Some(1234), Some(4321)).unwrap();
        dir
    };
    each_command(prepare, is_given);
}
