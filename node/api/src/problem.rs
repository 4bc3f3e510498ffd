//! A problem or a note of `cluster health`, with the text that anybody may read.
//!
//! Operators need the keys, buckets and paths in a message. A user with prefixes, and the status page, must not get them. So a
//! problem has a second, public text, which its author supplies. Without one, these readers learn only the kind.

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};

/// Stands in a text for what its reader may not see.
#[doc(hidden)]
pub const WITHHELD: &str = "(details withheld: ask with kvadmin, as a user without prefixes)";

/// A fault of the cluster or of one node, for an operator or a script.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Problem {
    /// Number of the affected node; `None`: the whole cluster.
    pub node: Option<u64>,
    /// Stable word for scripts, such as `no-quorum` or `down`; `docs/runbook.md` lists them.
    pub kind: String,
    /// One line: what is wrong and why.
    pub message: String,
    /// Command that repairs the fault, if there is one.
    pub command: Option<String>,
    /// A copy, so that a later change of `message` or `command` does not become public.
    #[serde(default)]
    public: Option<PublicText>,
}

/// Message and command that name no key, bucket or path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PublicText {
    message: String,
    command: Option<String>,
}

impl Problem {
    /// Returns a problem without a command.
    #[must_use]
    pub fn new(node: Option<u64>, kind: &str, message: String) -> Self {
        Self { node, kind: kind.into(), message, command: None, public: None }
    }

    /// Sets the command.
    #[must_use]
    pub fn with_command(self, command: Option<String>) -> Self {
        Self { command, ..self }
    }

    /// Makes the current message and command public. They must name no key, bucket or path, and quote no error that might.
    #[doc(hidden)]
    #[must_use]
    pub fn vouched(self) -> Self {
        let public = PublicText { message: self.message.clone(), command: self.command.clone() };
        Self { public: Some(public), ..self }
    }

    /// Makes a shorter message, and the current command, public. The rule of [`Problem::vouched`] applies to both.
    #[doc(hidden)]
    #[must_use]
    pub fn vouched_as(self, message: &str) -> Self {
        let public = PublicText { message: format!("{message} {WITHHELD}"), command: self.command.clone() };
        Self { public: Some(public), ..self }
    }

    /// Returns the problem for a user with prefixes, or for the status page. It has only the public text.
    #[doc(hidden)]
    #[must_use]
    pub fn to_public(&self) -> Self {
        let Self { node, kind, public, .. } = self;
        match public.clone() {
            Some(PublicText { message, command }) => Self::new(*node, kind, message).with_command(command),
            None => {
                let subject = node.map_or_else(|| "the store".into(), |id| format!("node {id}"));
                Self::new(*node, kind, format!("{subject} has a problem of the kind {kind} {WITHHELD}"))
            }
        }
    }

    /// Applies `reword` to the full problem, and to the public one. It must add no name.
    pub(crate) fn reworded(&self, reword: &dyn Fn(&Self) -> Self) -> Self {
        Self { public: reword(&self.to_public()).vouched().public, ..reword(self) }
    }
}

/// The public text travels only on the wire. JSON is for users, and has one message.
impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { node, kind, message, command, public } = self;
        let is_wire = !serializer.is_human_readable();
        let mut fields = serializer.serialize_struct("Problem", 4 + usize::from(is_wire))?;
        fields.serialize_field("node", node)?;
        fields.serialize_field("kind", kind)?;
        fields.serialize_field("message", message)?;
        fields.serialize_field("command", command)?;
        if is_wire {
            fields.serialize_field("public", public)?;
        }
        fields.end()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::admin::AdminResponse;
    use crate::transport::codec::{Decode as _, Encode as _};

    fn with_names() -> Problem {
        Problem::new(Some(2), "damaged", "cannot read secret".into()).with_command(Some("mend secret".into()))
    }

    /// Catches: a name that a tenant sees, because the author of a problem has not thought of tenants.
    #[test]
    fn problem_without_a_public_text_shows_only_its_node_and_kind() {
        let message = format!("node 2 has a problem of the kind damaged {WITHHELD}");
        assert_eq!(with_names().to_public(), Problem::new(Some(2), "damaged", message));
    }

    /// Catches: a message or a command that becomes public, although it was set after the author vouched.
    #[test]
    fn only_the_vouched_text_is_public() {
        let plain =
            Problem::new(Some(3), "down", "node 3 is down".into()).with_command(Some("start it".into()));
        let mut changed = plain.clone().vouched().with_command(Some("mend secret".into()));
        changed.message.push_str(": secret");
        assert_eq!(changed.to_public(), plain);
    }

    /// Catches: a public text that is lost between nodes; a new field in JSON; JSON that cannot be read back.
    #[test]
    fn public_text_travels_on_the_wire_but_not_in_json() {
        let problem = with_names().with_command(None).vouched_as("has damage");
        let sent = AdminResponse::Notices(Ok(vec![problem.clone()])).encode(Vec::new()).unwrap();
        let Ok(AdminResponse::Notices(Ok(received))) = AdminResponse::decode(&sent) else {
            panic!("{sent:?}")
        };
        assert_eq!(received[0], problem);
        assert_eq!(received[0].to_public().message, format!("has damage {WITHHELD}"));
        let document =
            json!({ "node": 2, "kind": "damaged", "message": "cannot read secret", "command": null });
        assert_eq!(json!(problem), document);
        assert_eq!(serde_json::from_value::<Problem>(document).unwrap(), with_names().with_command(None));
    }
}
