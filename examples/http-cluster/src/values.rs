//! The routes for clients and probes. They work on any node.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Router, routing::get};
use nodeseal::NodeDir;
use nodeseal_openraft10::Json;

use crate::rows::{Command, Put, Rows};
use crate::transport::Manager;

type Failed = (StatusCode, String);

pub fn routes(manager: Manager, rows: Rows, dir: NodeDir) -> Router {
    let probe =
        |is_well: fn(&nodeseal::Health) -> bool| {
            let dir = dir.clone();
            get(async move || {
                if is_well(&dir.health()) {
                    StatusCode::OK
                } else {
                    StatusCode::SERVICE_UNAVAILABLE
                }
            })
        };
    Router::new()
        .route("/values/{key}", get(read).put(write))
        .route("/ready", probe(|health| health.is_ready()))
        .route("/live", probe(|health| !health.needs_restart()))
        .with_state((manager, rows))
}

async fn write(
    State((manager, _)): State<(Manager, Rows)>,
    Path(key): Path<String>,
    text: String,
) -> Result<(), Failed> {
    let put = Json::new(&Put { key, value: text.into() }).map_err(unavailable)?;
    manager.submit(Command::Own(put)).await.map(drop).map_err(unavailable)
}

async fn read(
    State((manager, rows)): State<(Manager, Rows)>,
    Path(key): Path<String>,
) -> Result<String, Failed> {
    manager.barrier().await.map_err(unavailable)?;
    let text = rows.lock().get(&key).and_then(|value| value.as_str().map(str::to_owned));
    text.ok_or((StatusCode::NOT_FOUND, "nothing is stored under this key".to_owned()))
}

fn unavailable(error: impl ToString) -> Failed {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
