//! Parsing of user input: labels, filters and secret references.

use std::collections::{BTreeMap, BTreeSet};

use nodeseal::cluster::{
    Cluster, Filter, Found, Labels, ObjectKind, Refusal, Required, SecretInfo, Selector,
    ServiceInfo,
};
use nodeseal::grant::{Follow, Mode, Reference, Target, check_references, parse_owner};

use super::args::LabelChange;
use crate::fail::{Failure, Result};

fn refused(text: impl Into<String>) -> Failure {
    Failure::Refused(text.into())
}

fn usage(text: impl Into<String>) -> Failure {
    Failure::Usage(text.into())
}

fn malformed(error: nodeseal::Error) -> Failure {
    usage(Failure::from(error).to_string())
}

/// Parses labels of the form `KEY=VALUE` or `KEY`.
pub(super) fn labels(texts: &[String]) -> Labels {
    let mut labels = Labels::new();
    for text in texts {
        let (key, value) = text.split_once('=').unwrap_or((text, ""));
        if labels.insert(key.to_owned(), value.to_owned()).is_some_and(|it| it != value) {
            tell!("warning: label {key} is given twice, and gets the last value");
        } else if value.is_empty() && text.contains('=') {
            tell!("warning: label {key} gets an empty value: if you mean that, omit the `=`");
        } else if value.split_once(',').is_some_and(|(_, rest)| rest.contains('=')) {
            tell!("warning: all after `{key}=` is one value: repeat the option for each label");
        }
    }
    labels
}

/// Returns the labels of a `kind` of object after a change. Removal wins if a label is both added and removed.
pub(super) fn changed(kind: &str, labels: &Labels, change: &LabelChange) -> Result<Labels> {
    let (mut labels, added) = (labels.clone(), self::labels(&change.add));
    for key in &change.remove {
        if added.contains_key(key) {
            tell!("warning: label {key} is both added and removed, so it is removed");
        } else if key.contains('=') && !labels.contains_key(key) {
            return Err(usage(format!(
                "invalid label '{key}': --label-rm takes a key, without its value"
            )));
        } else if !labels.contains_key(key) {
            return Err(Failure::Refused(format!(
                "key {key} doesn't exist in {kind}'s labels, so nothing was changed; `{kind} inspect` shows them"
            )));
        }
    }
    labels.extend(added);
    for key in &change.remove {
        labels.remove(key);
    }
    Ok(labels)
}

/// Formats labels as Docker's lists do.
pub(super) fn listed(labels: &Labels) -> String {
    let labels = labels.iter().map(|(key, value)| format!("{key}={value}"));
    labels.collect::<Vec<_>>().join(",")
}

/// Parses a policy's selectors: `KEY=VALUE`, or `KEY` for any value.
pub(super) fn required(texts: &[String]) -> Result<Required> {
    let mut required = Required::new();
    for text in texts {
        let (key, value) = required_label(text);
        // `KEY=$UNSET` must not admit every value.
        if key.is_empty() || value.is_none() && text.contains('=') {
            return Err(usage(format!("invalid selector '{text}', expected KEY[=VALUE]")));
        }
        if required.insert(key.to_owned(), value).is_some() {
            return Err(usage(format!("the selector names label {key} twice: remove one of them")));
        }
    }
    Ok(required)
}

/// Parses one selector. As in Docker, an empty value matches any value.
pub(super) fn required_label(text: &str) -> (&str, Option<String>) {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    (key, (!value.is_empty()).then(|| value.to_owned()))
}

/// Docker-style filters. Filters with the same name are alternatives, but all label filters must match.
pub(super) struct Filters<'a> {
    values: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The label filters, as the selector for services.
    labels: Selector,
}

impl<'a> Filters<'a> {
    /// Parses `NAME=VALUE` filters, accepting only `names`.
    pub(super) fn new(texts: &'a [String], names: &[&str]) -> Result<Self> {
        let mut filters = Self { values: BTreeMap::new(), labels: Selector::default() };
        for text in texts {
            let (name, value) = text
                .split_once('=')
                .ok_or_else(|| usage(format!("invalid filter '{text}', expected NAME=VALUE")))?;
            if !names.contains(&name.trim()) {
                let names = names.join(", ");
                return Err(usage(format!("invalid filter '{name}', expected one of {names}")));
            }
            filters.values.entry(name.trim()).or_default().insert(value);
            if name.trim() == "label" {
                let (key, value) = required_label(value);
                filters.labels.services.insert(key.to_owned(), value);
            }
        }
        Ok(filters)
    }

    /// Fails if the filter `name` has a value other than `true` or `false`.
    pub(super) fn check_flag(&self, name: &str) -> Result<()> {
        match self.values(name).find(|value| !matches!(*value, "true" | "false")) {
            Some(value) => {
                Err(usage(format!("invalid filter '{name}={value}', expected true or false")))
            }
            None => Ok(()),
        }
    }

    pub(super) fn values(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.values.get(name).into_iter().flatten().copied()
    }

    /// Returns `true` if there is no filter with this name, or one of them is `text`.
    pub(super) fn is(&self, name: &str, text: &str) -> bool {
        self.values.get(name).is_none_or(|values| values.contains(text))
    }

    /// Like [`Filters::is`], for a prefix of `text`.
    pub(super) fn begins(&self, name: &str, text: &str) -> bool {
        (0..=text.len()).filter_map(|len| text.get(..len)).any(|prefix| self.is(name, prefix))
    }

