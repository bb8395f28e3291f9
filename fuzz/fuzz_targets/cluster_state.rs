//! The cluster's state: what decodes encodes to the same bytes, and every request that could touch
//! an object does it no harm.
#![no_main]

use libfuzzer_sys::fuzz_target;
use nodeseal::Error;
use nodeseal::cluster::{Cluster, Command, Filter, Request, TaskState};
use nodeseal::grant::NodeProgress;
use nodeseal::time::Time;
use nodeseal_fuzz::Ignore;

fuzz_target!(|data: &[u8]| {
    let mut cluster = match Cluster::decode(data) {
        Ok(cluster) => cluster,
        Err(error) => {
            assert!(matches!(
                error,
                Error::Corrupted { .. } | Error::Unsupported { .. } | Error::EarlierRelease { .. }
            ));
            return;
        }
    };
    assert_eq!(cluster.encode().expose(), data);
    let view = cluster.clone();
    let now = Time::from_seconds(1);
    let ask = |cluster: &mut Cluster, request| {
        // The last index may be the largest that there is.
        let index = cluster.applied().saturating_add(1);
        let command = Command::new(now, "", request);
        let outcome = cluster.apply(index, command);
        if outcome.result.is_ok() {
            let bytes = cluster.encode();
            let again = Cluster::decode(bytes.expose()).expect("a state");
            assert_eq!(again.encode().expose(), bytes.expose());
        } else {
            assert!(outcome.to_notify.is_empty());
        }
    };
    drop(cluster.reseal(now, "", &Ignore));
    for info in view.nodes().into_iter().take(4) {
        let dispatch = cluster.dispatch(&info.id, &NodeProgress::default()).expect("a node");
        drop(dispatch.open(now, "", &Ignore));
        let (node, card) = (info.id.clone(), None);
        let labels = [("k".to_owned(), "v".to_owned())].into();
        ask(&mut cluster, Request::put_node(node, labels, card));
        ask(&mut cluster, Request::remove_node(info.id));
    }
    for info in view.services().into_iter().take(4) {
        drop(cluster.tasks_behind(&info.id));
        let (service, version) = (info.id.clone(), info.index);
        ask(&mut cluster, Request::rollback_service(service, version));
        for task in view.tasks_of(&info.id).into_iter().take(4) {
            ask(&mut cluster, Request::refresh_task(task.id.clone()));
            let (id, node) = (task.id.clone(), None);
            let state = TaskState::Shutdown;
            ask(&mut cluster, Request::update_task(id, node, state));
            ask(&mut cluster, Request::remove_task(task.id));
        }
        ask(&mut cluster, Request::remove_service(info.id));
    }
    for info in view.secrets(&Filter::all()).into_iter().take(4) {
        for version in info.versions {
            let (secret, number) = (info.id.clone(), version.number);
            ask(&mut cluster, Request::remove_version(secret, number));
        }
        ask(&mut cluster, Request::remove_secret(info.id));
    }
    drop((cluster.lagging_nodes(), cluster.unused(), cluster.stats()));
    assert_eq!(view.encode().expose(), data);
});
