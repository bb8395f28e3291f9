//! The two JSON files that dockerd reads at startup, before the keys and the log.
//!
//! | file | what it is | if it is missing | if it is not JSON |
//! |---|---|---|---|
//! | `docker-state.json` | moby's: the node's addresses | dockerd starts without the swarm | dockerd does not start |
//! | `state.json` | swarmkit's: the managers it knew | no harm | dockerd does not start |

use core::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use super::certificate::REJOIN;
use super::finding::{FindingKind, Findings, at};
use super::layout::NodeKind;
use crate::error::{Error, Result};
use crate::fs::{self, Fs};

pub(crate) const ADDRESSES: &str = "docker-state.json";
pub(crate) const MANAGERS: &str = "state.json";

/// The longest of them that is read, in bytes.
const MAX_LEN: usize = 1 << 20;

/// The condition of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    Good,
    Missing,
    /// Empty, truncated or malformed.
    Corrupted,
}

/// Checks one of the two files.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn look(fs: &dyn Fs, dir: &Path, name: &str) -> Result<Found> {
    let bytes = match fs::read(fs, &dir.join(name), MAX_LEN) {
        Err(Error::Missing(_)) => return Ok(Found::Missing),
        Err(Error::Corrupted { .. }) => return Ok(Found::Corrupted),
        read => read?,
    };
    let fits = match serde_json::from_slice(&bytes) {
        // Go takes `null` for a list.
        Ok(Value::Array(_) | Value::Null) => name == MANAGERS,
        Ok(Value::Object(state)) => {
            let listens = state.get("ListenAddr").and_then(Value::as_str);
            name == ADDRESSES && listens.is_some_and(|address| address.contains(':'))
        }
        _ => false,
    };
    Ok(if fits { Found::Good } else { Found::Corrupted })
}

/// Returns the files that keep dockerd from starting, or from starting with the swarm.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn unfit(fs: &dyn Fs, dir: &Path) -> Result<Vec<PathBuf>> {
    let mut unfit = Vec::new();
    for name in [ADDRESSES, MANAGERS] {
        match look(fs, dir, name)? {
            Found::Good => {}
            Found::Missing if name == MANAGERS => {}
            Found::Missing | Found::Corrupted => unfit.push(dir.join(name)),
        }
    }
    Ok(unfit)
}

/// Recreates an unusable `docker-state.json` with the node's `address` and removes an unusable `state.json`. Returns
/// the affected paths.
///
/// # Errors
///
/// Fails on an I/O error. Returns [`Error::Corrupted`] and changes nothing if `address` is not `host:port`: without the
/// first file dockerd would leave the swarm.
pub(crate) fn mend(fs: &dyn Fs, dir: &Path, address: &str) -> Result<Vec<PathBuf>> {
    let unfit = unfit(fs, dir)?;
    // `docker-state.json` comes first.
    for path in &unfit {
        if path.ends_with(ADDRESSES) {
            let made = addresses(address)
                .ok_or_else(|| Error::corrupted("the node's address is not host:port"))?;
            fs::replace(fs, path, &made)?;
        } else {
            fs::remove_if_there(fs, path)?;
        }
    }
    fs.at(dir).sync_dir()?;
    Ok(unfit)
}

/// Reports what keeps dockerd from starting, or from starting with the swarm.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn check(
    fs: &dyn Fs,
    dir: &Path,
    kind: NodeKind,
    findings: &mut Findings,
) -> Result<()> {
    let remedy = if kind == NodeKind::Worker { REJOIN } else { "`repair`" };
    for path in unfit(fs, dir)? {
        let missing = look(fs, dir, ADDRESSES)? == Found::Missing && path.ends_with(ADDRESSES);
        let what = if missing {
            "missing, and dockerd starts without the swarm"
        } else {
            "empty or corrupted, and dockerd does not start"
        };
        let text = format!("the file is {what}: {remedy}");
        findings.error(FindingKind::StartFile, at(&path, None, None), text, None);
    }
    Ok(())
}

