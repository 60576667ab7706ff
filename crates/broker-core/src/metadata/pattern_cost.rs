//! Limits the cost of the patterns that a change would add.
//!
//! The check runs before a change is proposed, never when it is applied, and it skips patterns
//! that are already stored. Logs, checkpoints and unchanged files therefore keep loading.

use std::collections::BTreeMap;

use super::{Metadata, MetadataChange};
use crate::names::{ExchangeName, QueueName, VhostName};
use crate::pattern::{Pattern, PatternError, SLOW_MATCH_STEPS, backtracks, check_size, is_slow_on};
use crate::policy::{ApplyTo, PolicyForm, PolicyScope};
use crate::policy_value::PolicyValue;
use crate::refusal::{PolicyError, Refusal, Result};

/// The maximum number of existing names on which a new policy pattern may exceed
/// [`SLOW_MATCH_STEPS`]. Applying a policy matches it against all names in its vhost, and other
/// changes wait meanwhile.
pub const SLOW_NAMES_MAX: usize = 50;

/// The backtracking patterns that a change adds, with the names to try them on. It borrows
/// nothing, so that [`NewPatterns::check`] can run without a lock on the metadata.
#[derive(Debug, Default)]
pub struct NewPatterns {
    permissions: Vec<Box<str>>,
    policies: BTreeMap<VhostName, VhostPatterns>,
}

#[derive(Debug)]
struct VhostPatterns {
    patterns: Vec<PolicyPattern>,
    queues: Vec<QueueName>,
    exchanges: Vec<ExchangeName>,
}

#[derive(Debug)]
struct PolicyPattern {
    policy: Box<str>,
    text: Box<str>,
    for_queues: bool,
    for_exchanges: bool,
}

impl Metadata {
    /// Returns the patterns of a change that must be checked before it is proposed.
    pub fn new_patterns(&self, change: &MetadataChange) -> NewPatterns {
        let mut new = NewPatterns::default();
        for part in change.parts() {
            self.add_new_patterns(part, &mut new);
        }
        new
    }

    fn add_new_patterns(&self, change: &MetadataChange, new: &mut NewPatterns) {
        match change {
            MetadataChange::SetPermission {
                user,
                vhost,
                configure,
                write,
                read,
            } => {
                let stored = self.permission(user, vhost);
                new.add_permission(configure, stored.map(|record| &record.configure));
                new.add_permission(write, stored.map(|record| &record.write));
                new.add_permission(read, stored.map(|record| &record.read));
            }
            MetadataChange::SetTopicPermission {
                user,
                vhost,
                exchange,
                write,
                read,
            } => {
                let stored = self.topic_permission(user, vhost, exchange.as_str());
                new.add_permission(write, stored.map(|record| &record.write));
                new.add_permission(read, stored.map(|record| &record.read));
            }
            MetadataChange::SetPolicy {
                vhost,
                scope,
                policy,
            } => {
                new.add_policy(self, vhost, *scope, policy);
            }
            MetadataChange::ReplaceFilePolicies { policies, .. } => {
                for file in policies {
                    new.add_policy(self, &file.vhost, file.scope, &file.policy);
                }
            }
            _ => {}
        }
    }
}

impl NewPatterns {
    /// Returns whether there is nothing to check.
    pub fn is_empty(&self) -> bool {
        self.permissions.is_empty() && self.policies.is_empty()
    }

    /// Checks the size of every pattern, and the speed of policy patterns on the existing names.
    ///
    /// # Errors
    /// `InvalidPattern` for a permission and `InvalidPolicy` for a policy.
    pub fn check(&self) -> Result<()> {
        for text in &self.permissions {
            check_size(text).map_err(|error| Refusal::InvalidPattern {
                pattern: text.clone(),
                problem: error.problem,
            })?;
        }
        for (vhost, of_vhost) in &self.policies {
            for pattern in &of_vhost.patterns {
                of_vhost
                    .check(pattern)
                    .map_err(|error| Refusal::InvalidPolicy {
                        policy: pattern.policy.clone(),
                        vhost: vhost.clone(),
                        why: PolicyError::Pattern {
                            problem: error.problem,
                            position: error.position,
                        },
                    })?;
            }
        }
        Ok(())
    }

    fn add_permission(&mut self, text: &str, stored: Option<&Pattern>) {
        if needs_check(text, stored) {
            self.permissions.push(text.into());
        }
    }

    /// Ignores an unknown vhost or a malformed policy, which are refused when the change is
    /// applied.
    fn add_policy(
        &mut self,
        metadata: &Metadata,
        vhost: &VhostName,
        scope: PolicyScope,
        form: &PolicyForm,
    ) {
        let text = form.pattern.as_ref().and_then(PolicyValue::as_text);
        let (Some(text), Some(found)) = (text, metadata.vhosts.get(vhost)) else {
            return;
        };
        let stored = found.policies(scope).find(&form.name);
        if !needs_check(text, stored.map(|policy| &policy.pattern)) {
            return;
        }
        let of_vhost = self
            .policies
            .entry(vhost.clone())
            .or_insert_with(|| VhostPatterns {
                patterns: Vec::new(),
                queues: found.queues().map(|queue| queue.name.clone()).collect(),
                exchanges: found
                    .exchanges()
                    .map(|exchange| exchange.record().name.clone())
                    .collect(),
            });
        let apply_to = form.apply_to.as_ref().and_then(PolicyValue::as_text);
        let apply_to = apply_to.unwrap_or(ApplyTo::All.name());
        let only_exchanges = apply_to == ApplyTo::Exchanges.name();
        of_vhost.patterns.push(PolicyPattern {
            policy: form.name.clone(),
            text: text.into(),
            for_queues: !only_exchanges,
            for_exchanges: only_exchanges || apply_to == ApplyTo::All.name(),
        });
    }
}

impl VhostPatterns {
    fn check(&self, pattern: &PolicyPattern) -> std::result::Result<(), PatternError> {
        check_size(&pattern.text)?;
        let queues = self.queues.iter().filter(|_| pattern.for_queues);
        let exchanges = self.exchanges.iter().filter(|_| pattern.for_exchanges);
        let names = queues
            .map(QueueName::as_str)
            .chain(exchanges.map(ExchangeName::as_str));
        if !is_slow_on(&pattern.text, names, SLOW_NAMES_MAX) {
            return Ok(());
        }
        let problem = format!(
            "matching exceeds the limit of {SLOW_MATCH_STEPS} backtracking steps on more than \
             {SLOW_NAMES_MAX} existing names; anchor the pattern and remove nested repetitions"
        );
        Err(PatternError {
            problem: problem.into(),
            position: 0,
        })
    }
}

/// Returns whether the pattern is new and backtracks. The limits of compilation are enough for a
/// pattern that does not backtrack.
fn needs_check(text: &str, stored: Option<&Pattern>) -> bool {
    stored.map(Pattern::as_str) != Some(text) && backtracks(text)
}
