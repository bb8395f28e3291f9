//! A majority gets a leader that takes writes.

use node::{Id, Put};

use super::script::{expect, expect_write, nodes, prepare, settle, stop, without_clients, write};
use super::{Case, case};
use crate::clients;
use crate::cluster;
use crate::event::{Event, Side, happen};
use crate::network::{Blocks, NETWORK, Partition, UNREADABLE};
use crate::runtime::{FOREVER, pause, secs};

pub fn cases() -> Vec<Case> {
    vec![
        case("refusing-follower-leads", without_clients(), refusing_follower_leads()),
        case("leader-reaches-one-of-four", nodes(4), leader_reaches_one_follower(0)),
        case("leader-reaches-one-of-five", nodes(5), leader_reaches_one_follower(1)),
        case("blackout-with-slow-leader", nodes(3), blackout_after_write(Side::Leader)),
        case("blackout-with-slow-followers", nodes(3), blackout_after_write(Side::Followers)),
    ]
}

/// Both followers refuse an entry, as they do if only the leader was upgraded. Then it stops.
async fn refusing_follower_leads() {
    let leader = settle().await;
    let followers = Vec::from_iter(cluster::followers().into_iter().filter_map(cluster::running));
    NETWORK.lock().garbles = true;
    let put = Put { padding: UNREADABLE.to_owned(), ..clients::new_put(0, 0) };
    clients::write(&leader, put, secs(1)).await;
    let have_refused = || followers.iter().all(|node| node.problem("entries_refused").is_some());
    prepare("two refusals", secs(10), have_refused).await;

    stop(leader.id).await;
    NETWORK.lock().garbles = false;
    let is_led = || followers.iter().any(|node| node.leads() && node.is_ready());
    expect("a ready leader", secs(15), is_led).await;
    write(0, 10).await;
}

/// The running followers reach each other and are a majority, but one still hears the leader.
async fn leader_reaches_one_follower(followers_down: usize) {
    let leader = settle().await;
    let followers = cluster::followers();
    let (down, running) = followers.split_at(followers_down);
    for &id in down {
        stop(id).await;
    }
    cut(leader.id, &running[1..]);
    // Answers that were under way may still acknowledge a write.
    pause(secs(1)).await;
    expect_write(secs(15)).await;
}

/// The oracle checks that each node starts, and that the next leader has the write.
async fn blackout_after_write(slow: Side) {
    let leader = settle().await;
    happen(Event::BlackoutAfterWrite { slow });
    prepare("the blackout", secs(2), || leader.process.is_dead()).await;
    expect_write(secs(15)).await;
}

fn cut(one: Id, others: &[Id]) {
    let (side, others) = (vec![one], Some(others.to_vec()));
    let partition = Partition { side, others, blocks: Blocks::Everything, until: FOREVER };
    NETWORK.lock().partitions.push(partition);
}
