//! What `swarm salvage` reports as done passes `doctor`.

use nodeseal_testkit::capture::Capture;

use super::*;
use crate::on_capture::{key_text, state_dir};

/// Returns the exit codes of a salvage of `swarm`, and of `doctor` on its result. The clock is set by `wrapper`.
fn codes(place: &Place, wrapper: &str, more: &str) -> [i32; 2] {
    [format!("salvage --state-dir swarm --to new {more}"), "doctor --state-dir new".to_owned()]
        .map(|it| code(&place.under(wrapper, &format!("swarm {it} --unlock-key-file swarm.key"))))
}

#[test]
fn another_managers_certificate_is_reissued() {
    for part in ["raft", "certificates"] {
        let place = Place::open();
        let [own, other] = ["m1", "m2"].map(|it| Capture::unpack(&format!("three-managers-{it}")));
        let [own_dir, other_dir] = [&own, &other].map(state_dir);
        let _other = crate::renewed(other);
        place.write("swarm.key", key_text(&own).as_bytes());
        let _own = crate::renewed(own);
        place.shell(&format!(
            "cp -a '{own_dir}' swarm; rm -r swarm/{part}; cp -a '{other_dir}/{part}' swarm"
        ));
        assert_eq!(codes(&place, "", &format!("--with '{other_dir}'")), [0, 0], "{part}");
    }
}

#[test]
#[ignore = "needs faketime"]
fn a_result_that_doctor_rejects_is_no_success() {
    nodeseal_testkit::needs::program("faketime");
    // The certificates are not valid yet, or the CA's has expired.
    for shift in ["-30y", "+30y"] {
        let place = Place::open();
        let _manager = place.manager();
        assert_eq!(codes(&place, &format!("faketime -f {shift}"), ""), [4, 4], "{shift}");
    }
}

#[test]
fn a_log_of_another_cluster_does_not_replace_the_node() {
    use nodeseal::swarm::Directory;
    let place = Place::open();
    let [old, fresh] =
        ["2-snapshots", "1-autolocked"].map(|it| crate::renewed(Capture::unpack(it)));
    let [old_dir, fresh_dir] = [&old, &fresh].map(state_dir);
    place.write("swarm.key", key_text(&old).as_bytes());
    place.shell(&format!(
        "cp -a '{fresh_dir}' swarm; rm -r swarm/certificates; cp -a '{old_dir}/certificates' swarm"
    ));
    assert_eq!(codes(&place, "", &format!("--with '{old_dir}'")), [0, 0]);
    let [before, after] = [old.dir(), place.path("new")]
        .map(|dir| Directory::open(dir, old.key().as_ref()).unwrap().state().unwrap());
    assert_eq!(after.raft.member, before.raft.member);
    assert_eq!(after.objects.members, before.objects.members);
    let vote = after.raft.hard_state.unwrap().vote;
    assert!(vote == 0 || after.objects.members.contains_key(&vote));
    let [kept, own] = ["new", "swarm"].map(|it| format!("{it}/certificates/swarm-node.crt"));
    assert_eq!(place.read(&kept), place.read(&own));
}
