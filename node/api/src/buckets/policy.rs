//! Bucket policies that let everyone read. A policy is accepted only if it can be enforced exactly.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Maximum length of the JSON of a policy, as with AWS.
const TEXT_BYTES_MAX: usize = 20 << 10;
/// Maximum length of the reason for a refusal, in characters.
const REASON_LETTERS_MAX: usize = 200;
const ARN: &str = "arn:aws:s3:::";

/// Rights of everyone in one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicPolicy {
    /// Tools compare it with what they have sent.
    text: String,
    grants: Vec<PublicGrant>,
}

/// An action that a policy allows without a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PublicGrant {
    /// Reading the objects with these names.
    Read(NamePattern),
    /// Listing with these values of the parameter `prefix`.
    List(NamePattern),
    /// Asking for the region of the bucket.
    Locate,
}

/// One name, or all names with one start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NamePattern {
    /// The name, or the start.
    pub text: String,
    /// True for a start.
    pub is_prefix: bool,
}

/// Reason why a policy is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    /// AWS would refuse it, too.
    #[error("the policy is not valid: {0}")]
    Malformed(String),
    /// It asks for more than public reads.
    #[error(
        "kvnode cannot enforce this policy: {0}. A policy can only allow everyone s3:GetObject, s3:ListBucket and \
         s3:GetBucketLocation; `kvadmin user add` gives rights to users"
    )]
    Unsupported(String),
}

// With these types, a field that is unknown or repeated is an error. A map would silently drop one of two effects.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct PolicyDocument<S> {
    version: Option<String>,
    #[serde(rename = "Id")]
    _id: Option<String>,
    statement: S,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct PolicyStatement {
    #[serde(rename = "Sid")]
    _sid: Option<String>,
    effect: String,
    principal: PolicyPrincipal,
    action: PolicyTexts,
    resource: PolicyTexts,
    #[serde(default)]
    condition: PolicyConditions,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields, expecting = "the principal must be \"*\"")]
enum PolicyPrincipal {
    Plain(String),
    Aws {
        #[serde(rename = "AWS")]
        names: PolicyTexts,
    },
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a text, or a list of texts")]
enum PolicyTexts {
    One(String),
    Several(Vec<String>),
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase")]
struct PolicyConditions {
    string_equals: Option<PrefixCondition>,
    string_like: Option<PrefixCondition>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PrefixCondition {
    #[serde(rename = "s3:prefix")]
    prefixes: PolicyTexts,
}

impl PublicPolicy {
    /// Parses the JSON of a policy for `bucket`.
    ///
    /// # Errors
    /// See [`PolicyError`].
    pub fn parse(bucket: &str, text: String) -> Result<Self, PolicyError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(PolicyError::Malformed(format!("it may have {TEXT_BYTES_MAX} bytes")));
        }
        let shape: Value = serde_json::from_str(&text).map_err(malformed)?;
        let (version, statements) = match shape.get("Statement") {
            Some(Value::Array(all)) if !all.is_empty() && all.iter().all(Value::is_object) => {
                let document: PolicyDocument<Vec<PolicyStatement>> =
                    serde_json::from_str(&text).map_err(unsupported)?;
                (document.version, document.statement)
            }
            Some(Value::Object(_)) => {
                let document: PolicyDocument<PolicyStatement> =
                    serde_json::from_str(&text).map_err(unsupported)?;
                (document.version, vec![document.statement])
            }
            _ => return Err(malformed("it needs a Statement")),
        };
        if version.is_some_and(|version| !["2012-10-17", "2008-10-17"].contains(&&*version)) {
            return Err(malformed("its Version must be 2012-10-17"));
        }
        let mut grants = Vec::new();
        for statement in statements {
            grants.extend(statement.grants(bucket)?);
        }
        grants.sort();
        grants.dedup();
        Ok(Self { text, grants })
    }

    /// Returns the JSON of a policy with these grants; `None` without any.
    #[must_use]
    pub fn text_of(bucket: &str, grants: &[PublicGrant]) -> Option<String> {
        let arn = format!("{ARN}{bucket}");
        let statement = |grant: &PublicGrant| {
            let (action, resource) = match grant {
                PublicGrant::Read(names) => ("s3:GetObject", format!("{arn}/{names}")),
                PublicGrant::List(_) => ("s3:ListBucket", arn.clone()),
                PublicGrant::Locate => ("s3:GetBucketLocation", arn.clone()),
            };
            let mut statement = json!({"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": [action], "Resource": [resource]});
            if let (PublicGrant::List(prefixes), Value::Object(fields)) = (grant, &mut statement)
                && *prefixes != NamePattern::starting_with("")
            {
                let operator = if prefixes.is_prefix { "StringLike" } else { "StringEquals" };
                fields.insert("Condition".into(), json!({operator: {"s3:prefix": [prefixes.to_string()]}}));
            }
            statement
        };
        let statements: Vec<Value> = grants.iter().map(statement).collect();
        (!grants.is_empty()).then(|| json!({"Version": "2012-10-17", "Statement": statements}).to_string())
    }

