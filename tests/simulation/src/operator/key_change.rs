//! One change of the keys, as an order or as a call.

use std::sync::Arc;

use nodeseal::cluster::{KeyIntent, KeyRefusal};
use nodeseal::{RecoveryKey, UnlockKey};
use nodeseal_openraft10::ManagerError;
use nodeseal_openraft10::order::{Failure, Order};

use super::any_member;
use crate::cluster::Running;
use crate::oracle::stops;
use crate::report::count;
use crate::runtime::{millis, one_in, pause, secs};
use crate::settings::settings;

pub enum KeyChange {
    Rotate(Arc<UnlockKey>),
    Confirm(Arc<UnlockKey>),
    Withdraw(Arc<UnlockKey>),
    Leak(Arc<UnlockKey>),
    EnrollRecovery(Arc<RecoveryKey>, Arc<UnlockKey>),
    DropRecovery(Arc<UnlockKey>),
    DeclineRecovery,
}

impl KeyChange {
    fn intent(&self) -> KeyIntent {
        match self {
            Self::Rotate(key) => KeyIntent::rotate(key),
            Self::Confirm(key) => KeyIntent::confirm(key),
            Self::Withdraw(key) => KeyIntent::withdraw(&**key),
            Self::Leak(key) => KeyIntent::leak(key),
            Self::EnrollRecovery(new, key) => KeyIntent::enroll_recovery(&new.card(), &**key),
            Self::DropRecovery(key) => KeyIntent::drop_recovery(&**key),
            Self::DeclineRecovery => KeyIntent::decline_recovery(),
        }
    }

    fn order(&self) -> Order {
        let saved = |key: &Arc<UnlockKey>| (&**key).into();
        match self {
            Self::Rotate(key) => Order::Rotate { new_key: saved(key) },
            Self::Confirm(key) => Order::Confirm { new_key: saved(key) },
            Self::Withdraw(key) => Order::Withdraw { key: saved(key) },
            Self::Leak(key) => Order::Leak { new_key: saved(key) },
            Self::EnrollRecovery(new, key) => {
                Order::EnrollRecovery { card: (&new.card()).into(), key: saved(key) }
            }
            Self::DropRecovery(key) => Order::DropRecovery { key: saved(key) },
            Self::DeclineRecovery => Order::DeclineRecovery,
        }
    }

    /// Repeats the change on any member until one gives an answer. Returns `false` if it is refused because a member lags.
    pub async fn attempt(&self) -> bool {
        let intent = (!settings().gives_key_orders).then(|| self.intent());
        loop {
            if let Some(node) = any_member() {
                let result = self.ask(&node, intent.clone()).await;
                trace!("operator: {} on m{}: {result:?}", self.order(), node.id);
                match result {
                    Some(Ok(())) => break,
                    Some(Err(Failure::Refused(why))) if is_lag(&why) => return false,
                    // A node that is being removed refuses every order.
                    Some(Err(Failure::Refused(why))) if why.contains("removed this node") => {}
                    Some(Err(Failure::Refused(why))) => {
                        fail!(Procedures, "{} is refused: {why}", self.order())
                    }
                    Some(Err(error)) => stops::complaint(&node.disk, "a change of keys", &error),
                    None => {}
                }
            }
            pause(millis(500)).await;
        }
        count("changes of keys");
        true
    }

    /// Also repeats the change while a member lags.
    pub async fn make(&self) {
        while !self.attempt().await {
            pause(millis(500)).await;
        }
    }

    /// The operator often loses patience.
    async fn ask(&self, node: &Running, intent: Option<KeyIntent>) -> Option<Result<(), Failure>> {
        let patience = if one_in(3) { secs(200) } else { secs(8) };
        Some(match intent {
            Some(intent) => {
                node.ask(patience, |it| it.change_keys(intent)).await?.map_err(ManagerError::into)
            }
            None => node.ask(patience, |it| it.operate(self.order())).await?.outcome.map(drop),
        })
    }
}

/// An order's refusal is only a text.
fn is_lag(why: &str) -> bool {
    let lagging = KeyRefusal::Lagging(Vec::new()).to_string();
    why.ends_with(lagging.trim_start_matches("a manager"))
}
