//! After an interrupted change of a manager's unlock key, the next command says which key to keep.

use nodeseal_testkit::capture::Capture;

use super::*;
use crate::on_capture::{key_text, state_dir};

#[test]
#[ignore = "needs strace"]
fn a_repeated_change_says_whether_the_given_key_opens_the_manager() {
    nodeseal_testkit::needs::program("strace");
    let (place, capture) = (Place::open(), crate::renewed(Capture::unpack("1-autolocked")));
    place.write("key", key_text(&capture).as_bytes());
    let swarm = |line| format!("swarm {line} --state-dir swarm --unlock-key-file key");
    let (rotate, mut seen) = ("rotate-unlock-key --new-unlock-key-file new", [false; 2]);
    for n in 1.. {
        place.shell(&format!("rm -rf swarm new; cp -a '{}' swarm", state_dir(&capture)));
        if place.faulty("fsync", &format!("signal=KILL:when={n}"), &swarm(rotate)).status.success()
        {
            break;
        }
        for line in [rotate, "finish-rotation"] {
            let said = text(&place.run(&swarm(line)).stderr);
            let opens = place.code(&swarm("secrets")) == 0;
            assert_eq!(
                [said.contains("still opens"), said.contains("does NOT open")],
                [opens, !opens],
                "{n}: {said}"
            );
            seen[usize::from(opens)] = true;
        }
    }
    assert_eq!(seen, [true; 2]);
}
