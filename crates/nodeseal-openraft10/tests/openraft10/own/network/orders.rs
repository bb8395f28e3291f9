//! An operator's orders, and their reports.
#![expect(unused_must_use, reason = "`done` has checked its report")]

use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use nodeseal::{RecoveryKey, key::RecoveryCard};
use nodeseal_openraft10::order::{Failure, MAX_ORDER, NodeStatus, Order, Report, Role, Success};
use nodeseal_openraft10::{MemberRefusal, found, join};

use super::*;

/// A provider whose blob is the secret itself.
#[derive(Default)]
pub(super) struct Service {
    is_down: AtomicBool,
    depends_on_boot: AtomicBool,
}

impl Provider for Service {
    fn depends_on_boot(&self) -> bool {
        self.depends_on_boot.load(SeqCst)
    }

    fn wrap(&self, _: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        Ok(secret.expose().to_vec())
    }

    fn unwrap(&self, _: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        if self.is_down.load(SeqCst) {
            return Err(WayError::Gone("it is down".into()));
        }
        Ok(SecretKey::init(|key| key.copy_from_slice(blob)))
    }
}

impl Cluster {
    /// Returns voters that were added by orders. Each has enrolled the provider `kms`, if there is a `service`.
    pub(super) async fn ordered(count: u64, service: Option<&Arc<Service>>) -> Self {
        let mut cluster = Self::empty(count, UnlockKey::generate().unwrap());
        for (node, service) in cluster.nodes.values_mut().filter_map(|it| Some((it, service?))) {
            node.dir = node.dir.clone().provider("kms", service.clone());
        }
        cluster.with_voters(count).await
    }

    /// Like [`Cluster::ordered`], with further machines that stay empty.
    pub(super) async fn ordered_among(count: u64, machines: u64) -> Self {
        Self::empty(machines, UnlockKey::generate().unwrap()).with_voters(count).await
    }

    async fn with_voters(mut self, count: u64) -> Self {
        found::<Types>(&self.nodes[&1].dir, 1, BasicNode::new("m1"), &self.key, &[]).unwrap();
        self.start(1).await;
        for id in 2..=count {
            let invited = self.done(id - 1, Order::Invite { id: id.to_string() }).await;
            let Ok(Success::Invited(invitation)) = invited.outcome else { panic!() };
            join(&self.nodes[&id].dir, invitation, &[]).unwrap();
            self.start(id).await;
            self.done(1, Order::Add { id: id.to_string(), address: format!("m{id}") }).await;
        }
        // A late report of a node's keys would look like a change that an order has made.
        for id in (1..=count).chain(1..=count) {
            self.manager(id).maintain().await.unwrap();
        }
        self
    }

    /// Gives an order as a server does, in JSON.
    pub(super) async fn give(&self, id: u64, order: Order) -> Report {
        let (manager, order) = (self.manager(id), order.to_json().unwrap());
        let given =
            tokio::spawn(async move { manager.operate_json("alice", order.expose()).await });
        Report::from_json(given.await.unwrap().expose()).unwrap()
    }

    pub(super) async fn done(&self, id: u64, order: Order) -> Report {
        let report = self.give(id, order).await;
        assert!(report.outcome.is_ok(), "{report}");
        report
    }

    pub(super) async fn settle(&self) {
        until(async || self.done(1, Order::Status).await.is_settled()).await;
    }

    /// Waits until the node `id` asks for this order.
    async fn await_request(&self, id: usize, order: &str) {
        let asks = |it: &NodeStatus| it.actions.iter().any(|it| it.order.as_deref() == Some(order));
        until(async || {
            self.done(1, Order::Status).await.nodes[id - 1].status.as_ref().is_ok_and(asks)
        })
        .await;
    }

    async fn enroll_recovery(&self) -> RecoveryKey {
        let recovery = RecoveryKey::generate().unwrap();
        self.settle().await;
        self.done(1, enroll(&recovery.card(), &self.key)).await;
        self.settle().await;
        recovery
    }

