//! Warns of prefixes within a bucket that probably select other objects than the user means.

use crate::progress::message;

/// Prints a warning for each such prefix. All are valid, so none is refused.
pub(super) fn warn_of_slips<'a>(bucket: &str, prefixes: impl IntoIterator<Item = &'a String>) {
    for warning in prefixes.into_iter().filter_map(|prefix| warning(bucket, prefix)) {
        message(&warning);
    }
}

fn warning(bucket: &str, prefix: &str) -> Option<String> {
    let path =
        prefix.strip_prefix("s3://").or(prefix.strip_prefix("./")).unwrap_or(prefix).trim_start_matches('/');
    let within = path.strip_prefix(bucket).filter(|rest| rest.is_empty() || rest.starts_with('/'));
    let meant = within.unwrap_or(path).trim_start_matches('/');
    if meant != prefix {
        return Some(format!(
            "warning: a prefix is within the bucket, so '{prefix}' selects the keys that begin with {bucket}/{prefix}: \
             for {bucket}/{meant}, write '{meant}'"
        ));
    }
    (!prefix.is_empty() && !prefix.ends_with('/')).then(|| {
        format!(
            "warning: '{prefix}' has no slash at its end, so it also selects names such as {prefix}-private/a: for a \
             folder, write '{prefix}/'"
        )
    })
}
