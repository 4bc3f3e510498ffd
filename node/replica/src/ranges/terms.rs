//! The settings of this node that all groups must share.

use kv_api::Limits;

use super::wire::GroupTerms;
use crate::users::TokenRule;

/// Source of the [`GroupTerms`] of this node, which may close while it runs.
#[derive(Clone)]
pub(super) struct OwnTerms {
    limits: Limits,
    tokens: TokenRule,
    cold_url: Option<String>,
}

impl OwnTerms {
    pub(super) fn new(limits: Limits, tokens: TokenRule, cold_url: Option<String>) -> Self {
        Self { limits, tokens, cold_url }
    }

    pub(super) fn current(&self) -> GroupTerms {
        let requires_tokens = self.tokens.is_required();
        GroupTerms { limits: self.limits.clone(), requires_tokens, cold_url: self.cold_url.clone() }
    }
}
