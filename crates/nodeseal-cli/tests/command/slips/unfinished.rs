//! A command that finishes the key change of an earlier one says so.

use nodeseal::cluster::{Cluster, Command as Entry, Replica, Request};
use nodeseal::seal::LogId;
use nodeseal::store::{Change, Options};
use nodeseal::time::Time;
use nodeseal::{Identity, Keyring, LockPolicy, Opened, Store, UnlockKey};

use super::*;

/// Returns a store whose log ends with a request, as if the command had failed just then. If `followed`, it failed
/// after the key file had begun to follow.
fn interrupted(request: fn(&Cluster) -> Request, followed: bool) -> Place {
    let place = Place::with("init --cluster prod --unlock-key-file key");
    place.write("one", b"one");
    place.ok("secret create db one --unlock-key-file key");
    place.ok("unlock-key rotate --to new.key --unlock-key-file key");
    let key = UnlockKey::from_text(text(&place.read("key")).trim_end()).unwrap();
    let me = Identity::new("prod", "node").unwrap();
    let opened = Keyring::open(place.path("data/keys"), &me, LockPolicy::Locked).unwrap();
    let Opened::Locked(locked) = opened else { unreachable!() };
    let keyring = locked.unlock(&key).unwrap();
    let store = Store::open(place.path("data/log"), &keyring, Options::new("cluster")).unwrap();
    let entry = Entry::new(Time::now(), "", request(&Replica::read(&store).unwrap())).encode();
    let (last, mut change) = (store.state().last, Change::new());
    let id = LogId::new(last.index + 1, last.era);
    change.push(id, |out| out.extend_from_slice(entry.expose())).unwrap();
    change.committed(id);
    store.apply(change).unwrap();
    if followed {
        Replica::open(store, place.path("data/audit.log")).unwrap();
    }
    place
}

fn turn_off(cluster: &Cluster) -> Request {
    Request::set_lock(cluster.lock_record().unwrap().turned_off().unwrap())
}

#[test]
fn no_command_removes_the_lock_silently() {
    for (line, followed) in [
        ("node add w1", false),
        ("node add w1", true),
        ("payload-key rotate", true),
        ("audit restart", false),
    ] {
        let place = interrupted(turn_off, followed);
        assert_eq!(place.code("secret ls"), 3);
        let messages = |line: &str| {
            // An intact audit file is not restarted.
            if line.starts_with("audit") {
                fs::remove_file(place.path("data/audit.log.end")).unwrap();
            }
            place.messages(line)
        };
        let said = messages(&format!("{line} --unlock-key-file key"));
        assert_eq!(said, messages(&line.replace("w1", "w2")) + 1, "{line}");
    }
}

#[test]
fn no_command_replaces_a_key_silently() {
    let confirm: fn(&Cluster) -> Request =
        |cluster| Request::set_lock(cluster.lock_record().unwrap().confirm().unwrap());
    for request in [confirm, |cluster| cluster.new_payload_key(false).unwrap()] {
        let place = interrupted(request, false);
        assert_eq!(place.messages("node add w1 --unlock-key-file new.key"), 1);
        assert_eq!(place.messages("node add w2 --unlock-key-file new.key"), 0);
    }
}
