//! A link on a route that only measures. The time is virtual.
#![allow(clippy::unwrap_used, reason = "a test says that it failed by panicking")]

use std::sync::Mutex;

use nodeseal_raft::NetworkContext;
use nodeseal_raft::node_record::NodeRecord;
use nodeseal_raft::peer_client::PeerClient;
use openraft::BasicNode;
use tokio::time::{Instant, sleep};

use super::super::message::head;
use super::super::pool::Pool;
use super::super::test_types::Plain;
use super::*;

#[derive(Default)]
struct Route {
    /// Longer requests fail.
    limit: Option<usize>,
    bytes_per_second: Option<usize>,
    latency: Duration,
    /// The number of further calls that fail, as on a connection that the server has closed.
    resets: usize,
    /// Every reply is [`Reply::Working`] until then.
    works_until: Option<Instant>,
    connections: usize,
    /// The lengths of all requests.
    sent: Vec<usize>,
}

impl Transport<Plain> for Mutex<Route> {
    type Connection = ();

    async fn connect(&self, _: &u64, _: &BasicNode) -> io::Result<()> {
        self.lock().unwrap().connections += 1;
        Ok(())
    }

    async fn call(&self, (): &mut (), request: &[u8]) -> io::Result<Vec<u8>> {
        let (time, reply) = {
            let mut route = self.lock().unwrap();
            route.sent.push(request.len());
            if route.resets > 0 || route.limit.is_some_and(|limit| request.len() > limit) {
                route.resets = route.resets.saturating_sub(1);
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let millis = route.bytes_per_second.map_or(0, |rate| request.len() * 1000 / rate);
            let is_working = route.works_until.is_some_and(|end| Instant::now() < end);
            let reply = if is_working { Reply::<u64>::Working(7) } else { Reply::Done };
            (route.latency + Duration::from_millis(millis as u64), reply)
        };
        sleep(time).await;
        head(u64::from_le_bytes(request[1..9].try_into().unwrap()), &reply)
    }
}

struct Line(Link<Plain, Mutex<Route>>);

impl Line {
    fn on(route: Route) -> Self {
        Self(Link::new(Arc::new(Mutex::new(route)), (2, BasicNode::default()), NodeView::default()))
    }

    fn route(&self) -> std::sync::MutexGuard<'_, Route> {
        self.0.transport.lock().unwrap()
    }

    /// Sends a call with a tail of `len` bytes, and returns the lengths of its requests, in thousands of bytes.
    async fn send(&mut self, len: usize) -> io::Result<Vec<usize>> {
        self.route().sent.clear();
        self.0.ask(Call::Hello, &[&vec![0; len]]).await?;
        Ok(self.route().sent.iter().map(|len| len / 1000).collect())
    }
}

#[tokio::test(start_paused = true)]
async fn pieces_double_up_to_the_longest_request_and_start_small_after_a_pause() {
    let mut line = Line::on(Route::default());
    assert_eq!(
        line.send(17_000).await.unwrap(),
        [17],
        "a request that is hardly longer is not split"
    );
    sleep(2 * IDLE).await;
    assert_eq!(line.send(19_000).await.unwrap(), [16, 3]);
    sleep(2 * IDLE).await;
    assert_eq!(line.send(2_990_000).await.unwrap()[..8], [16, 32, 64, 128, 256, 513, 990, 989]);
    // A short call says nothing about the link's speed.
    line.send(0).await.unwrap();
    assert_eq!(line.send(900_000).await.unwrap(), [900]);
    sleep(2 * IDLE).await;
    assert_eq!(line.send(40_000).await.unwrap(), [16, 24]);
}

