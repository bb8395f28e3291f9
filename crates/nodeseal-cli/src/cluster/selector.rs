//! Selectors in the syntax of Docker's constraints or of Kubernetes. Taken literally they match nothing, and a policy
//! that matches nothing withdraws the secret.

use nodeseal::cluster::{Cluster, Labels, Required};

use super::words;
use crate::fail::{Failure, Result};

/// Parses the selectors of a policy for services.
pub(super) fn services(cluster: &Cluster, texts: &[String]) -> Result<Required> {
    required(texts, || cluster.services().into_iter().map(|it| it.labels).collect())
}

/// Parses the selectors of a policy for nodes.
pub(super) fn nodes(cluster: &Cluster, texts: &[String]) -> Result<Required> {
    required(texts, || cluster.nodes().into_iter().map(|it| it.labels).collect())
}

fn required(texts: &[String], existing: impl Fn() -> Vec<Labels>) -> Result<Required> {
    for text in texts {
        let (key, value) = words::required_label(text);
        let has = |labels: &Labels| {
            labels.get(key).is_some_and(|found| value.as_ref().is_none_or(|value| value == found))
        };
        if let Some(advice) = misread(text).filter(|_| !existing().iter().any(has)) {
            return Err(Failure::Usage(format!(
                "invalid selector '{text}': {advice}; if a label really has this form, set the \
                 label first"
            )));
        }
    }
    words::required(texts)
}

/// Warns of label filters in another syntax, to explain an empty list.
pub(super) fn explain_empty(filters: &[String]) {
    for text in filters.iter().filter_map(|filter| filter.strip_prefix("label=")) {
        if let Some(advice) = misread(text) {
            tell!("the label filter '{text}' was taken literally: {advice}");
        }
    }
}

/// Returns the right form if `text` looks like a selector in another syntax.
fn misread(text: &str) -> Option<String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let is_set = key.contains('(');
    let is_negated = text.contains("!=") || key.starts_with('!') || value.starts_with('!');
    let is_pattern = value.starts_with('~') || text.contains('|');
    if is_negated || is_set || is_pattern || key.contains(['<', '>', '~']) {
        return Some(
            "the only forms are KEY=VALUE and KEY, so label what is to be allowed".to_owned(),
        );
    }
    let is_spaced = key.contains(char::is_whitespace) || value.trim() != value;
    let is_list = text.contains(',')
        || value.split_once([' ', ';', '&']).is_some_and(|(_, rest)| rest.contains('='));
    if !(is_spaced || is_list || value.starts_with('=') || key.starts_with("node.labels.")) {
        return None;
    }
    let plain = |part: &str| {
        let words = part.split('=').map(str::trim).filter(|word| !word.is_empty());
        words.collect::<Vec<_>>().join("=").trim_start_matches("node.labels.").to_owned()
    };
    let parts = text.split([',', ';', '&']).map(plain).filter(|part| !part.is_empty());
    Some(match parts.collect::<Vec<_>>().as_slice() {
        [one] if one != text => format!("write '{one}'"),
        [] | [_] => "write KEY=VALUE or KEY, and repeat the option for each label".to_owned(),
        all => format!(
            "repeat the option for each KEY=VALUE or KEY ('{}'), all of which must match",
            all.join("', '")
        ),
    })
}
