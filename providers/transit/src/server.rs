//! Requests to the server, and the meaning of their failures.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use nodeseal::keyring::WayError;
use rustls::AlertDescription as Alert;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::http::{HeaderValue, Request, Response};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, AsSendBody, Body};
use zeroize::Zeroizing;

use crate::gather::Gather;
use crate::route::Route;
use crate::tls::Tls;
use crate::{files, refused};

/// The fields of a request that no error may repeat.
const SECRET: [&str; 3] = ["plaintext", "secret_id", "jwt"];
/// The longest wait for a token's renewal, on which the call's result does not depend.
const RENEWAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) address: String,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) client_cert: Option<(PathBuf, PathBuf)>,
    pub(crate) proxy: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) timeout: Duration,
}

pub(crate) struct Server {
    agent: Agent,
    address: String,
    namespace: Option<String>,
    timeout: Duration,
    /// What to do if the server's certificate is not trusted. Plain HTTP has none.
    advice: Option<&'static str>,
}

pub(crate) struct Failure {
    /// The HTTP status, if the server has answered.
    pub(crate) status: Option<u16>,
    error: WayError,
}

#[derive(Default, Deserialize)]
struct Errors {
    errors: Vec<Zeroizing<String>>,
}

impl Server {
    pub(crate) fn new(settings: &Settings) -> Result<Self, WayError> {
        let address = settings.address.trim_end_matches('/').to_owned();
        let route = Route::to(&address)?;
        let namespace = settings.namespace.as_deref().map(|it| checked("namespace", it));
        let namespace = namespace.transpose()?.map(str::to_owned);
        // A redirect's target would get the token.
        let config = Agent::config_builder()
            .max_redirects(0)
            .proxy(route.through(settings.proxy.as_deref())?)
            .http_status_as_error(false)
            .build();
        let plain = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
        let (advice, agent) = if route.uses_tls {
            let tls = Tls::new(settings.ca_file.as_deref(), settings.client_cert.as_ref())?;
            (
                Some(tls.advice),
                Agent::with_parts(
                    config,
                    plain.chain(Gather).chain(tls),
                    DefaultResolver::default(),
                ),
            )
        } else {
            (None, Agent::with_parts(config, plain, DefaultResolver::default()))
        };
        Ok(Self { agent, address, namespace, timeout: settings.timeout, advice })
    }

