//! A node's state at one moment, for probes, metrics and operators.

use core::fmt::{self, Write};

use super::NodeDir;
use super::metrics::{self, Sample};
use super::problem::Problem;

/// A node's problems and metrics at one moment, from [`NodeDir::health`].
///
/// It prints `ok`, or a line for each problem, without a final line break. **Those lines can hold paths and a provider's
/// messages**, so show them only to operators. Each begins with its kind, which is also a label in the metrics. Later
/// releases may add kinds.
///
/// | Kind | Meaning | Effect |
/// |---|---|---|
/// | `raft_stopped` | [`Alert::Stopped`] | [needs a restart](Health::needs_restart) |
/// | `write_failed` | the log or the key file is [poisoned](crate::Error::Poisoned) | needs a restart |
/// | `closed` | the node is locked, starting or stopped | not [ready](Health::is_ready) |
/// | `shortage` | [`Alert::Shortage`] | not ready |
/// | `stalled` | raft has not answered for five seconds, or a write or an fsync for 30 | not ready |
/// | `no_leader` | a manager knows no leader, as in an election; or for three election timeouts, it has not heard from its leader, or as the leader from a majority | not ready |
/// | `entries_refused` | [`Alert::EntriesRefused`] | not ready |
/// | `catching_up` | a manager has not yet applied what the cluster had committed at its start | not ready |
/// | `second_cluster` | a manager is its cluster's only member, and another cluster calls it as one of its own | not ready |
/// | `writes_stuck` | [`Alert::WritesStuck`] | none |
/// | `file_missing` | the key file, the snapshot or another file of the log is gone, so the next start would fail | none |
/// | `foreign_requests` | a manager has refused a request of another cluster in the last ten seconds | none |
/// | `disk_full` | a call of the log has found the disk full, and nothing was written since | none |
/// | `autolock_off` | [`Alert::Unlocked`] | none |
/// | `provider_failed` | [`Alert::Waiting`] or [`Alert::Drill`] | none |
/// | `provider_outdated` | [`Alert::Stale`] or [`Alert::Renewal`] | none |
/// | `anchor_failed`, `rotation_failed`, `old_row_key`, `maintenance_failed` | [`Alert::Anchor`], [`Alert::Rotation`], [`Alert::OldRowKey`], [`Alert::Maintenance`] | none |
/// | `rows_unopened` | [`Alert::RowsUnopened`] | none |
/// | `action_pending` | a manager's duty; without a manager, an exposed or unconfirmed key | none |
/// | `recovery_key_lost` | a manager's duty to enroll a recovery key, which is no `action_pending` | none |
///
/// An alert's problem lasts until the next attempt, [`NodeDir::check`] or [`NodeDir::enroll`] succeeds. The need for a
/// restart outlasts the stop, and ends when the next start begins.
///
/// # Examples
///
/// ```
/// # use nodeseal::{Identity, NodeDir};
/// let health = NodeDir::new("/var/lib/node", Identity::new("prod", "m1")?, drop).health();
/// assert!(!health.is_ready() && !health.needs_restart());
/// assert!(health.to_string().starts_with("closed: "));
/// # Ok::<(), nodeseal::Error>(())
/// ```
///
/// [`Alert::Stopped`]: crate::Alert::Stopped
/// [`Alert::Shortage`]: crate::Alert::Shortage
/// [`Alert::WritesStuck`]: crate::Alert::WritesStuck
/// [`Alert::OldRowKey`]: crate::Alert::OldRowKey
/// [`Alert::RowsUnopened`]: crate::Alert::RowsUnopened
/// [`Alert::EntriesRefused`]: crate::Alert::EntriesRefused
/// [`Alert::Unlocked`]: crate::Alert::Unlocked
/// [`Alert::Waiting`]: crate::Alert::Waiting
/// [`Alert::Drill`]: crate::Alert::Drill
/// [`Alert::Stale`]: crate::Alert::Stale
/// [`Alert::Renewal`]: crate::Alert::Renewal
/// [`Alert::Anchor`]: crate::Alert::Anchor
/// [`Alert::Rotation`]: crate::Alert::Rotation
/// [`Alert::Maintenance`]: crate::Alert::Maintenance
#[derive(Debug, Clone)]
pub struct Health {
    problems: Vec<(Problem, String)>,
    samples: Vec<Sample>,
}