    /// Returns `true` if a way opens the key file of a running node.
    fn opens(&self, id: u64, way: Way) -> bool {
        self.manager(id).keyring().drill(way).is_ok()
    }

    /// Returns the lines of a node's audit file that have this action, and name the operator.
    pub(super) fn audited(&self, id: u64, action: &str) -> usize {
        let file = self.nodes[&id].disk.0.files.read_file("/audit.log".as_ref()).unwrap();
        let text = String::from_utf8(file).unwrap();
        text.lines().filter(|line| line.contains(action) && line.contains("alice")).count()
    }
}

fn enroll(card: &RecoveryCard, key: &UnlockKey) -> Order {
    Order::EnrollRecovery { card: card.into(), key: key.into() }
}

pub(super) fn remove(id: u64, new_key: Option<&UnlockKey>) -> Order {
    Order::Remove {
        id: id.to_string(),
        new_key: new_key.map(Into::into),
        name: None,
        never_run: false,
    }
}

fn unenroll(provider: &str, key: &UnlockKey) -> Order {
    Order::Unenroll { provider: provider.to_owned(), key: key.into() }
}

fn saved(text: &str) -> Way {
    Way::read_saved(text.as_bytes()).unwrap()
}

pub(super) fn status(report: &Report, id: usize) -> &NodeStatus {
    report.nodes[id - 1].status.as_ref().unwrap()
}

