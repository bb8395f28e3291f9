//! A program's own text for its nodes, which the subcommands translate to and from the form in orders and reports.

use core::fmt;
use core::panic::RefUnwindSafe;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::order::{Failure, Report, address_text, check_address, check_text, parse_node};

/// The two functions of [`Subcommands::addresses`](super::Subcommands::addresses), without the node's type.
pub(super) trait Addresses: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Replaces an address that the operator has typed.
    fn read(&self, address: &mut String) -> Result<(), Failure>;

    /// Replaces each address in a report.
    fn show(&self, report: &mut Report);
}

#[derive(Debug)]
pub(super) struct OwnText<Node> {
    pub(super) parse: fn(&str) -> Result<Node, String>,
    pub(super) text: fn(&Node) -> String,
}

impl<Node: fmt::Debug + Serialize + DeserializeOwned> Addresses for OwnText<Node> {
    fn read(&self, address: &mut String) -> Result<(), Failure> {
        check_text(address).and(check_address(address, false))?;
        let node = (self.parse)(address)
            .map_err(|why| Failure::invalid(format!("the address is malformed: {why}")))?;
        *address = address_text(&node);
        Ok(())
    }

    fn show(&self, report: &mut Report) {
        let mut orders = Vec::new();
        for member in &mut report.nodes {
            // A node that was removed has no address.
            let Ok(node) = parse_node(&member.address) else { continue };
            let shown = (self.text)(&node);
            orders.push(
                [&member.address, &shown].map(|address| format!("add {} {address}", member.id)),
            );
            member.address = shown;
        }
        let actions =
            report.nodes.iter_mut().flat_map(|it| &mut it.status).flat_map(|it| &mut it.actions);
        for order in actions.flat_map(|it| &mut it.order) {
            if let Some([_, shown]) = orders.iter().find(|[sent, _]| sent == order) {
                order.clone_from(shown);
            }
        }
    }
}