    /// Returns the JSON of the policy that stands for the ACL `public-read` in the settings of commit 77e30fb1.
    fn text_of_acl(bucket: &str) -> Option<String> {
        let all = || NamePattern::starting_with("");
        Self::text_of(bucket, &[PublicGrant::Read(all()), PublicGrant::List(all()), PublicGrant::Locate])
    }

    /// Returns true if the policy may stand for the ACL `public-read` of its bucket. What ends or suspends that ACL must
    /// do the same to this policy.
    #[must_use]
    pub fn is_acl(&self) -> bool {
        let bucket = self.text.split_once(ARN).and_then(|(_, rest)| rest.split_once('/'));
        self.grants.len() == 3
            && bucket.and_then(|(bucket, _)| Self::text_of_acl(bucket)).as_ref() == Some(&self.text)
    }

    /// Returns the JSON as it was sent.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns all that the policy allows.
    #[must_use]
    pub fn grants(&self) -> &[PublicGrant] {
        &self.grants
    }

    /// Returns true if everyone may read the object with this name in the bucket.
    #[must_use]
    pub fn allows_read(&self, name: &[u8]) -> bool {
        self.grants.iter().any(|grant| matches!(grant, PublicGrant::Read(names) if names.matches(name)))
    }

    /// Returns true if everyone may list the bucket with this prefix.
    #[must_use]
    pub fn allows_list(&self, prefix: &[u8]) -> bool {
        self.grants
            .iter()
            .any(|grant| matches!(grant, PublicGrant::List(prefixes) if prefixes.matches(prefix)))
    }
}

/// Shows the grants, such as `read img/*, list img/*`.
impl fmt::Display for PublicPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.grants.iter().map(|grant| match grant {
            PublicGrant::Read(names) => format!("read {}", names.to_string().escape_debug()),
            PublicGrant::List(prefixes) => format!("list {}", prefixes.to_string().escape_debug()),
            PublicGrant::Locate => "ask for the region".into(),
        });
        f.write_str(&shown.collect::<Vec<_>>().join(", "))
    }
}

impl NamePattern {
    /// Returns the pattern for all names with this start.
    #[must_use]
    pub fn starting_with(text: &str) -> Self {
        Self { text: text.into(), is_prefix: true }
    }

    fn parse(pattern: &str) -> Result<Self, PolicyError> {
        let (text, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |start| (start, true));
        if text.contains(['*', '?']) || text.contains("${") {
            return Err(unsupported(format!("{pattern} has a ?, a variable, or a * before its end")));
        }
        Ok(Self { text: text.into(), is_prefix })
    }

    fn matches(&self, name: &[u8]) -> bool {
        name.strip_prefix(self.text.as_bytes()).is_some_and(|rest| self.is_prefix || rest.is_empty())
    }
}

impl fmt::Display for NamePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_prefix { "*" } else { "" })
    }
}

impl PolicyStatement {
    fn grants(&self, bucket: &str) -> Result<Vec<PublicGrant>, PolicyError> {
        if self.effect != "Allow" {
            return Err(unsupported(format!("it has the effect {}", self.effect)));
        }
        let principals = match &self.principal {
            PolicyPrincipal::Plain(name) => std::slice::from_ref(name),
            PolicyPrincipal::Aws { names } => names.all(),
        };
        if principals != ["*"] {
            return Err(unsupported("it has another principal than *"));
        }
        let (has_bucket, objects) = self.resources(bucket)?;
        let listed = self.condition.prefixes()?;
        let mut actions: Vec<_> =
            self.action.all().iter().map(|action| action.to_ascii_lowercase()).collect();
        actions.sort();
        actions.dedup();
        let mut grants = Vec::new();
        for action in actions {
            match (&*action, &listed) {
                ("s3:listbucket", _) if has_bucket => {
                    let prefixes = listed.clone().unwrap_or_else(|| vec![NamePattern::starting_with("")]);
                    grants.extend(prefixes.into_iter().map(PublicGrant::List));
                }
                ("s3:listbucket", _) => {}
                ("s3:getobject", None) => grants.extend(objects.iter().cloned().map(PublicGrant::Read)),
                ("s3:getbucketlocation", None) => grants.extend(has_bucket.then_some(PublicGrant::Locate)),
                (_, None) => return Err(unsupported(format!("it has the action {action}"))),
                (_, Some(_)) => return Err(unsupported(format!("it has a condition for {action}"))),
            }
        }
        if grants.is_empty() {
            return Err(malformed(format!(
                "no action fits a resource: s3:GetObject needs {ARN}{bucket}/*, and s3:ListBucket {ARN}{bucket}"
            )));
        }
        Ok(grants)
    }

