//! The ways to get a token.

use std::path::PathBuf;

use nodeseal::keyring::WayError;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::files::secret;
use crate::server::{Server, checked};

/// A way to log in. Its file is read at each call.
///
/// # Examples
///
/// ```
/// use nodeseal_transit::Login;
///
/// let from_agent = Login::token_file("/run/vault/token");
/// let app_role = Login::app_role("59d6d1ca-47bb-4e7e-a40b-8be3bc5a0ba8", "/run/credentials/secret-id");
/// let pod = Login::kubernetes("nodeseal");
/// ```
#[derive(Clone)]
pub struct Login {
    file: PathBuf,
    method: Method,
}

#[derive(Clone)]
enum Method {
    Token,
    AppRole(String),
    Kubernetes(String),
}

#[derive(Deserialize)]
struct LoggedIn {
    auth: Auth,
}

#[derive(Deserialize)]
struct Auth {
    client_token: Zeroizing<String>,
}

impl Login {
    /// Uses the token in this file. Another program, such as Vault's agent, must replace it before it expires.
    #[must_use]
    pub fn token_file(path: impl Into<PathBuf>) -> Self {
        Self { file: path.into(), method: Method::Token }
    }

    /// Logs in with AppRole. Each call uses the secret ID once, so limit neither its uses nor its lifetime.
    #[must_use]
    pub fn app_role(role_id: &str, secret_id_file: impl Into<PathBuf>) -> Self {
        Self { file: secret_id_file.into(), method: Method::AppRole(role_id.to_owned()) }
    }

    /// Logs in with the service account of the pod, under the server's role `role`.
    #[must_use]
    pub fn kubernetes(role: &str) -> Self {
        Self::kubernetes_from(role, "/var/run/secrets/kubernetes.io/serviceaccount/token")
    }

    /// Like [`Login::kubernetes`], for a token that is projected to another file.
    #[must_use]
    pub fn kubernetes_from(role: &str, jwt_file: impl Into<PathBuf>) -> Self {
        Self { file: jwt_file.into(), method: Method::Kubernetes(role.to_owned()) }
    }

    pub(crate) const fn issues_tokens(&self) -> bool {
        !matches!(self.method, Method::Token)
    }

    pub(crate) fn token(
        &self,
        server: &Server,
        mount: Option<&str>,
    ) -> Result<Zeroizing<String>, WayError> {
        let (usual, role, what, field) = match &self.method {
            Method::Token => return secret("token", &self.file),
            Method::AppRole(id) => ("approle", ["role_id", id], "secret ID", "secret_id"),
            Method::Kubernetes(role) => {
                ("kubernetes", ["role", role], "service account token", "jwt")
            }
        };
        let path = format!("auth/{}/login", checked("login's mount", mount.unwrap_or(usual))?);
        let LoggedIn { auth } =
            server.call(&path, None, &[role, [field, &secret(what, &self.file)?]])?;
        Ok(auth.client_token)
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}
