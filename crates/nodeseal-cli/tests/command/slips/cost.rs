//! A command's work grows in proportion to its arguments. Valgrind counts instructions, which no other load changes.

use nodeseal::cluster::{Labels, NewSecret, Replica, Request, TaskState};
use nodeseal::grant::Reference;
use nodeseal::id::{SecretId, ServiceId, TaskId};
use nodeseal::store::Options;
use nodeseal::{Keyring, LockPolicy, Opened, Store};

use super::*;

/// Returns a store in which each secret `sNNNN`, with the ID `idNNNNx`, has a service of its own with the
/// task `tNNNN`.
fn filled(count: usize) -> Place {
    let place = Place::with("init --no-lock --cluster prod");
    let me = nodeseal::Identity::new("prod", "node").unwrap();
    let opened = Keyring::open(place.path("data/keys"), &me, LockPolicy::Any).unwrap();
    let Opened::Unlocked(keyring) = opened else { unreachable!() };
    let store = Store::open(place.path("data/log"), &keyring, Options::new("cluster")).unwrap();
    let replica = Replica::open(store, place.path("data/audit.log")).unwrap();
    let key = replica.view().payload_key().unwrap();
    for n in 0..count {
        let (id, name) = (SecretId::new(&format!("id{n:04}x")).unwrap(), format!("s{n:04}"));
        let secret = key.create_secret(NewSecret::new(id.clone(), &name), b"payload").unwrap();
        let references = vec![Reference::new(id, &name).unwrap()];
        let service = ServiceId::random().unwrap();
        let (task, node) = (TaskId::new(&format!("t{n:04}")).unwrap(), me.node_id().clone());
        let task = Request::create_task(task, service.clone(), Some(node), TaskState::Running);
        let service = Request::create_service(service, name, Labels::new(), references);
        for request in [secret, service, task] {
            replica.propose("test", request).unwrap().result.unwrap();
        }
    }
    replica.close().unwrap();
    place
}

/// Counts the instructions of `command`, with `argument` for each number below `count`.
fn instructions(place: &Place, (command, argument): (&str, &str), count: usize) -> u64 {
    let arguments = (0..count).map(|n| argument.replace('@', &format!("{n:04}")));
    place.write("arguments", arguments.collect::<Vec<_>>().join(" ").as_bytes());
    place.shell("rm -rf copy; cp -a data copy");
    let valgrind = "valgrind --tool=cachegrind --cache-sim=no --cachegrind-out-file=counts";
    let done = place.under(valgrind, &format!("{command} $(cat arguments) --data-dir copy"));
    assert!(code(&done) < 2, "{command}: {}", text(&done.stderr));
    let counts = text(&place.read("counts"));
    counts.lines().find_map(|line| line.strip_prefix("summary: ")).unwrap().parse().unwrap()
}

/// Checks that four times the arguments, on four times the objects, add at most six times the work.
fn is_linear(lines: &[(&str, &str)]) {
    nodeseal_testkit::needs::program("valgrind");
    let places = [100, 400].map(|count| (filled(count), count));
    let counted = lines.iter().map(|line| {
        // Opening the store would hide the arguments' share.
        let added = |(place, count): &(Place, usize)| {
            instructions(place, *line, *count).saturating_sub(instructions(place, *line, 1))
        };
        (line, places.each_ref().map(added))
    });
    let steep: Vec<_> = counted.filter(|(_, [few, many])| *many > 6 * few).collect();
    assert!(steep.is_empty(), "{steep:?}");
}

#[test]
#[ignore = "needs valgrind"]
fn absent_names() {
    let like_a_key = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklm@";
    is_linear(&[("secret inspect", "absent@"), ("secret inspect", like_a_key)]);
}

#[test]
#[ignore = "needs valgrind"]
fn present_names() {
    is_linear(&[
        ("secret inspect", "id@"),
        ("secret rm", "s@"),
        ("secret prune", "s@"),
        ("task stop", "t@"),
    ]);
}

#[test]
#[ignore = "needs valgrind"]
fn repeated_options() {
    is_linear(&[
        ("secret ls -q", "-f name=x@"),
        ("service ls -q", "-f label=l@"),
        ("service update s0000", "--label-add a@ --label-rm b@"),
        ("service create all", "--secret s@"),
    ]);
}