/// Sets a new address in `docker-state.json` and removes the list of known managers. The listen host and other fields
/// change only if they held the old address.
///
/// # Errors
///
/// Fails on an I/O error.
pub(crate) fn move_to(fs: &dyn Fs, dir: &Path, address: SocketAddr) -> Result<()> {
    let path = dir.join(ADDRESSES);
    let known = match fs::read(fs, &path, MAX_LEN) {
        Err(Error::Missing(_) | Error::Corrupted { .. }) => Vec::new(),
        read => read?,
    };
    let mut state = match serde_json::from_slice(&known) {
        Ok(Value::Object(known)) => known,
        _ => Map::new(),
    };
    let host = |state: &Map<String, Value>, name: &str| {
        let text = state.get(name).and_then(Value::as_str)?;
        let host =
            text.parse::<SocketAddr>().map_or_else(|_| text.parse().ok(), |it| Some(it.ip()));
        host.filter(|host: &IpAddr| !host.is_unspecified())
    };
    let old: Vec<IpAddr> =
        ["LocalAddr", "AdvertiseAddr"].into_iter().filter_map(|name| host(&state, name)).collect();
    if host(&state, "DataPathAddr").is_some_and(|at| old.contains(&at)) {
        state.insert("DataPathAddr".to_owned(), address.ip().to_string().into());
    }
    let listens = host(&state, "ListenAddr");
    let mut new = fields(&address.to_string()).unwrap_or_default();
    if let Some(at) = listens {
        let at = if old.contains(&at) { address.ip() } else { at };
        let at = SocketAddr::new(at, address.port()).to_string();
        new.insert("ListenAddr".to_owned(), at.into());
    }
    state.extend(new);
    // First, so that the other's sync makes it durable too.
    fs::remove_if_there(fs, &dir.join(MANAGERS))?;
    fs::replace(fs, &path, Value::from(state).to_string().as_bytes())
}

/// Returns a minimal `docker-state.json` for a manager at `address`, or `None` if that is not `host:port`.
pub(crate) fn addresses(address: &str) -> Option<Vec<u8>> {
    fields(address).map(|fields| Value::from(fields).to_string().into_bytes())
}

fn fields(address: &str) -> Option<Map<String, Value>> {
    let (host, port) = address.rsplit_once(':')?;
    let plain = host.trim_start_matches('[').trim_end_matches(']');
    let any = if plain.contains(':') { "[::]" } else { "0.0.0.0" };
    let fields = [
        ("LocalAddr", plain.to_owned()),
        ("ListenAddr", format!("{any}:{port}")),
        ("AdvertiseAddr", address.to_owned()),
    ];
    Some(fields.map(|(name, value)| (name.to_owned(), value.into())).into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::SimFs;

    #[test]
    fn what_dockerd_does_not_take_is_found() {
        let dir = Path::new("/swarm");
        for (name, text, good) in [
            (ADDRESSES, "{\"ListenAddr\":\"0.0.0.0:2377\"}", true),
            (ADDRESSES, "{}", false),
            (ADDRESSES, "null", false),
            (MANAGERS, "null", true),
            (ADDRESSES, "", false),
            (ADDRESSES, "{\"LocalAddr\":\"127.0", false),
            (ADDRESSES, "[]", false),
            (ADDRESSES, "{}{}", false),
            (MANAGERS, "[]", true),
            (MANAGERS, "{}", false),
            (MANAGERS, "\0\0\0\0", false),
        ] {
            let disk = SimFs::new();
            disk.write_file(&dir.join(name), text.as_bytes()).unwrap();
            let expected = if good { Found::Good } else { Found::Corrupted };
            assert!(look(&disk, dir, name).unwrap() == expected, "{name}: {text:?}");
        }
        assert!(look(&SimFs::new(), dir, ADDRESSES).unwrap() == Found::Missing);
    }

    #[test]
    fn without_an_address_nothing_is_removed() {
        let dir = Path::new("/swarm");
        let disk = SimFs::new();
        for name in [ADDRESSES, MANAGERS] {
            disk.write_file(&dir.join(name), b"\0").unwrap();
        }
        assert!(matches!(mend(&disk, dir, ""), Err(Error::Corrupted { .. })));
        assert_eq!(unfit(&disk, dir).unwrap().len(), 2);
        assert!(look(&disk, dir, MANAGERS).unwrap() == Found::Corrupted);
        assert_eq!(mend(&disk, dir, "10.0.0.1:2377").unwrap().len(), 2);
        assert!(unfit(&disk, dir).unwrap().is_empty());
    }

    #[test]
    fn the_addresses_are_those_of_the_member() {
        let made = |address| addresses(address).map(|file| String::from_utf8(file).unwrap());
        let four = r#"{"AdvertiseAddr":"10.0.0.1:2377","ListenAddr":"0.0.0.0:2377","LocalAddr":"10.0.0.1"}"#;
        assert_eq!(made("10.0.0.1:2377").unwrap(), four);
        let six =
            r#"{"AdvertiseAddr":"[fd00::1]:2377","ListenAddr":"[::]:2377","LocalAddr":"fd00::1"}"#;
        assert_eq!(made("[fd00::1]:2377").unwrap(), six);
        assert_eq!(made("nowhere"), None);
    }
}
