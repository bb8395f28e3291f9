//! Formatting of findings. A finding that repeats or follows from another shares its line.

use std::process::ExitCode;

use nodeseal::swarm::{DataLoss, Finding, FindingKind, Severity};

use crate::fail::CORRUPTED;

/// Returns one line for each distinct finding.
pub(super) fn lines<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<String> {
    let (mut first, mut more): (Vec<&Finding>, Vec<Vec<&Finding>>) = (Vec::new(), Vec::new());
    let (mut lost, mut misfits) = (false, 0);
    // The positions in `first`, by text and file.
    let mut alike = std::collections::BTreeMap::<_, Vec<usize>>::new();
    for finding in findings {
        lost |= finding.loss.is_some();
        // Changes to a lost object are bound to conflict.
        if lost && finding.kind == FindingKind::ChangeConflict {
            misfits += 1;
            continue;
        }
        // Missing entries follow from the corruption that was already reported.
        let follows = matches!(finding.kind, FindingKind::IndexGap | FindingKind::LogBehind);
        if follows && first.iter().any(|before| covers(before.loss, finding.loss)) {
            continue;
        }
        let alike = alike.entry((&finding.text, &finding.location.file)).or_default();
        match alike.iter().copied().find(|at| repeats(finding, first[*at])) {
            Some(at) => more[at].push(finding),
            None => {
                alike.push(first.len());
                first.push(finding);
                more.push(Vec::new());
            }
        }
    }
    let mut lines: Vec<String> =
        first.iter().zip(&more).map(|(finding, more)| line(finding, more)).collect();
    if misfits > 0 {
        lines.push(format!(
            "note: changes after the loss that conflict with the remaining state: {misfits}"
        ));
    }
    lines
}

/// Returns `true` if all entries of `less` are among those of `loss`.
fn covers(loss: Option<DataLoss>, less: Option<DataLoss>) -> bool {
    let range = |loss| match loss {
        Some(DataLoss::Entries { first, last }) => Some((first, last.unwrap_or(u64::MAX))),
        _ => None,
    };
    match (range(loss), range(less)) {
        (Some((first, last)), Some((from, to))) => first <= from && to <= last,
        _ => false,
    }
}

fn repeats(finding: &Finding, before: &Finding) -> bool {
    let of = |one: &Finding| (one.severity, one.kind, one.loss.is_some());
    of(finding) == of(before)
}

fn line(finding: &Finding, more: &[&Finding]) -> String {
    let Some(last) = more.last() else { return finding.to_string() };
    let up_to = match last.location.index {
        Some(index) => format!(", the last at entry {index}"),
        None => String::new(),
    };
    format!("{finding}; {} more like it{up_to}", more.len())
}

/// Reports the losses, and other signs that the state is not the newest. Returns the exit code for the losses.
pub(super) fn losses(findings: &[Finding]) -> ExitCode {
    let is_behind = |finding: &&Finding| {
        matches!(finding.kind, FindingKind::Uncommitted | FindingKind::KekVersionAhead)
            && finding.severity != Severity::Note
            && finding.loss.is_none()
    };
    findings.iter().filter(is_behind).for_each(|finding| tell!("{finding}"));
    let lines = lines(findings.iter().filter(|finding| finding.loss.is_some()));
    if lines.is_empty() {
        return ExitCode::SUCCESS;
    }
    lines.iter().for_each(|line| tell!("{line}"));
    tell!(
        "the state is NOT complete, so only the readable part is shown: run `swarm doctor` \
         for details"
    );
    ExitCode::from(CORRUPTED)
}
