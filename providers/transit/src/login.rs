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
/// let token = Login::token_file("/run/vault/token");
/// let by_agent = Login::by_agent();
/// let app_role = Login::app_role("59d6d1ca-47bb-4e7e-a40b-8be3bc5a0ba8", "/run/credentials/secret-id");
/// let pod = Login::kubernetes("nodeseal");
/// ```
#[derive(Clone)]
pub struct Login(Method);

#[derive(Clone)]
enum Method {
    Agent,
    Token(PathBuf),
    AppRole(String, PathBuf),
    Kubernetes(String, PathBuf),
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
    /// Uses the token in this file, and renews it after each call that succeeds. A running node calls once a day, so give the token a
    /// period of several days, or let another program replace it. Enrollment refuses a token with a limited number of uses, if the token
    /// may look itself up.
    #[must_use]
    pub fn token_file(path: impl Into<PathBuf>) -> Self {
        Self(Method::Token(path.into()))
    }

    /// Sends no token, because the address is that of a Vault Agent or Proxy which adds its own.
    #[must_use]
    pub const fn by_agent() -> Self {
        Self(Method::Agent)
    }

    /// Logs in with AppRole. Each call uses the secret ID once, so limit neither its uses nor its lifetime.
    #[must_use]
    pub fn app_role(role_id: &str, secret_id_file: impl Into<PathBuf>) -> Self {
        Self(Method::AppRole(role_id.to_owned(), secret_id_file.into()))
    }

    /// Logs in with the service account of the pod, under the server's role `role`.
    #[must_use]
    pub fn kubernetes(role: &str) -> Self {
        Self::kubernetes_from(role, "/var/run/secrets/kubernetes.io/serviceaccount/token")
    }

    /// Like [`Login::kubernetes`], for a token that is projected to another file.
    #[must_use]
    pub fn kubernetes_from(role: &str, jwt_file: impl Into<PathBuf>) -> Self {
        Self(Method::Kubernetes(role.to_owned(), jwt_file.into()))
    }

    /// Returns `true` if all calls use the same token.
    pub(crate) const fn keeps_token(&self) -> bool {
        matches!(self.0, Method::Token(_))
    }

    pub(crate) fn token(
        &self,
        server: &Server,
        mount: Option<&str>,
    ) -> Result<Option<Zeroizing<String>>, WayError> {
        let (usual, role, field, secret) = match &self.0 {
            Method::Agent => return Ok(None),
            Method::Token(file) => return secret("token", file).map(Some),
            Method::AppRole(id, file) => {
                ("approle", ["role_id", id], "secret_id", secret("secret ID", file)?)
            }
            Method::Kubernetes(role, file) => {
                ("kubernetes", ["role", role], "jwt", secret("service account token", file)?)
            }
        };
        let path = format!("auth/{}/login", checked("login's mount", mount.unwrap_or(usual))?);
        let LoggedIn { auth } = server.call(&path, None, &[role, [field, &secret]])?;
        Ok(Some(auth.client_token))
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}
