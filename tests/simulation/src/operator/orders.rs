//! Giving an order for a member, and repeating it.

use std::time::Duration;

use node::Id;
use nodeseal::UnlockKey;
use nodeseal_openraft10::MemberRefusal;
use nodeseal_openraft10::order::{Failure, Order, Report, Success};

use crate::cluster::{self, Role};
use crate::oracle::{stops, verdicts};
use crate::report::count;
use crate::runtime::{choose, millis, one_in, pause, secs, up_to};

pub fn invite(id: Id) -> Order {
    Order::Invite { id: id.to_string() }
}

pub fn add(id: Id, address: &str) -> Order {
    Order::Add { id: id.to_string(), address: address.to_owned() }
}

pub fn move_to(id: Id, address: &str) -> Order {
    Order::Move { id: id.to_string(), address: address.to_owned() }
}

pub fn remove(id: Id, new_key: Option<&UnlockKey>) -> Order {
    Order::Remove {
        id: id.to_string(),
        new_key: new_key.map(Into::into),
        name: None,
        never_run: false,
    }
}

/// Gives an order to any voter but `avoided`. Returns `None` if that node is down, or the operator loses `patience`.
pub async fn give(order: Order, avoided: Option<Id>, patience: Duration) -> Option<Report> {
    let mut voters = cluster::with_roles(&[Role::Voter, Role::Leaving]);
    voters.retain(|id| Some(*id) != avoided);
    let (node, text) = (cluster::running(choose(&voters))?, order.to_string());
    let report = node.ask(patience, |it| it.operate(order)).await;
    trace!(
        "operator: {text} on m{}: {:?}",
        node.id,
        report.as_ref().map(|it| it.outcome.as_ref().err())
    );
    match report.as_ref().map(|it| &it.outcome) {
        Some(Err(failure)) => stops::complaint(&node.disk, "an order", failure),
        None => count("interrupted changes of members"),
        Some(Ok(_)) => {}
    }
    report
}

/// Asks for a report, and has the oracle judge it.
pub async fn ask_for_status(id: Id, is_being_added: bool) {
    if let Some(report) = give(Order::Status, None, secs(7)).await {
        verdicts::report(&report, id, is_being_added).await;
    }
}

fn patience() -> Duration {
    choose(&[up_to(millis(40)), up_to(millis(400)), secs(8), secs(90), secs(90)])
}

/// Repeats an order for the node `id`, until it is done or is refused for a reason that no fault explains. The operator often
/// loses patience, which interrupts the order. Sometimes a colleague gives the same order at the same time, or once more.
pub async fn repeat(id: Id, order: &(dyn Fn() -> Order + Sync)) -> Result<Success, MemberRefusal> {
    let avoided = matches!(order(), Order::Remove { new_key: Some(_), .. }).then_some(id);
    // It is known only while each attempt has been refused.
    let mut before = Some(verdicts::confirmed().await);
    let is_new = before.as_ref().is_some_and(|it| !it.members.contains_key(&id));
    loop {
        let report = if one_in(6) {
            count("orders given twice at once");
            before = None;
            tokio::join!(give(order(), avoided, patience()), give(order(), avoided, patience())).0
        } else {
            give(order(), avoided, patience()).await
        };
        match report.map(|it| it.outcome) {
            Some(Ok(_)) if one_in(6) => {
                count("orders repeated when done");
                before = None;
            }
            Some(Ok(done)) => return Ok(done),
            Some(Err(failure @ (Failure::Members(_) | Failure::Refused(_)))) => {
                if let Some(before) = &before {
                    verdicts::unchanged(&order().to_string(), id, before).await;
                }
                if let Failure::Members(refusal) = failure
                    && !may_pass(&refusal)
                {
                    return Err(refusal);
                }
            }
            _ => {
                before = None;
                if one_in(2) {
                    ask_for_status(id, is_new).await;
                }
            }
        }
        pause(up_to(millis(500))).await;
    }
}

const fn may_pass(refusal: &MemberRefusal) -> bool {
    use MemberRefusal::{LeaderUnreachable, NoMajority, Removed, Unreachable};
    matches!(refusal, Unreachable(_) | LeaderUnreachable { .. } | NoMajority | Removed)
}

pub fn must<T>(what: &str, result: Result<T, MemberRefusal>) -> T {
    result.unwrap_or_else(|refusal| fail!(Procedures, "{what} is refused: {refusal}"))
}