    /// Returns true if the statement names the bucket itself, and the objects that it names.
    fn resources(&self, bucket: &str) -> Result<(bool, Vec<NamePattern>), PolicyError> {
        let mut has_bucket = false;
        let mut objects = Vec::new();
        for resource in self.resource.all() {
            let rest = resource.strip_prefix(ARN).and_then(|path| path.strip_prefix(bucket));
            match rest.and_then(|rest| rest.strip_prefix('/')) {
                Some(names) if !names.is_empty() => objects.push(NamePattern::parse(names)?),
                _ if rest == Some("") => has_bucket = true,
                _ => {
                    return Err(malformed(format!("{resource} is neither {ARN}{bucket}, nor objects in it")));
                }
            }
        }
        Ok((has_bucket, objects))
    }
}

impl PolicyConditions {
    /// Returns the prefixes to which lists are limited; `None` without a condition.
    fn prefixes(&self) -> Result<Option<Vec<NamePattern>>, PolicyError> {
        let exact = |text: &String| match NamePattern::parse(text)? {
            NamePattern { is_prefix: true, .. } => {
                Err(unsupported("StringEquals has a *, which needs StringLike"))
            }
            pattern => Ok(pattern),
        };
        match (&self.string_equals, &self.string_like) {
            (None, None) => Ok(None),
            (Some(equals), None) => {
                equals.prefixes.all().iter().map(exact).collect::<Result<_, _>>().map(Some)
            }
            (None, Some(like)) => like
                .prefixes
                .all()
                .iter()
                .map(|text| NamePattern::parse(text))
                .collect::<Result<_, _>>()
                .map(Some),
            (Some(_), Some(_)) => Err(unsupported("a statement has two conditions")),
        }
    }
}

impl PolicyTexts {
    fn all(&self) -> &[String] {
        match self {
            Self::One(text) => std::slice::from_ref(text),
            Self::Several(texts) => texts,
        }
    }
}

fn malformed(why: impl fmt::Display) -> PolicyError {
    PolicyError::Malformed(why.to_string().chars().take(REASON_LETTERS_MAX).collect())
}

fn unsupported(why: impl fmt::Display) -> PolicyError {
    PolicyError::Unsupported(why.to_string().chars().take(REASON_LETTERS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: &str = r#""Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/img/*""#;

    fn parse(statement: &str) -> Result<PublicPolicy, PolicyError> {
        PublicPolicy::parse("b", format!(r#"{{"Version": "2012-10-17", "Statement": [{{{statement}}}]}}"#))
    }

    #[test]
    fn right_to_read_allows_no_list_and_no_other_object() {
        let policy = parse(READ).unwrap();
        assert_eq!(
            ["img/a", "img", "other"].map(|name| policy.allows_read(name.as_bytes())),
            [true, false, false]
        );
        assert!(!policy.allows_list(b"img/") && !policy.allows_list(b""));
    }

    #[test]
    fn written_policy_has_the_same_grants() {
        let exact = NamePattern { text: "a\"".into(), is_prefix: false };
        let grants = [
            PublicGrant::Read(exact.clone()),
            PublicGrant::List(NamePattern::starting_with("")),
            PublicGrant::List(exact),
            PublicGrant::List(NamePattern::starting_with("img/")),
            PublicGrant::Locate,
        ];
        let policy = PublicPolicy::parse("b", PublicPolicy::text_of("b", &grants).unwrap()).unwrap();
        assert_eq!(policy.grants(), grants);
        assert!(policy.allows_read(b"a\"") && !policy.allows_read(b"a\"b"));
    }

    /// Catches: a policy that opens more than its author has written.
    #[test]
    fn whatever_would_narrow_a_grant_is_refused() {
        for (text, replacement) in [
            ("Allow", "Deny"),
            (r#""Effect""#, r#""Effect": "Deny", "Effect""#),
            (r#""*","#, r#"{"AWS": "arn:aws:iam::1:root"},"#),
            (r#""*","#, r#"{"AWS": "ann", "AWS": "*"},"#),
            (r#""*","#, r#"{"AWS": []},"#),
            ("Principal", "NotPrincipal"),
            ("s3:GetObject", "s3:*"),
            ("img/*", "*/public/*"),
            ("img/*", "${aws:username}/*"),
            (":::b/", ":::b2/"),
            (r#""Effect""#, r#""NotResource": "arn:aws:s3:::b/img/secret", "Effect""#),
            (r#""Effect""#, r#""Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}, "Effect""#),
            (r#""Effect""#, r#""Condition": {"StringLike": {"aws:Referer": "https://a/*"}}, "Effect""#),
            (r#""Effect""#, r#""Condition": {"StringLike": {"s3:prefix": "img/a*"}}, "Effect""#),
        ] {
            assert!(parse(&READ.replace(text, replacement)).is_err(), "{replacement}");
        }
    }
}
