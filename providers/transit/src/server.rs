//! Requests to the server, and the meaning of their failures.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nodeseal::keyring::WayError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::Agent;
use ureq::http::{HeaderValue, Request, Uri};
use ureq::tls::{Certificate, PemItem, TlsConfig, parse_pem};
use zeroize::Zeroizing;

use crate::{files, refused};

/// The fields of a request that no error may repeat.
const SECRET: [&str; 3] = ["plaintext", "secret_id", "jwt"];

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) address: String,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) namespace: Option<String>,
    pub(crate) timeout: Duration,
}

pub(crate) struct Server {
    agent: Agent,
    address: String,
    namespace: Option<String>,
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
        let roots = if uses_tls(&address)? { roots(settings)? } else { Vec::new() };
        let crypto = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = TlsConfig::builder()
            .root_certs(roots.into())
            .unversioned_rustls_crypto_provider(crypto);
        // A redirect's target or a proxy would get the token.
        let config = Agent::config_builder()
            .max_redirects(0)
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(settings.timeout))
            .tls_config(tls.build());
        let namespace = settings.namespace.as_deref().map(|it| checked("namespace", it));
        let namespace = namespace.transpose()?.map(str::to_owned);
        Ok(Self { agent: config.build().new_agent(), address, namespace })
    }

    /// Reads `path`, or posts `fields` to it.
    pub(crate) fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        token: Option<&str>,
        fields: &[[&str; 2]],
    ) -> Result<T, Failure> {
        let (status, body) =
            self.exchange(path, token, Some(fields).filter(|it| !it.is_empty()))?;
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
        let why = format!("{path}: HTTP {status} {told}");
        Err(failure(match status {
            300..400 => WayError::Gone(format!(
                "{path}: the server redirects, which is not followed: use the active server's address"
            )),
            // These are a replica that lags, a rate limit, and servers that stand by.
            408 | 412 | 429 | 472 | 473 | 500.. => WayError::Gone(why),
            _ => WayError::Refused(why),
        }))
    }

    /// Revokes a token if the server lets it. A batch token cannot be revoked.
    pub(crate) fn revoke(&self, token: &str) {
        drop(self.exchange("auth/token/revoke-self", Some(token), Some(&[])));
    }

    fn exchange(
        &self,
        path: &str,
        token: Option<&str>,
        posted: Option<&[[&str; 2]]>,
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
            self.agent.run(request.map_err(|error| unsendable(&error))?)
        } else {
            self.agent.run(request.body(()).map_err(|error| unsendable(&error))?)
        };
        let (head, body) = sent.map_err(|error| self.unreached(&error))?.into_parts();
        let body = files::read_all(body.into_reader());
        Ok((
            head.status.as_u16(),
            body.map_err(|it| WayError::Gone(format!("{path}: the answer: {it}")))?,
        ))
    }

    fn unreached(&self, error: &ureq::Error) -> WayError {
        let tls = match error {
            ureq::Error::Rustls(error) => Some(error),
            ureq::Error::Io(error) => error.get_ref().and_then(|it| it.downcast_ref()),
            _ => None,
        };
        match tls {
            Some(error @ rustls::Error::InvalidCertificate(_)) => refused(&format!(
                "{}: check the CA file and the host's name: {error}",
                self.address
            )),
            _ => WayError::Gone(format!("{}: {error}", self.address)),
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
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte);
    let is_name = |it: &str| !it.is_empty() && !it.ends_with('.') && it.bytes().all(is_plain);
    let path = path.trim_matches('/');
    if path.len() > 1024 || !path.split('/').all(is_name) {
        return Err(refused(&format!(
            "the {what} must be up to 1,024 letters, digits and `-_.@/`, and no part may end in a dot"
        )));
    }
    Ok(path)
}

fn uses_tls(address: &str) -> Result<bool, WayError> {
    let uri = address.parse::<Uri>().ok().filter(|_| !address.contains(['@', '?', '#']));
    let is_local = |host: &str| {
        host == "localhost"
            || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    match uri.as_ref().and_then(|uri| uri.scheme_str().zip(uri.host())) {
        Some(("https", _)) => Ok(true),
        Some(("http", host)) if is_local(host) => Ok(false),
        Some(("http", _)) => Err(refused("plain http would reveal the token: use https")),
        _ => {
            Err(refused("the address must look like https://vault:8200, without a user or a query"))
        }
    }
}

fn roots(settings: &Settings) -> Result<Vec<Certificate<'static>>, WayError> {
    let Some(path) = &settings.ca_file else {
        let found = rustls_native_certs::load_native_certs().certs;
        let found = Vec::from_iter(found.iter().map(|it| Certificate::from_der(it).to_owned()));
        let none = || refused("the system trusts no CA: name a CA file");
        return Some(found).filter(|it| !it.is_empty()).ok_or_else(none);
    };
    let pem = files::text("CA", path)?;
    let found = Vec::from_iter(parse_pem(pem.as_bytes()).filter_map(|item| match item {
        Ok(PemItem::Certificate(certificate)) => Some(certificate),
        _ => None,
    }));
    Some(found)
        .filter(|it| !it.is_empty())
        .ok_or_else(|| refused("the CA file has no PEM certificate"))
}
