//! Tests of the audit events of a delivery.

use std::sync::{Arc, Mutex};

use nodeseal::audit::{Event, Sink};
use nodeseal::delivery::{Deliveries, DeliveryOptions};
use nodeseal::{Error, Result};
use nodeseal_testkit::namespace::isolated;

use crate::support::{PAYLOAD, assign, me, on_disk, task_id, with_task};

/// A sink that keeps every field of its events.
#[derive(Default)]
struct Lines(Mutex<Vec<String>>);

impl Sink for Lines {
    fn record(&self, event: &Event) -> Result<()> {
        self.0.lock().map_err(|_| Error::Poisoned)?.push(event.to_string());
        Ok(())
    }
}

#[test]
#[ignore = "needs root"]
fn events_name_the_version_the_task_and_the_node() {
    isolated("audit::events_name_the_version_the_task_and_the_node", |_| {
        let disk = on_disk();
        let dir = disk.path().join("secrets");
        let lines = Arc::new(Lines::default());
        let sink = Arc::clone(&lines) as Arc<_>;
        let deliveries =
            Deliveries::open_audited(&dir, &me(), DeliveryOptions::new(), sink).unwrap();
        let mut assigned = with_task(&[("a", 0, 0, 0o444, PAYLOAD)]);
        let mut delivery = deliveries.deliver(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        assign(&mut assigned, "t1", 2, &[("a", 0, 0, 0o444, b"next")]);
        delivery.update(&assigned.task(&task_id("t1")).unwrap()).unwrap();
        delivery.release().unwrap();

        let lines = lines.0.lock().unwrap();
        let untimed: Vec<_> = lines.iter().map(|line| line.split_once(' ').unwrap().1).collect();
        let expected = [
            "deliver secret=s0 version=1 task=t1 node=w1 detail=a",
            "deliver secret=s0 version=2 task=t1 node=w1 detail=a",
            "withdraw secret=s0 version=1 task=t1 node=w1 detail=a",
            "withdraw secret=s0 version=2 task=t1 node=w1 detail=a",
        ];
        assert_eq!(untimed, expected);
    });
}
