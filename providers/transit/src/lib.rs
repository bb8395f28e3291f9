//! A nodeseal provider for the Transit engine of Vault and OpenBao.
//!
#![doc = include_str!("../README.md")]

mod files;
mod gather;
mod login;
mod route;
mod server;
mod tls;

use std::path::PathBuf;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use nodeseal::keyring::{Provider, WayError};
use nodeseal::secret::SecretKey;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

pub use login::Login;
pub use route::proxy_from_env;
use server::{Failure, Server, Settings, checked};

/// A provider that protects slot secrets with a key of the Transit engine.
///
/// The slot's context, which names the cluster, the node and the slot, is the associated data. The blob is the server's
/// ciphertext. Each call reads the provider's files and logs in. It revokes no token, because a proxy may have put its own in that
/// token's place. So let the role issue batch tokens, which the server does not store.
///
/// A call fails with [`WayError::Gone`] if the server is unreachable, sealed, overloaded or redirects, or if a file is
/// missing. It fails with [`WayError::Refused`] if the server denies it, if its certificate is not trusted, or if a
/// setting or a file is malformed. A file has at most 1 MiB, and so has an answer.
///
/// # Examples
///
/// ```
/// use nodeseal_transit::{Login, TransitProvider};
///
/// let provider = TransitProvider::new("https://vault:8200", "nodeseal", Login::token_file("/run/vault/token"))
///     .ca_file("/etc/vault/ca.pem")
///     .client_cert("/etc/vault/node.pem", "/run/credentials/node.key")
///     .proxy("http://proxy:3128")
///     .namespace("team-a")
///     .mount("keys/transit");
/// ```
#[derive(Clone)]
pub struct TransitProvider {
    server: Settings,
    login: Login,
    login_mount: Option<String>,
    mount: String,
    key: String,
}

#[derive(Deserialize)]
struct Answer<T> {
    data: T,
}

#[derive(Deserialize)]
struct Key {
    latest_version: u64,
}

#[derive(Deserialize)]
struct Token {
    /// It is 0 for no limit, and negative after the last use.
    num_uses: i64,
    /// The request that has made it.
    #[serde(default)]
    path: String,
    /// The seconds that it has left. It is 0 if it never expires.
    #[serde(default)]
    ttl: i64,
    #[serde(default)]
    period: i64,
    #[serde(default)]
    explicit_max_ttl: i64,
    #[serde(default)]
    renewable: bool,
}

impl Token {
    /// Says why the token would lock the node out one day.
    fn fault(&self) -> Option<&'static str> {
        // An agent replaces the token of a login. A role's token may have a period that only the role shows.
        let is_by_hand = ["auth/token/create", "auth/token/create-orphan"].contains(&&*self.path);
        let lasts =
            self.ttl == 0 || self.period > 0 && self.renewable && self.explicit_max_ttl == 0;
        if self.num_uses != 0 {
            Some(
                "the token has a limited number of uses, after which the node is locked out: create one without -use-limit",
            )
        } else if is_by_hand && !lasts {
            Some(
                "the token expires despite its renewals, and the node is then locked out: create one with only -policy=NAME -orphan -period=168h",
            )
        } else {
            None
        }
    }
}

#[derive(Deserialize)]
struct Encrypted {
    ciphertext: String,
}

#[derive(Deserialize)]
struct Decrypted {
    plaintext: Zeroizing<String>,
}

/// One login, for the requests of one call.
struct Session<'a> {
    provider: &'a TransitProvider,
    server: Server,
    token: Option<Zeroizing<String>>,
}

impl TransitProvider {
    /// Returns a provider for the Transit key `key` of the server at `address`, such as `https://vault:8200`. Plain
    /// `http` is accepted only for a loopback address, as that of a local agent. `unix://` is not supported. The first
    /// call reports a malformed setting.
    ///
    /// [The type](TransitProvider#examples) has an example of this and the other settings.
    #[must_use]
    pub fn new(address: &str, key: &str, login: Login) -> Self {
        let (address, timeout) = (address.to_owned(), Duration::from_secs(10));
        let server = Settings {
            address,
            ca_file: None,
            client_cert: None,
            proxy: None,
            namespace: None,
            timeout,
        };
        Self { server, login, login_mount: None, mount: "transit".to_owned(), key: key.to_owned() }
    }