impl NodeDir {
    /// Returns the node's problems and metrics. Call it on the `NodeDir` that starts the node, or on a clone: another
    /// [`NodeDir::new`] knows nothing of that start.
    ///
    /// It copies what the [timers](NodeDir#timers) have seen in the last second. So it touches no file, waits for no disk
    /// or provider, and works before the node is unlocked and after it has stopped. The store from [`NodeDir::create`] is
    /// no start.
    ///
    /// It sees the manager from an adapter's `open` or `open_with`. On another engine, it knows neither the leader nor the
    /// cluster's duties, and you can report that engine's end with [`NodeDir::alert`].
    ///
    /// # Examples
    ///
    /// ```
    /// fn answer(dir: &nodeseal::NodeDir, path: &str) -> (u16, String) {
    ///     let health = dir.health();
    ///     match path {
    ///         "/metrics" => (200, health.metrics()),
    ///         "/ready" => (if health.is_ready() { 200 } else { 503 }, String::new()),
    ///         "/live" => (if health.needs_restart() { 503 } else { 200 }, String::new()),
    ///         _ => (404, String::new()),
    ///     }
    /// }
    /// ```
    #[must_use]
    #[doc(alias("liveness", "metrics", "monitoring", "Prometheus", "readiness"))]
    pub fn health(&self) -> Health {
        let record = self.record();
        let problems = record.problems(self.patience);
        Health { samples: metrics::samples(&record, &problems), problems }
    }
}

impl Health {
    /// Returns `true` if the node can take requests. Use it for a readiness probe or a load balancer.
    /// [`NodeDir::health`] has an example.
    ///
    /// A manager is ready once it has applied what the cluster had committed at its start. From then on, a follower is ready
    /// if it hears from a leader, even if it falls behind or that leader has lost its majority. If openraft's heartbeats are
    /// off, one message since the start is enough. A follower whose directory is an older copy is not ready if it cannot catch
    /// up.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        !self.problems.iter().any(|(kind, _)| kind.prevents_requests())
    }

    /// Returns `true` if the node will not work again without a restart. Use it for a liveness probe.
    /// [`NodeDir::health`] has an example.
    ///
    /// A node that waits for a key, a provider, a leader or its disk needs no restart, which would only lock it.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        self.problems.iter().any(|(kind, _)| kind.needs_restart())
    }

    /// Returns the kind and the text of each problem, the gravest first. Unlike in the printed form, the texts are not escaped.
    ///
    /// # Examples
    ///
    /// ```
    /// # let dir = nodeseal::NodeDir::new("/var/lib/node", nodeseal::Identity::new("prod", "m1")?, drop);
    /// assert!(dir.health().problems().any(|(kind, _)| kind == "closed"));
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn problems(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.problems.iter().map(|(kind, why)| (kind.label(), why.as_str()))
    }

    /// Returns the metrics in Prometheus's text format 0.0.4. The manual's page "Monitoring" lists them, and
    /// [`NodeDir::health`] has an example.
    ///
    /// All names begin with `nodeseal_`, so you can append the text to your own. No label names the node, so serve each
    /// `NodeDir` of a process under a path of its own.
    #[must_use]
    pub fn metrics(&self) -> String {
        metrics::text(&self.samples)
    }

    /// Returns the name, the labels and the value of each sample in [`Health::metrics`], for another registry. The
    /// labels are not escaped. A name that ends in `_total` is a counter, and the others are gauges.
    ///
    /// # Examples
    ///
    /// ```
    /// # let dir = nodeseal::NodeDir::new("/var/lib/node", nodeseal::Identity::new("prod", "m1")?, drop);
    /// let health = dir.health();
    /// let mut problems = health.samples().filter(|(name, _, value)| *name == "nodeseal_problem" && *value > 0.0);
    /// assert_eq!(problems.next().unwrap().1, [("kind", "closed")]);
    /// # Ok::<(), nodeseal::Error>(())
    /// ```
    pub fn samples(&self) -> impl Iterator<Item = (&'static str, Vec<(&'static str, &str)>, f64)> {
        self.samples.iter().map(|sample| {
            let labels = sample.labels.iter().map(|(label, text)| (*label, text.as_str()));
            (sample.name, labels.collect(), sample.value)
        })
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.problems.is_empty() {
            return f.write_str("ok");
        }
        for (at, (kind, why)) in self.problems.iter().enumerate() {
            write!(f, "{}{}: ", if at == 0 { "" } else { "\n" }, kind.label())?;
            // A name or a path must not forge a line, or steer a terminal.
            why.chars().try_for_each(|c| match c {
                '"' | '\'' | '\\' => f.write_char(c),
                _ => write!(f, "{}", c.escape_debug()),
            })?;
        }
        Ok(())
    }
}
