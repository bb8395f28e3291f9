//! Raft ids and addresses, as an operator writes them.

use core::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Failure;

pub(crate) fn parse_id<Id: DeserializeOwned>(text: &str) -> Result<Id, Failure> {
    if text.trim().is_empty() {
        return Err(Failure::invalid("the raft id is empty"));
    }
    let id = serde_json::from_value(text.into()).or_else(|_| serde_json::from_str(text));
    id.map_err(|_| Failure::invalid(format!("the raft id is no {}", type_name::<Id>())))
}

/// Reads the address of a `BasicNode`, a node that is a string, or any node in JSON.
pub(crate) fn parse_node<Node: Serialize + DeserializeOwned>(text: &str) -> Result<Node, Failure> {
    check_address(text, !text.starts_with('{'))?;
    let node = if text.starts_with('{') {
        serde_json::from_str(text)
    } else {
        serde_json::from_value(serde_json::json!({ "addr": text }))
            .or_else(|_| serde_json::from_value(text.into()))
            .or_else(|_| serde_json::from_str(text))
    };
    let node = node.map_err(|_| {
        Failure::invalid(format!("the address is no {} in JSON", type_name::<Node>()))
    })?;
    check_address(&address_text(&node), false).map(|()| node)
}

/// Refuses what a script makes of a variable that is unset, or that has come from a file with other line endings.
pub(crate) fn check_address(text: &str, is_one_word: bool) -> Result<(), Failure> {
    if text.trim().is_empty() {
        Err(Failure::invalid("the address is empty"))
    } else if is_one_word && text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        Err(Failure::invalid("the address has white space or a control character"))
    } else {
        Ok(())
    }
}

/// The inverse of [`parse_node`].
pub(crate) fn address_text(node: &impl Serialize) -> String {
    let json = serde_json::to_value(node).unwrap_or_default();
    let basic = json.get("addr").filter(|_| json.as_object().is_some_and(|it| it.len() == 1));
    basic.unwrap_or(&json).as_str().map_or_else(|| json.to_string(), str::to_owned)
}