    /// Trusts the certificates in this file, in PEM or DER, in place of the system's CAs. One of them may be the server's own, such as
    /// a self-signed one. The host's name and the dates are checked in any case.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.server.ca_file = Some(path.into());
        self
    }

    /// Shows this certificate to a server that demands one. Both files are in PEM or DER, and are read at each call.
    #[must_use]
    pub fn client_cert(
        mut self,
        cert_file: impl Into<PathBuf>,
        key_file: impl Into<PathBuf>,
    ) -> Self {
        self.server.client_cert = Some((cert_file.into(), key_file.into()));
        self
    }

    /// Reaches the server through this proxy, such as `http://proxy:3128`, which sees only TLS. A loopback address is never proxied.
    /// By default, no proxy is used: see [`proxy_from_env`].
    #[must_use]
    pub fn proxy(mut self, url: &str) -> Self {
        self.server.proxy = Some(url.to_owned());
        self
    }

    /// Sets the namespace of the engine and the login.
    #[must_use]
    pub fn namespace(mut self, namespace: &str) -> Self {
        self.server.namespace = Some(namespace.to_owned());
        self
    }

    /// Sets the path at which the Transit engine is mounted. The default is `transit`.
    #[must_use]
    pub fn mount(mut self, path: &str) -> Self {
        path.clone_into(&mut self.mount);
        self
    }

    /// Sets the path under `auth/` at which the login method is mounted. The default is `approle` or `kubernetes`.
    #[must_use]
    pub fn login_mount(mut self, path: &str) -> Self {
        self.login_mount = Some(path.to_owned());
        self
    }

    /// Sets the time limit of each request. The default is 10 seconds.
    #[must_use]
    pub const fn timeout(mut self, time: Duration) -> Self {
        self.server.timeout = time;
        self
    }

    fn log_in(&self) -> Result<Session<'_>, WayError> {
        // Before a secret ID is used up.
        self.path("keys")?;
        let server = Server::new(&self.server)?;
        let token = self.login.token(&server, self.login_mount.as_deref())?;
        Ok(Session { provider: self, server, token })
    }

    /// Makes the requests of one call, and then keeps a token from a file alive.
    fn in_session<T>(
        &self,
        requests: impl FnOnce(&Session<'_>) -> Result<T, Failure>,
    ) -> Result<T, WayError> {
        let session = self.log_in()?;
        let answer = requests(&session)?;
        if let Some(token) = session.token().filter(|_| self.login.keeps_token()) {
            session.server.renew(token);
        }
        Ok(answer)
    }

    fn path(&self, action: &str) -> Result<String, WayError> {
        if self.key.contains('/') {
            return Err(refused("the key's name has a slash: set the mount apart from it"));
        }
        Ok(format!("{}/{action}/{}", checked("mount", &self.mount)?, checked("key", &self.key)?))
    }
}

impl Session<'_> {
    fn token(&self) -> Option<&str> {
        self.token.as_deref().map(String::as_str)
    }

    fn call<T: DeserializeOwned>(&self, action: &str, fields: &[[&str; 2]]) -> Result<T, Failure> {
        let path = self.provider.path(action)?;
        self.server.call(&path, self.token(), fields).map(|Answer { data }| data)
    }

    fn decrypt(&self, context: &[u8], ciphertext: &str) -> Result<Decrypted, Failure> {
        let context = Base64::encode_string(context);
        self.call("decrypt", &[["ciphertext", ciphertext], ["associated_data", &context]])
    }
}

impl Provider for TransitProvider {
    /// Refuses a key that is missing, and proves that another context does not decrypt.
    fn wrap(&self, context: &[u8], secret: &SecretKey) -> Result<Vec<u8>, WayError> {
        let plaintext = Zeroizing::new(Base64::encode_string(secret.expose()));
        let fields =
            [["plaintext", &plaintext], ["associated_data", &Base64::encode_string(context)]];
        self.in_session(|session| {
            // First, because a policy that grants `create` would make a missing key.
            session.call::<Key>("keys", &[])?;
            let Encrypted { ciphertext } = session.call("encrypt", &fields)?;
            match session.decrypt(&[context, b"?"].concat(), &ciphertext) {
                Err(Failure { status: Some(400), .. }) => Ok(ciphertext.into_bytes()),
                Err(failure) => Err(failure),
                Ok(_) => Err(refused("the key or the server ignores associated data: use aes256-gcm96, or upgrade the server").into()),
            }
        })
    }

    fn unwrap(&self, context: &[u8], blob: &[u8]) -> Result<SecretKey, WayError> {
        let ciphertext = str::from_utf8(blob).ok().filter(|_| version(blob).is_some());
        let ciphertext = ciphertext.ok_or(WayError::Wrong)?;
        let Decrypted { plaintext } = self.in_session(|it| it.decrypt(context, ciphertext))?;
        let mut is_whole = false;
        let secret = SecretKey::init(|bytes| {
            let len = bytes.len();
            is_whole = Base64::decode(&*plaintext, bytes).is_ok_and(|it| it.len() == len);
        });
        is_whole.then_some(secret).ok_or(WayError::Wrong)
    }

    fn is_stale(&self, blob: &[u8]) -> bool {
        self.try_is_stale(blob).unwrap_or(true)
    }

    /// Returns `true` if the key has a later version.
    fn try_is_stale(&self, blob: &[u8]) -> Result<bool, WayError> {
        let Some(version) = version(blob) else { return Ok(false) };
        Ok(version < self.in_session(|it| it.call::<Key>("keys", &[]))?.latest_version)
    }

    /// Refuses a token from a file that has a limited number of uses, or that was created by hand and will expire.
    fn check_enrollment(&self) -> Result<(), WayError> {
        if !self.login.keeps_token() {
            return Ok(());
        }
        let session = self.log_in()?;
        match session
            .server
            .call::<Answer<Token>>("auth/token/lookup-self", session.token(), &[])
            .map_err(WayError::from)
        {
            Ok(Answer { data }) => data.fault().map_or(Ok(()), |why| Err(refused(why))),
            // A policy may forbid the question. If the token is no good at all, the enrollment says so.
            Err(WayError::Refused(_)) => Ok(()),
            Err(outage) => Err(outage),
        }
    }
}

impl std::fmt::Debug for TransitProvider {
    /// Leaves out the address, which may wrongly hold a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { mount, key, .. } = self;
        f.debug_struct("TransitProvider")
            .field("mount", mount)
            .field("key", key)
            .finish_non_exhaustive()
    }
}

/// Returns the key's version in a ciphertext, which begins with `vault:v1:`.
fn version(blob: &[u8]) -> Option<u64> {
    str::from_utf8(blob).ok()?.strip_prefix("vault:v")?.split_once(':')?.0.parse().ok()
}

fn refused(why: &str) -> WayError {
    WayError::Refused(why.to_owned())
}
