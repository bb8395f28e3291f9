//! The orders that write a backup.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;

use nodeseal_raft::manager::ManagerError;
use openraft::storage::RaftStateMachine;

use super::operate::Course;
use super::{ClusterTypes, Forward, Manager};
use crate::order::{Action, Failure, Order, SavedBackup, Success};

impl<C: ClusterTypes, F: Forward<C>, S: RaftStateMachine<C>> Manager<C, F, S> {
    pub(super) async fn save_backup(
        &self,
        path: &Path,
        course: &mut Course<'_>,
    ) -> Result<Success, Failure> {
        let order = Order::Backup { path: self.checked(path).await?.to_owned() };
        course.has_begun.store(true, SeqCst);
        let recorded = self.record_order(course.by, order.to_string()).await;
        recorded.map_err(|error| {
            Failure::Refused(format!("{error}; `backup-alone` does without that line"))
        })?;
        let info = self.backup(path).await?;
        let exposed = "an exposed key opens this backup: back up again when no action is pending";
        course.advice.extend(info.exposed.then(|| Action::new(exposed, Some("backup PATH"))));
        course.advice.extend(other_files(&info.kept, &info.temporary));
        Ok(self.saved(path, None, info.index))
    }

    pub(super) async fn save_backup_alone(
        &self,
        path: &Path,
        course: &mut Course<'_>,
    ) -> Result<Success, Failure> {
        let order = Order::BackupAlone { path: self.checked(path).await?.to_owned() };
        course.has_begun.store(true, SeqCst);
        // This node may have the last copy of the data, and a disk that takes no write.
        if let Err(error) = self.record_order(course.by, order.to_string()).await {
            course.advice.push(Action::new(
                format!("note elsewhere who has taken this backup, because {error}"),
                None,
            ));
        }
        let info = self.backup_alone(path).await?;
        course.advice.extend(other_files(&info.kept, &info.temporary));
        Ok(self.saved(path, info.term, info.index))
    }

    /// Checks the path of a backup. The operator does not know the node's working directory.
    async fn checked<'a>(&self, path: &'a Path) -> Result<&'a Path, Failure> {
        let dir = path.parent().filter(|_| path.is_absolute() && path.to_str().is_some());
        let dir = dir
            .ok_or_else(|| Failure::invalid("the backup's path must be absolute, and UTF-8"))?
            .to_owned();
        if !self.run(move |_| dir.is_dir()).await.map_err(ManagerError::from)? {
            return Err(Failure::invalid(
                "the backup's directory does not exist on this node's machine",
            ));
        }
        Ok(path)
    }

    fn saved(&self, path: &Path, term: Option<u64>, index: u64) -> Success {
        let node = self.raft().node_id().to_string();
        Success::Saved(SavedBackup { node, path: path.to_owned(), term, index })
    }
}

fn other_files(kept: &[PathBuf], temporary: &[PathBuf]) -> Vec<Action> {
    let kept = kept.iter().map(|it| {
        (it, "is an earlier backup that may hold something else: delete it if you do not need it")
    });
    let temporary = temporary
        .iter()
        .map(|it| (it, "is left from another backup: delete it when no backup runs"));
    kept.chain(temporary)
        .map(|(path, what)| Action::new(format!("{} {what}", path.display()), None))
        .collect()
}