    /// Reads `path`, or posts `fields` to it.
    pub(crate) fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        token: Option<&str>,
        fields: &[[&str; 2]],
    ) -> Result<T, Failure> {
        let (status, body) =
            self.exchange(path, token, Some(fields).filter(|it| !it.is_empty()), self.timeout)?;
        let failure = |error| Failure { status: Some(status), error };
        if status == 200 {
            // The parser's own error may quote the answer.
            let odd = || refused(&format!("{path} has answered with something unexpected"));
            return serde_json::from_slice(&body).map_err(|_| failure(odd()));
        }
        let Errors { errors } = serde_json::from_slice(&body).unwrap_or_default();
        let secrets = fields.iter().filter(|[name, _]| SECRET.contains(name)).map(|[_, it]| *it);
        let secrets = Vec::from_iter(secrets.chain(token));
        let told = errors.iter().filter(|error| !secrets.iter().any(|it| error.contains(it)));
        let told = Vec::from_iter(told.flat_map(|error| error.split_whitespace())).join(" ");
        let told = if told.is_empty() {
            "without a reason: check the address and its scheme"
        } else {
            &told
        };
        // The cause comes first, because a long error is cut short.
        let cause = self.cause(status, told, token, fields);
        let cause = cause.map_or_else(String::new, |it| format!("{it}: "));
        let why = format!("{cause}{path}: HTTP {status} {told}");
        Err(failure(match status {
            300..400 => WayError::Gone(format!(
                "the server redirects, as during a fail-over: try again; if that lasts, name a server that forwards requests: {path}"
            )),
            // These are a replica that lags, a rate limit, and servers that stand by.
            408 | 412 | 429 | 472 | 473 | 500.. => WayError::Gone(why),
            _ => WayError::Refused(why),
        }))
    }

    /// Returns the likely cause of a failure for which the server's own words mislead.
    fn cause(
        &self,
        status: u16,
        told: &str,
        token: Option<&str>,
        fields: &[[&str; 2]],
    ) -> Option<&'static str> {
        let field = |name| fields.iter().find(|it| it[0] == name).map(|it| it[1]);
        // A server can issue such a secret, so it is sent all the same.
        let is_decorated = |secret: Option<&str>| {
            secret.is_some_and(|it| it.trim_end_matches('=').contains(['=', '\'', '`']))
        };
        let (secret_id, jwt) = (field("secret_id"), field("jwt"));
        Some(match status {
            400 if told.contains("message authentication failed")
                || told.contains("version is too new") =>
            {
                "the slot was made with other settings or another key"
            }
            500 if told.contains("active cluster node not found") => {
                "the servers may be in a fail-over, so try again"
            }
            400 | 403 | 404 | 500 if self.address.ends_with("/v1") => {
                "remove /v1 from the end of the address"
            }
            400 | 403 | 500
                if is_decorated(token)
                    || token.is_some() && told.contains("namespace from the token") =>
            {
                "the token file must hold only the token, without a name or quotes"
            }
            400 | 403 | 500 if is_decorated(secret_id) => {
                "the secret ID file must hold only that ID, without a name or quotes"
            }
            400 | 403 | 500 if is_decorated(jwt) => {
                "the service account token file must hold only the token, without a name or quotes"
            }
            400 if secret_id.is_some() => "the secret ID may be spent, expired or another role's",
            403 if secret_id.is_some() => {
                "check the login's mount, and whether the role is locked out"
            }
            400 | 403 if token.or(jwt).is_none() && told.contains("permission denied") => {
                "no login is set, and no agent has added a token that is allowed"
            }
            404 if fields.is_empty() => "create the key, or correct its name, mount or namespace",
            _ => return None,
        })
    }

    /// Extends the life of a token, if the server allows that.
    pub(crate) fn renew(&self, token: &str) {
        drop(self.exchange(
            "auth/token/renew-self",
            Some(token),
            Some(&[]),
            self.timeout.min(RENEWAL),
        ));
    }

    fn exchange(
        &self,
        path: &str,
        token: Option<&str>,
        posted: Option<&[[&str; 2]]>,
        timeout: Duration,
    ) -> Result<(u16, Zeroizing<Vec<u8>>), WayError> {
        let mut request = Request::builder()
            .method(if posted.is_none() { "GET" } else { "POST" })
            .uri(format!("{}/v1/{path}", self.address))
            .header("X-Vault-Request", "true");
        if let Some(namespace) = &self.namespace {
            request = request.header("X-Vault-Namespace", namespace);
        }
        if let Some(token) = token {
            let mut value =
                HeaderValue::from_str(token).map_err(|_| refused("the token is malformed"))?;
            value.set_sensitive(true);
            request = request.header("X-Vault-Token", value);
        }
        let unsendable = |error: &dyn std::error::Error| refused(&format!("{path}: {error}"));
        let sent = if let Some(fields) = posted {
            // With room for every escape, so that no copy is left behind.
            let room = fields.as_flattened().iter().map(|it| 6 * it.len() + 8).sum();
            let mut body = Zeroizing::new(Vec::with_capacity(room));
            let fields = BTreeMap::from_iter(fields.iter().map(|[name, value]| (name, value)));
            serde_json::to_writer(&mut *body, &fields).map_err(|error| unsendable(&error))?;
            let request = request.header("Content-Type", "application/json").body(&body[..]);
            self.run(request.map_err(|error| unsendable(&error))?, timeout)
        } else {
            self.run(request.body(()).map_err(|error| unsendable(&error))?, timeout)
        };
        let (head, body) = sent?.into_parts();
        let body = files::read_all(body.into_reader());
        Ok((
            head.status.as_u16(),
            body.map_err(|it| WayError::Gone(format!("{path}: the answer: {it}")))?,
        ))
    }

    fn run(
        &self,
        request: Request<impl AsSendBody>,
        timeout: Duration,
    ) -> Result<Response<Body>, WayError> {
        let request = self.agent.configure_request(request).timeout_global(Some(timeout)).build();
        self.agent.run(request).map_err(|error| self.unreached(&error))
    }

    fn unreached(&self, error: &ureq::Error) -> WayError {
        let (tls, io) = match error {
            ureq::Error::Rustls(error) => (Some(error), None),
            ureq::Error::Io(error) => {
                (error.get_ref().and_then(|it| it.downcast_ref()), Some(error.kind()))
            }
            _ => (None, None),
        };
        let route = if self.agent.config().proxy().is_some() { ", through its proxy" } else { "" };
        let at = format!("{}{route}", self.address);
        match (tls, io, self.advice) {
            (
                Some(rustls::Error::InvalidCertificate(rustls::CertificateError::Other(error))),
                ..,
            ) => refused(&format!(
                "{at}: if the server's certificate is self-signed or calls itself a CA, name that certificate as the CA file: {error}"
            )),
            (Some(error @ rustls::Error::InvalidCertificate(_)), _, Some(advice)) => {
                refused(&format!("{at}: {advice}: {error}"))
            }
            (
                Some(
                    error @ rustls::Error::AlertReceived(
                        Alert::CertificateRequired
                        | Alert::BadCertificate
                        | Alert::UnknownCA
                        | Alert::CertificateExpired
                        | Alert::HandshakeFailure,
                    ),
                ),
                ..,
            ) => refused(&format!(
                "{at}: the server probably demands a client certificate that it trusts: {error}"
            )),
            // Such a server may close the connection before its alert is read.
            (_, Some(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset), Some(_)) => {
                WayError::Gone(format!(
                    "{at}: the server has hung up, as it does if a client certificate is missing or not trusted: {error}"
                ))
            }
            _ => WayError::Gone(format!("{at}: {error}")),
        }
    }
}

impl From<WayError> for Failure {
    fn from(error: WayError) -> Self {
        Self { status: None, error }
    }
}

impl From<Failure> for WayError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// Returns a path without its outer slashes, if it cannot change the meaning of a URL.
pub(crate) fn checked<'a>(what: &str, path: &'a str) -> Result<&'a str, WayError> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@:+~".contains(&byte);
    let is_name = |it: &str| !it.is_empty() && !it.ends_with('.') && it.bytes().all(is_plain);
    let path = path.trim_matches('/');
    if path.len() > 1024 || !path.split('/').all(is_name) {
        return Err(refused(&format!(
            "the {what} must be up to 1,024 letters, digits and `-_.@:+~/`, and no part may end in a dot"
        )));
    }
    Ok(path)
}
