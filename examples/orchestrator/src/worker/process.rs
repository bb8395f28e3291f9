//! A task's process.

use std::path::Path;

use nodeseal::delivery::Delivery;
use nodeseal::id::TaskId;
use tokio::process::{Child, Command};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use crate::Result;
use crate::messages::Noted;
use crate::task::PROGRAM;

/// Takes reports about the states of tasks.
pub(super) type Notes = UnboundedSender<(TaskId, Noted)>;

/// A task. It is killed when this is dropped.
pub(super) struct Process {
    /// `true` if it was started with a directory of secrets.
    pub(super) has_secrets: bool,
    _alive: oneshot::Sender<()>,
}

impl Process {
    /// Starts a task's command, which cannot see the directory `hidden`. Reports when it runs and when it ends.
    pub(super) fn start(
        task: &TaskId,
        command: &[String],
        hidden: &Path,
        delivery: Option<&Delivery>,
        notes: Notes,
    ) -> Result<Self> {
        let mut process = Command::new(PROGRAM);
        process.arg("task").arg("--hide").arg(hidden);
        if let Some(delivery) = delivery {
            process.arg("--secrets").arg(delivery.path());
        }
        process.arg("--worker").arg(std::process::id().to_string()).arg("--").args(command);
        let child =
            process.env_clear().env("PATH", "/usr/bin:/bin").env("TASK", task.as_str()).spawn()?;
        let (alive, killed) = oneshot::channel();
        tokio::spawn(watch(task.clone(), child, killed, notes));
        Ok(Self { has_secrets: delivery.is_some(), _alive: alive })
    }
}

async fn watch(task: TaskId, mut child: Child, killed: oneshot::Receiver<()>, notes: Notes) {
    let _ = notes.send((task.clone(), Noted::Running));
    let state = tokio::select! {
        ended = child.wait() => match ended {
            Ok(status) if status.success() => Noted::Complete,
            _ => Noted::Failed,
        },
        _ = killed => {
            let _ = child.kill().await;
            return;
        }
    };
    let _ = notes.send((task, state));
}
