//! Rules that say which web sites may send requests to a bucket.

use serde::{Deserialize, Serialize};

/// Maximum number of rules of a bucket.
const RULES_MAX: usize = 100;

/// Requests that pages of some origins may send. An origin or a header may have one `*`, which stands for any text.
///
/// This is also a stored form: its fields and their order are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsRule {
    /// Name of the rule, which has no effect.
    pub id: Option<String>,
    /// Origins, such as `https://app.example`.
    pub origins: Vec<String>,
    /// Some of [`CorsRule::METHODS`].
    pub methods: Vec<String>,
    /// Headers that a request may have.
    pub headers: Vec<String>,
    /// Headers of the answer that the page may read.
    pub exposed_headers: Vec<String>,
    /// Time for which a browser may remember the permission.
    pub max_age_seconds: Option<u32>,
}

impl CorsRule {
    /// Methods that a rule can allow.
    pub const METHODS: [&str; 5] = ["GET", "HEAD", "PUT", "POST", "DELETE"];

    /// Returns true if this origin may send a request with this method and these headers.
    #[must_use]
    pub fn allows(&self, origin: &str, method: &str, headers: &[&str]) -> bool {
        self.methods.iter().any(|allowed| allowed == method)
            && self.origins.iter().any(|pattern| Self::covers(pattern, origin))
            && headers.iter().all(|header| self.headers.iter().any(|pattern| matches(pattern, header)))
    }

    /// Returns true if an origin of a rule stands for this origin.
    #[doc(hidden)]
    #[must_use]
    pub fn covers(pattern: &str, origin: &str) -> bool {
        matches(Self::plain_origin(pattern), Self::plain_origin(origin))
    }

    /// Returns an origin as browsers send it: without a last slash, and without the default port of its scheme.
    #[doc(hidden)]
    #[must_use]
    pub fn plain_origin(text: &str) -> &str {
        let origin = text.strip_suffix('/').unwrap_or(text);
        let port = match origin.split_once("://") {
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("https") => ":443",
            Some((scheme, _)) if scheme.eq_ignore_ascii_case("http") => ":80",
            _ => return origin,
        };
        // `https://*` would also allow all other ports.
        origin.strip_suffix(port).filter(|rest| !rest.ends_with('*')).unwrap_or(origin)
    }

    fn check(&self) -> Result<(), String> {
        if self.origins.is_empty() || self.methods.is_empty() {
            return Err("a CORS rule needs an origin and a method".into());
        }
        if !self.methods.iter().all(|method| Self::METHODS.contains(&&**method)) {
            return Err(format!("the methods of a CORS rule are {}", Self::METHODS.join(", ")));
        }
        let is_valid = |text: &String| {
            !text.is_empty()
                && text.bytes().all(|byte| byte.is_ascii_graphic())
                && text.matches('*').count() <= 1
        };
        if !self.origins.iter().chain(&self.headers).chain(&self.exposed_headers).all(is_valid) {
            return Err(
                "each origin and header of a CORS rule is ASCII, without spaces, with at most one *".into()
            );
        }
        Ok(())
    }
}

pub(super) fn check_rules(rules: &[CorsRule]) -> Result<(), String> {
    if rules.len() > RULES_MAX {
        return Err(format!("a bucket may have {RULES_MAX} CORS rules"));
    }
    rules.iter().try_for_each(CorsRule::check)
}

/// Ignores the case, like host names and headers.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else { return pattern.eq_ignore_ascii_case(text) };
    let Some((text_start, rest)) = text.split_at_checked(start.len()) else { return false };
    let text_end = rest.len().checked_sub(end.len()).and_then(|at| rest.get(at..));
    text_start.eq_ignore_ascii_case(start) && text_end.is_some_and(|text| text.eq_ignore_ascii_case(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Catches: an origin from the address bar that never matches; one that matches other ports, too.
    #[test]
    fn last_slash_and_default_port_do_not_count() {
        for pattern in ["https://app.example/", "https://app.example:443", "HTTPS://*.example:443/"] {
            assert!(CorsRule::covers(pattern, "https://app.example"), "{pattern}");
        }
        for pattern in ["https://app.example:443", "https://*:443", "https://app.example:80"] {
            assert!(!CorsRule::covers(pattern, "https://app.example:8443"), "{pattern}");
        }
        assert!(!CorsRule::covers("https://app.example:80", "https://app.example"));
    }

    /// Catches: a site whose name only begins or ends like an allowed one.
    #[test]
    fn rule_allows_only_what_it_names() {
        let rule = CorsRule {
            origins: vec!["https://*.shop.example".into(), "https://app.example".into(), "ab*ba".into()],
            methods: vec!["PUT".into()],
            headers: vec!["X-Amz-*".into()],
            ..CorsRule::default()
        };
        for origin in ["https://a.shop.example", "https://APP.example", "abba"] {
            assert!(rule.allows(origin, "PUT", &["x-amz-acl"]), "{origin}");
            assert!(!rule.allows(origin, "GET", &[]) && !rule.allows(origin, "PUT", &["x-amz-acl", "range"]));
        }
        for origin in ["https://myshop.example", "https://app.example.org", "http://app.example", "aba", "aü"]
        {
            assert!(!rule.allows(origin, "PUT", &[]), "{origin}");
        }
    }
}
