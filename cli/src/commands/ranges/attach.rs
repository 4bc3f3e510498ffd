//! `group attach`, and the command that brings lost keys back.

use std::collections::BTreeMap;

use kv_api::ranges::{GroupId, KeySpan, RangeCommand, SpanSet};
use serde_json::{Value, json};

use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::groups::span_json;
use crate::{groups, keys};

pub(super) async fn run(
    named: Vec<(GroupId, String)>,
    lost: Vec<GroupId>,
    accepts_loss: bool,
    context: &mut Context,
) -> Result<Exit, Failure> {
    let mut addresses = BTreeMap::new();
    for (group, address) in named {
        if addresses.insert(group, address).is_some() {
            return Err(Failure::new(
                Exit::Usage,
                format!("group {group} is named twice: one address is enough"),
            ));
        }
    }
    let command = RangeCommand::Attach { addresses, lost: lost.into_iter().collect(), accepts_loss };
    let lost = context.client()?.admin().change_ranges(command).await.map_err(groups::failure_of_change)?;
    let mut text = "all groups are attached".to_owned();
    if !lost.is_empty() {
        let restore = restore_command(&lost);
        if !accepts_loss {
            return Err(Failure::error(format!(
                "{text}, but none had some keys. Their reads fail until you give them up with --accept-loss, or restore \
                 them from the backups at URL: {restore}"
            )));
        }
        text.push_str(&format!(
            ", but some keys are lost. To restore them from the backups at URL:\n{restore}"
        ));
    }
    let json = json!({ "attached": true, "lost": Value::from_iter(lost.spans().iter().map(span_json)) });
    context.out.result(&json, &text)?;
    Ok(Exit::Ok)
}

/// Returns the command that restores these keys, and no others.
fn restore_command(lost: &SpanSet) -> String {
    let option = |name: &str, key: &[u8]| format!(" --{name} {}", keys::for_shell(key));
    let options = |KeySpan { from, to }: &KeySpan| {
        option("from", from) + &to.as_ref().map(|to| option("until", to)).unwrap_or_default()
    };
    format!("kvadmin restore URL{}", lost.spans().iter().map(options).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a bound that ends the quotes of a shell, or that is read as an option.
    #[test]
    fn command_can_be_pasted() {
        let spans = vec![
            KeySpan { from: "".into(), to: Some("-a b".into()) },
            KeySpan { from: "it's".into(), to: None },
        ];
        assert_eq!(
            restore_command(&spans.into()),
            r"kvadmin restore URL --from '' --until '\x2da\x20b' --from 'it\x27s'"
        );
    }
}