#[tokio::test(start_paused = true)]
async fn pieces_follow_the_speed_of_the_link_and_not_its_latency() {
    let latency = Duration::from_millis(500);
    let mut line = Line::on(Route { bytes_per_second: Some(250_000), latency, ..Route::default() });
    line.send(0).await.unwrap();
    // 64,000 bytes add 256 ms.
    assert_eq!(line.send(250_000).await.unwrap()[..5], [16, 32, 64, 64, 64]);
    line.route().bytes_per_second = Some(50_000);
    assert_eq!(line.send(150_000).await.unwrap()[..4], [64, 32, 16, 16]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_on_the_route_halves_the_pieces_for_a_minute() {
    let mut line = Line::on(Route { limit: Some(200_000), ..Route::default() });
    // The failed request is repeated once, on a new connection.
    let sent = line.send(800_000).await.unwrap();
    assert_eq!(sent[..11], [16, 32, 64, 128, 256, 256, 16, 32, 64, 128, 128]);
    line.route().limit = None;
    for (pause, longest) in [(LOWERED / 2, 128), (LOWERED, 513)] {
        sleep(pause).await;
        assert_eq!(line.send(1_100_000).await.unwrap().into_iter().max(), Some(longest));
    }
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_short_request_is_not_taken_for_a_limit() {
    let mut line = Line::on(Route { limit: Some(60_000), ..Route::default() });
    assert!(line.send(200_000).await.is_err());
    assert_eq!(line.route().sent.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_kept_and_a_closed_one_is_replaced_but_a_silent_one_fails_the_call() {
    let mut line = Line::on(Route::default());
    for resets in [0, 0, 1] {
        line.route().resets = resets;
        line.send(0).await.unwrap();
    }
    assert_eq!(line.route().connections, 2);
    line.route().latency = Duration::from_secs(2);
    assert!(line.send(0).await.is_err());
    assert_eq!(line.route().connections, 2);
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_a_call_grows_with_its_length_from_one_second_to_five() {
    for (len, seconds) in [(0, 1), (8000, 3), (16_000, 5)] {
        let mut line = Line::on(Route::default());
        for (millis, passes) in
            [(0, true), (seconds * 1000 - 50, true), (seconds * 1000 + 50, false)]
        {
            line.route().latency = Duration::from_millis(millis);
            assert_eq!(line.send(len).await.is_ok(), passes, "{len} bytes in {millis} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_call_with_another_deadline_waits_for_a_node_that_never_finishes() {
    for (call, work, passes) in [
        (Call::Hello, BUSY / 2, true),
        (Call::Hello, 2 * BUSY, false),
        (Call::Sync, 2 * BUSY, true),
    ] {
        let (latency, works_until) = (Duration::from_millis(300), Some(Instant::now() + work));
        let mut line = Line::on(Route { latency, works_until, ..Route::default() });
        assert_eq!(line.0.ask(call, &[]).await.is_ok(), passes);
    }
}

/// A node of the last release, which knows neither a stamp nor a probe. It has the id 2.
#[derive(Default)]
struct Released(Mutex<Vec<u8>>);

impl Transport<Plain> for Released {
    type Connection = ();

    async fn connect(&self, _: &u64, _: &BasicNode) -> io::Result<()> {
        Ok(())
    }

    async fn call(&self, (): &mut (), request: &[u8]) -> io::Result<Vec<u8>> {
        self.0.lock().unwrap().push(request[0]);
        let reply = match (request[0], request[9], request[10]) {
            (1, 2, 0) => Reply::<u64>::Ticket(7),
            (1, _, 0) => Reply::Failed("this is node 2".to_owned()),
            _ => Reply::Failed(
                "the message is damaged, or needs a later version of nodeseal".to_owned(),
            ),
        };
        head(u64::from_le_bytes(request[1..9].try_into().unwrap()), &reply)
    }
}

fn node_view() -> NodeView {
    let record = NodeRecord { clusters: vec!["c1".to_owned()], ..NodeRecord::default() };
    let node_view = NetworkContext::without_manager(record).node_view().clone();
    node_view.begin("1".to_owned());
    node_view
}

#[tokio::test(start_paused = true)]
async fn a_node_of_the_last_release_gets_no_stamp_until_it_may_have_been_upgraded() {
    let node = Arc::new(Released::default());
    let mut link = Link::<Plain, _>::new(Arc::clone(&node), (2, BasicNode::default()), node_view());
    for pause in [Duration::ZERO, UNSTAMPED / 2, UNSTAMPED] {
        sleep(pause).await;
        link.ask(Call::Hello, &[]).await.unwrap();
    }
    assert_eq!(*node.0.lock().unwrap(), [2, 1, 1, 2, 1], "the versions of the requests");
}

#[tokio::test(start_paused = true)]
async fn a_node_of_the_last_release_answers_a_probe_only_under_its_own_id() {
    let pool = Pool::<Plain, _>::new(Arc::new(Released::default()), node_view());
    let at = |id: u64| nodeseal_raft::address::encode(id, BasicNode::default()).unwrap();
    assert!(!pool.probe(&at(2)).await.unwrap());
    assert!(pool.probe(&at(3)).await.is_err());
}
