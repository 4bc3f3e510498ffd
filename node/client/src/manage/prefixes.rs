//! Prefixes as a person types them in `kvadmin`, HTTP and the data browser. A prefix that grants, publishes or deletes must say
//! where it ends: `img` would also select `img-private/`. S3 documents and stored prefixes are literal.

use bytes::Bytes;

/// Returns the start of the keys that a typed prefix selects.
///
/// | typed | selects |
/// |---|---|
/// | `img/` | the folder |
/// | `img*` | all that begins with `img` |
/// | `*` | everything |
///
/// # Errors
/// The advice for any other text.
pub fn parse_prefix(typed: &[u8]) -> Result<&[u8], String> {
    match typed {
        [.., b'/'] => Ok(typed),
        [start @ .., b'*'] => Ok(start),
        [] => Err("the prefix is empty: name a folder, such as img/, or write '*' for everything".into()),
        _ => {
            let text = String::from_utf8_lossy(typed);
            Err(format!(
                "'{text:.100}' would also select {text:.100}-private/: write '{text:.100}/' for a folder, or \
                 '{text:.100}*' for all that begins with it"
            ))
        }
    }
}

/// [`parse_prefix`] for the names in a bucket.
///
/// # Errors
/// See [`parse_prefix`].
pub fn parse_name_prefix(typed: &str) -> Result<String, String> {
    parse_prefix(typed.as_bytes()).map(|start| String::from_utf8_lossy(start).into())
}

/// Returns the prefix of a setting that is to end. Each text is accepted, because S3 clients can store any.
#[must_use]
pub fn stored_prefix(typed: &str) -> String {
    typed.strip_suffix('*').unwrap_or(typed).into()
}

/// Returns the results of [`parse_prefix`] as a user has them: none for all keys.
#[must_use]
pub fn user_prefixes(parsed: Vec<Bytes>) -> Vec<Bytes> {
    if parsed.iter().any(Bytes::is_empty) { Vec::new() } else { parsed }
}

/// Returns an explanation if a prefix within a bucket looks like a whole path, so that it selects other objects than the person
/// means.
#[must_use]
pub fn misplaced_prefix(bucket: &str, prefix: &str) -> Option<String> {
    let path =
        prefix.strip_prefix("s3://").or(prefix.strip_prefix("./")).unwrap_or(prefix).trim_start_matches('/');
    let within = path.strip_prefix(bucket).filter(|rest| rest.starts_with('/'));
    let meant = within.unwrap_or(path).trim_start_matches('/');
    let end = if meant.ends_with('/') { "" } else { "*" };
    (meant != prefix).then(|| {
        format!(
            "a prefix is within the bucket, so '{prefix}' selects the keys that begin with {bucket}/{prefix}: \
             for {bucket}/{meant}, write '{meant}{end}'"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: a forgotten slash, or an unset variable, that opens or deletes the neighbours.
    #[test]
    fn prefix_must_say_where_it_ends() {
        for (typed, start) in [("img/", "img/"), ("img/*", "img/"), ("é*", "é"), ("*", ""), ("a**", "a*")] {
            assert_eq!(parse_name_prefix(typed).as_deref(), Ok(start));
        }
        for typed in ["", "img", "img/*.jpg", "img/ "] {
            assert!(parse_name_prefix(typed).is_err(), "{typed}");
        }
        assert!(user_prefixes(vec!["a/".into(), "".into()]).is_empty());
    }

    #[test]
    fn path_in_place_of_a_prefix_is_noticed() {
        for (prefix, advice) in
            [("shop/img/", "'img/'"), ("s3://shop/a", "'a*'"), ("/img/", "'img/'"), ("shop/", "'*'")]
        {
            assert!(misplaced_prefix("shop", prefix).unwrap().ends_with(advice), "{prefix}");
        }
        assert!(
            ["", "img/", "shop", "shopping/"].iter().all(|prefix| misplaced_prefix("shop", prefix).is_none())
        );
    }
}