fn slots(report: &Report, id: usize) -> BTreeSet<&str> {
    status(report, id)
        .slots
        .iter()
        .map(|it| it.provider.as_ref().unwrap_or(&it.kind).as_str())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_on_a_follower_names_its_next_order_and_sends_no_key_to_another_node() {
    let service = Arc::default();
    let (cluster, key) =
        (Cluster::ordered(3, Some(&service)).await, UnlockKey::generate().unwrap());
    cluster.lines.values().for_each(|line| *line.seen.lock().unwrap() = Some(Vec::new()));
    let dropped = UnlockKey::generate().unwrap();
    cluster.done(2, Order::Rotate { new_key: (&dropped).into() }).await;
    cluster.done(3, Order::Withdraw { key: (&cluster.key).into() }).await;
    cluster.done(2, Order::Rotate { new_key: (&key).into() }).await;
    for id in 1..=3 {
        cluster.await_request(id, "confirm NEW_KEY").await;
    }
    let wrong = cluster.give(3, Order::Confirm { new_key: (&dropped).into() }).await;
    assert!(matches!(wrong.outcome, Err(Failure::Refused(_))), "{wrong}");
    cluster.done(3, Order::Confirm { new_key: (&key).into() }).await;
    cluster.settle().await;
    cluster.done(3, unenroll("kms", &key)).await;

    let report = cluster.done(2, Order::Status).await;
    let leaders = (1..=3).filter(|id| status(&report, *id).role == Role::Leader);
    assert_eq!(leaders.count(), 1);
    for (id, place) in (1_u64..=3).zip(1..) {
        let node = &report.nodes[place - 1];
        assert_eq!([&node.id, &node.address], [&id.to_string(), &format!("m{id}")]);
        assert_eq!(slots(&report, place), ["unlock-key"].into());
        let opened =
            [&cluster.key, &dropped, &key].map(|it| cluster.opens(id, saved(&it.to_text())));
        assert_eq!(opened, [false, false, true]);
        assert_eq!((cluster.audited(id, "lock.change"), cluster.audited(id, "remove kms")), (4, 1));
    }
    let seen = Vec::from_iter(
        cluster.lines.values().flat_map(|it| it.seen.lock().unwrap().take().unwrap()),
    );
    assert!(!seen.is_empty());
    for key in [&cluster.key, &dropped, &key] {
        let text = key.to_text();
        for form in [&key.secret().expose()[..], text.as_bytes(), b"83,87,77,75"] {
            assert!(!seen.iter().any(|request| request.windows(form.len()).any(|it| it == form)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leak_removes_the_recovery_key_may_be_repeated_and_leaves_a_node_that_is_down_pending() {
    let mut cluster = Cluster::ordered(3, None).await;
    let recovery = cluster.enroll_recovery().await;
    cluster.stop(3).await;
    let [second, third] = [(); 2].map(|()| UnlockKey::generate().unwrap());
    for id in [2, 1] {
        let report = cluster.done(id, Order::Leak { new_key: (&second).into() }).await;
        assert!(!report.is_settled() && report.has_majority && report.nodes[2].status.is_err());
        assert!(status(&report, 1).actions.iter().any(|it| it.text.ends_with(" m3")), "{report}");
        assert!(!cluster.opens(id, saved(&recovery.to_text())));
        // The repetition also says that it has declared nothing.
        assert_eq!(report.advice.len(), if id == 2 { 1 } else { 2 });
    }
    cluster.start(3).await;
    cluster.await_request(1, "rotate NEW_KEY").await;
    assert!(!cluster.opens(3, saved(&recovery.to_text())));
    cluster.done(3, Order::Rotate { new_key: (&third).into() }).await;
    // Something else has followed now, so this would declare nothing.
    let late = cluster.give(1, Order::Leak { new_key: (&second).into() }).await;
    assert!(matches!(late.outcome, Err(Failure::Refused(_))), "{late}");
    cluster.done(3, Order::Confirm { new_key: (&third).into() }).await;
    cluster.await_request(2, "enroll-recovery CARD KEY").await;
    cluster.done(2, Order::DeclineRecovery).await;
    cluster.settle().await;
    let again = cluster.give(1, Order::Leak { new_key: (&third).into() }).await;
    assert!(matches!(again.outcome, Err(Failure::Refused(_))), "{again}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leak_with_the_key_in_use_is_no_repetition_after_a_recovery_key_came_or_went() {
    let cluster = Cluster::ordered(1, None).await;
    let is_refused = async || {
        let report = cluster.give(1, Order::Leak { new_key: (&cluster.key).into() }).await;
        matches!(report.outcome, Err(Failure::Refused(_)))
    };
    assert!(is_refused().await);
    let recovery = cluster.enroll_recovery().await;
    assert!(is_refused().await && cluster.opens(1, saved(&recovery.to_text())));
    cluster.done(1, Order::DropRecovery { key: (&cluster.key).into() }).await;
    assert!(is_refused().await && !cluster.opens(1, saved(&recovery.to_text())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_with_a_key_removes_the_recovery_key_but_not_on_the_node_itself() {
    let cluster = Cluster::ordered(3, None).await;
    let (recovery, key) = (cluster.enroll_recovery().await, UnlockKey::generate().unwrap());
    let own = cluster.give(3, remove(3, Some(&key))).await;
    assert_eq!(own.outcome.unwrap_err(), Failure::Members(MemberRefusal::OwnEviction));
    for id in [2, 1] {
        let report = cluster.done(id, remove(3, Some(&key))).await;
        assert!(report.nodes.len() == 2 && !cluster.opens(id, saved(&recovery.to_text())));
    }
    assert!(cluster.opens(1, saved(&key.to_text())) && !cluster.opens(3, saved(&key.to_text())));
    assert_eq!(cluster.audited(1, "node.remove"), 1);
    let own = cluster.done(2, remove(2, None)).await;
    assert!(own.nodes.is_empty() && own.advice.len() == 1);
    assert_eq!(cluster.done(1, Order::Status).await.nodes.len(), 1);
    let former = cluster.done(3, Order::Status).await;
    assert!(status(&former, 3).problems.iter().any(|it| it.kind == "removed"), "{former}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_that_outlives_a_leak_on_one_node_brings_another_leak() {
    let service = Arc::<Service>::default();
    let mut cluster = Cluster::ordered(3, Some(&service)).await;
    let by_provider = || Way::provider("kms", service.clone());
    cluster.stop(3).await;
    let [other, second] = [(); 2].map(|()| UnlockKey::generate().unwrap());
    let refused = cluster.give(2, unenroll("kms", &other)).await;
    assert!(matches!(refused.outcome, Err(Failure::Refused(_))) && cluster.opens(2, by_provider()));

    let first = cluster.give(2, unenroll("kms", &cluster.key)).await;
    assert_eq!(first.outcome.as_ref().unwrap_err(), &Failure::Missing(vec!["3".to_owned()]));
    let results = Vec::from_iter(first.nodes.iter().map(|it| it.result.as_ref().unwrap().is_ok()));
    assert_eq!(results, [true, true, false]);
    assert!(!cluster.opens(1, by_provider()) && !cluster.opens(2, by_provider()));
    cluster.done(1, Order::Leak { new_key: (&second).into() }).await;

    // The provider starts it, so no unlock key has opened this node's key file.
    let keyring = unlock(&cluster.nodes[&3].dir, None).await.unwrap();
    cluster.start_with(3, 3, keyring).await.unwrap();
    let stale = cluster.give(3, unenroll("kms", &cluster.key)).await;
    assert!(matches!(stale.outcome, Err(Failure::Refused(_))), "{stale}");
    cluster.await_request(3, "unenroll kms KEY").await;
    let late = cluster.done(1, unenroll("kms", &second)).await;
    assert!(late.advice[0].order.as_deref() == Some("leak NEW_KEY") && late.advice != first.advice);
    assert_ne!(late.nodes[2].result, first.nodes[0].result);
    assert!(!cluster.opens(3, by_provider()) && cluster.opens(3, saved(&second.to_text())));
    // That report may have been lost.
    assert_eq!(cluster.done(1, unenroll("kms", &second)).await.advice, late.advice);
}

#[tokio::test(flavor = "multi_thread")]
async fn providers_are_enrolled_and_checked_on_all_nodes_and_a_misspelled_name_is_no_success() {
    let service = Arc::<Service>::default();
    let cluster = Cluster::ordered(2, Some(&service)).await;
    let both = Failure::Missing(vec!["1".to_owned(), "2".to_owned()]);
    let enroll = |name: &str| Order::Enroll { provider: name.to_owned() };
    let misspelled = cluster.give(1, unenroll("ksm", &cluster.key)).await;
    assert!(matches!(misspelled.outcome, Err(Failure::Refused(_))));
    assert_eq!(cluster.give(1, enroll("ksm")).await.outcome.unwrap_err(), both);
    cluster.done(1, unenroll("kms", &cluster.key)).await;
    assert_eq!(cluster.give(2, Order::Check).await.outcome.unwrap_err(), both);
    service.depends_on_boot.store(true, SeqCst);
    assert_eq!(cluster.give(2, enroll("kms")).await.outcome.unwrap_err(), both);
    service.depends_on_boot.store(false, SeqCst);
    for _ in 0..2 {
        let report = cluster.done(2, enroll("kms")).await;
        assert!([1, 2].iter().all(|id| slots(&report, *id) == ["kms", "unlock-key"].into()));
    }
    assert_eq!(
        [1, 2].map(|id| cluster.audited(id, "add kms") + cluster.audited(id, "ksm")),
        [1, 1]
    );
    cluster.done(2, Order::Leak { new_key: (&UnlockKey::generate().unwrap()).into() }).await;
    cluster.await_request(1, "enroll kms").await;
    cluster.done(2, enroll("kms")).await;
    cluster.done(2, Order::Check).await;
    service.is_down.store(true, SeqCst);
    let failed = cluster.give(2, Order::Check).await;
    assert!(status(&failed, 1).problems.iter().any(|it| it.kind == "provider_failed"), "{failed}");
    assert_eq!(failed.outcome.unwrap_err(), both);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_answers_beside_a_frozen_disk_a_silent_link_and_without_a_majority() {
    let cluster = Cluster::ordered(3, None).await;
    cluster.settle().await;
    cluster.nodes[&3].disk.0.holds_syncs.store(true, SeqCst);
    let keyring = cluster.manager(3).keyring().clone();
    std::thread::spawn(move || keyring.attach("stuck", b"in its write"));
    cluster.manager(1).submit(add("row")).await.unwrap();
    for id in [1, 3] {
        let report = cluster.done(id, Order::Status).await;
        assert!(status(&report, 3).problems.iter().any(|it| it.kind == "behind"), "{report}");
        assert!(!report.is_settled() && status(&report, 2).slots.len() == 1);
    }
    cluster.lines[&2].is_cut.store(true, SeqCst);
    cluster.lines[&3].is_cut.store(true, SeqCst);
    let report = cluster.done(1, Order::Status).await;
    let answered = Vec::from_iter(report.nodes.iter().map(|it| it.status.is_ok()));
    assert_eq!((report.has_majority, answered), (false, vec![true, false, false]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_order_changes_nothing_and_its_report_has_no_key() {
    let (cluster, key) = (Cluster::ordered(1, None).await, UnlockKey::generate().unwrap());
    cluster.settle().await;
    let (manager, text) = (cluster.manager(1), key.to_text());
    let (key, before) = (text.as_str(), manager.view().applied());
    for order in [
        format!(r#""{key}""#),
        format!(r#"{{"{key}":{{}}}}"#),
        format!(r#"{{"rotate":"{key}"}}"#),
        format!(r#"{{"rotate":{{"{key}":1}}}}"#),
        format!(r#"{{"rotate":{{"new_key":"{}"}}}}"#, &key[..key.len() - 1]),
        format!(r#"{{"rotate":{{"new_key":"{key}"}}}}"#),
        format!(r#"{{"rotate":{{"new_key":{:?}}}}}"#, &key.as_bytes()[1..]),
        format!(r#"{{"remove":{{"id":"\u0053{}"}}}}"#, &key[1..]),
        format!(r#""status"{}"#, " ".repeat(MAX_ORDER)),
        format!(r#"{{"remove":{{"id":"{key}"}}}}"#),
        format!(r#"{{"remove":{{"id":"2","never_run":"{key}"}}}}"#),
        format!(r#"{{"add":{{"id":"2","address":"{key}"}}}}"#),
        format!(r#"{{"add":{{"id":"2","address":"{}"}}}}"#, "a".repeat(4097)),
        format!(r#"{{"enroll":{{"provider":"{key}"}}}}"#),
        format!(r#"{{"enroll-recovery":{{"card":"{key}","key":"{key}"}}}}"#),
        format!(r#"{{"backup":{{"path":"/tmp/{key}"}}}}"#),
        r#"{"backup":{"path":"relative"}}"#.to_owned(),
        r#"{"backup":{"path":"/absent/file"}}"#.to_owned(),
        r#"{"invite":{"id":"two"}}"#.to_owned(),
    ] {
        let report =
            Report::from_json(manager.operate_json("alice", order.as_bytes()).await.expose())
                .unwrap();
        assert!(matches!(report.outcome, Err(Failure::Invalid(_))), "{order:.80}: {report}");
        assert!(!format!("{report:?}").contains(&key[9..30]));
    }
    for by in [key, &"a".repeat(256)] {
        assert!(matches!(
            manager.operate(by, Order::NextIncarnation).await.outcome,
            Err(Failure::Invalid(_))
        ));
    }
    assert_eq!(manager.view().applied(), before);
    let order = Order::Unenroll { provider: key.to_owned(), key: (&cluster.key).into() };
    assert!(!format!("{order} {order:?}").contains("SWMKEY"));
    let number = manager.view().incarnation().number();
    cluster.done(1, Order::NextIncarnation).await;
    assert_eq!(manager.view().incarnation().number(), number + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_forges_no_line_of_a_report() {
    let cluster = Cluster::ordered(1, None).await;
    cluster.settle().await;
    let lines = cluster.done(1, Order::Status).await.to_string().lines().count();
    let address = "m1\nnode 2 \u{1b}[2J".to_owned();
    let order = Order::Move { id: "1".to_owned(), address: address.clone() };
    assert!(matches!(cluster.give(1, order).await.outcome, Err(Failure::Invalid(_))));
    cluster.manager(1).move_to(1, BasicNode::new(&address)).await.unwrap();
    cluster.settle().await;
    let report = cluster.done(1, Order::Status).await;
    let text = report.to_string();
    assert!(
        report.nodes[0].address == address
            && text.lines().count() == lines
            && !text.contains('\u{1b}')
    );
}