    /// Returns `true` if all label filters match.
    pub(super) fn fit_labels(&self, labels: &Labels) -> bool {
        self.labels.allows_service(labels)
    }
}

/// Docker's filters for a list of secrets.
pub(super) fn filter(texts: &[String]) -> Result<Filter> {
    let filters = Filters::new(texts, &["id", "name", "label"])?;
    let values = |name| filters.values(name).map(str::to_owned).collect();
    let (ids, name_prefixes) = (values("id"), values("name"));
    let mut filter = Filter::default();
    (filter.ids, filter.name_prefixes, filter.labels) =
        (ids, name_prefixes, filters.labels.services);
    Ok(filter)
}

/// Finds a secret by name, ID or ID prefix.
pub(super) fn secret(cluster: &Cluster, word: &str) -> Result<SecretInfo> {
    one(cluster.find_secret(word), ObjectKind::Secret, word)
}

/// Finds a service by name, ID or ID prefix.
pub(super) fn service(cluster: &Cluster, word: &str) -> Result<ServiceInfo> {
    one(cluster.find_service(word), ObjectKind::Service, word)
}

pub(super) fn one<T>(found: Found<T>, kind: ObjectKind, word: &str) -> Result<T> {
    match found {
        Found::One(found) => Ok(found),
        Found::None => Err(Failure::not_found(kind, word)),
        Found::Several(n) => Err(refused(format!(
            "{kind} {word} is ambiguous ({n} matches found); use more of its ID"
        ))),
    }
}

/// Parses Docker's `--secret`: a name, or `source=,target=,uid=,gid=,mode=`. The extension `version=` pins a version.
pub(super) fn references(cluster: &Cluster, texts: &[String]) -> Result<Vec<Reference>> {
    let references: Vec<Reference> =
        texts.iter().map(|text| reference(cluster, text)).collect::<Result<_>>()?;
    let mut targets = BTreeSet::new();
    for one in &references {
        if !targets.insert(&one.target) {
            let name = &one.target;
            return Err(usage(format!(
                "duplicate secret target for {name} not allowed; give one of them another target="
            )));
        }
    }
    check_references(&references).map_err(malformed)?;
    Ok(references)
}

fn reference(cluster: &Cluster, text: &str) -> Result<Reference> {
    let mut source = None;
    let (mut target, mut uid, mut gid, mut mode, mut follow) =
        (None, 0, 0, Mode::DEFAULT, Follow::Current);
    if text.contains('=') {
        let mut seen = BTreeSet::new();
        for field in text.split(',') {
            let (key, value) = field.split_once('=').ok_or_else(|| {
                usage(format!("invalid field '{field}' must be a key=value pair"))
            })?;
            let name = key.to_ascii_lowercase();
            if !seen.insert(name.replace("src", "source")) {
                tell!("warning: only the last {key}= counts: repeat the option for each secret");
            }
            match name.as_str() {
                "source" | "src" => source = Some(value),
                "target" => target = Some(value),
                "uid" => uid = parse_owner(value).map_err(malformed)?,
                "gid" => gid = parse_owner(value).map_err(malformed)?,
                "mode" => {
                    mode = value
                        .parse()
                        .map_err(|error| usage(format!("invalid mode specified: {error}")))?;
                }
                "version" => {
                    let number = value.parse();
                    follow = Follow::Pinned(number.map_err(|_| {
                        usage(format!("invalid version {value:?}, expected a number"))
                    })?);
                }
                _ => {
                    return Err(usage(format!(
                        "invalid field in secret request: {key}; use source, target, uid, gid, mode or version"
                    )));
                }
            }
        }
    } else {
        source = Some(text);
    }
    let source = source
        .filter(|source| !source.is_empty())
        .ok_or_else(|| usage("source is required; add source=NAME"))?;
    // A reference must contain the name.
    let found = named(cluster, source)?;
    let target = Target::new(target.unwrap_or(source)).map_err(malformed)?;
    let reference = Reference::new(found.id, &found.name).map_err(malformed)?.at(target);
    Ok(reference.following(follow).owned_by(uid, gid).with_mode(mode))
}

/// Finds a secret by its exact name.
fn named(cluster: &Cluster, word: &str) -> Result<SecretInfo> {
    let secret = match cluster.find_secret(word) {
        Found::One(secret) if secret.name == word => return Ok(secret),
        Found::One(secret) => secret,
        _ => return Err(Refusal::SecretsNotFound { names: vec![word.to_owned()], more: 0 }.into()),
    };
    // The name may be another secret's ID.
    cluster.secrets(&Filter::all()).into_iter().find(|it| it.name == word).ok_or_else(|| {
        refused(format!(
            "secret not found: {word}; a grant takes only the exact name, not an ID: did you mean {}?",
            secret.name
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_and_filters_are_read_as_docker_reads_them() {
        let texts = ["a=1".to_owned(), "b".to_owned(), "c=x=y".to_owned()];
        let read = labels(&texts);
        assert_eq!((&*read["a"], &*read["b"], &*read["c"]), ("1", "", "x=y"));
        let read = filter(&["name=db".into(), "label=a".into(), "label=b=".into()]).unwrap();
        assert_eq!(read.name_prefixes, ["db"]);
        assert_eq!((&read.labels["a"], &read.labels["b"]), (&None, &None));
        assert!(filter(&["name".into()]).is_err());
        assert!(filter(&["driver=x".into()]).is_err());
    }
}
