//! RabbitMQ's grammar of scopes: `configure|read|write:VHOST/NAME[/ROUTING_KEY]` and `tag:TAG`.

use std::collections::BTreeSet;

use broker_core::grants::{AccessRequest, Grants};
use broker_core::permission::USER_TAGS;
use broker_core::refusal::Permission;

use super::claims::{Claims, ResourceServer};
use super::pattern::Pattern;
use super::token::quoted;

// rabbitmq: the same limit
const SCOPES_MAX: usize = 2048;

/// The most ignored scopes that an explanation names, for each of the two reasons.
const IGNORED_SHOWN_MAX: usize = 10;

const PERMISSIONS: [(&str, Permission); 3] = [
    ("configure", Permission::Configure),
    ("write", Permission::Write),
    ("read", Permission::Read),
];

/// What the scopes of a token amount to.
#[derive(Default)]
pub(super) struct Scopes {
    pub(super) tags: Vec<Box<str>>,
    pub(super) grants: ScopeGrants,
    /// Which scopes were ignored, and why.
    pub(super) notes: Vec<String>,
}

impl Scopes {
    /// Collects the scopes in the claims, expands aliases, and parses those that have the prefix.
    pub(super) fn of(claims: &Claims, server: &ResourceServer) -> Result<Self, String> {
        let names = claims.scope_names(server);
        let prefix = server.scope_prefix.as_str();
        let (mut own, mut foreign) = (BTreeSet::new(), BTreeSet::new());
        for name in &names {
            let expanded: Vec<&str> = match server.entry.scope_aliases.get(name) {
                Some(scopes) => scopes.split_whitespace().collect(),
                None => vec![name.as_str()],
            };
            for scope in expanded {
                match scope.strip_prefix(prefix) {
                    Some(scope) => own.insert(scope),
                    None => foreign.insert(scope),
                };
            }
        }
        if own.len() > SCOPES_MAX {
            return Err(format!(
                "the token has {} scopes, and the limit is {SCOPES_MAX}; use wildcards",
                own.len()
            ));
        }
        let mut scopes = Self::default();
        for scope in own {
            if let Err(why) = scopes.add(scope, claims)
                && scopes.notes.len() < IGNORED_SHOWN_MAX
            {
                let note = format!("the scope {} is ignored: {why}", quoted(scope));
                scopes.notes.push(note);
            }
        }
        if !foreign.is_empty() {
            let count = foreign.len();
            let shown = foreign.into_iter().take(IGNORED_SHOWN_MAX).map(quoted);
            scopes.notes.push(format!(
                "scopes without the prefix {prefix:?} are ignored ({count}): {}",
                shown.collect::<Vec<_>>().join(", ")
            ));
        }
        Ok(scopes)
    }

    fn add(&mut self, scope: &str, claims: &Claims) -> Result<(), &'static str> {
        const GRAMMAR: &str = "expected configure|read|write:VHOST/NAME[/ROUTING_KEY] or tag:TAG";
        let (kind, rest) = scope.split_once(':').ok_or(GRAMMAR)?;
        if kind == "tag" {
            if !USER_TAGS.contains(&rest) {
                return Err("there is no such tag");
            }
            self.tags.push(rest.into());
            return Ok(());
        }
        let known = PERMISSIONS.into_iter().find(|(word, _)| *word == kind);
        let (word, permission) = known.ok_or(GRAMMAR)?;
        let parts: Vec<&str> = rest.split('/').collect();
        let (vhost, name, routing_key) = match parts[..] {
            [vhost, name] => (vhost, name, None),
            [vhost, name, routing_key] => (vhost, name, Some(routing_key)),
            _ => return Err(GRAMMAR),
        };
        let parse = |text: &str| Pattern::parse(text, claims);
        self.grants.0.push(Rule {
            permission,
            word,
            vhost: parse(vhost)?,
            name: parse(name)?,
            routing_key: routing_key.map(parse).transpose()?,
        });
        Ok(())
    }
}

/// The permissions of a token.
#[derive(Debug, Default)]
pub(super) struct ScopeGrants(Vec<Rule>);

/// One scope that gives a permission.
#[derive(Debug)]
struct Rule {
    permission: Permission,
    /// The permission as the scope spells it.
    word: &'static str,
    vhost: Pattern,
    name: Pattern,
    routing_key: Option<Pattern>,
}

impl Rule {
    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        let vhost = request.vhost();
        let covers_object = match request {
            // rabbitmq: any permission in a vhost opens it
            AccessRequest::Vhost { .. } => true,
            AccessRequest::Resource {
                name, permission, ..
            } => self.permission == *permission && self.name.matches(name, vhost),
            // Only a pattern that consists of wildcards matches both.
            AccessRequest::EveryQueue { .. } => {
                self.permission == Permission::Read
                    && self.name.matches("", vhost)
                    && self.name.matches("any", vhost)
            }
            // rabbitmq: only a scope with three parts permits routing keys of a topic exchange
            AccessRequest::Topic {
                exchange,
                routing_key,
                permission,
                ..
            } => {
                let is_binding = *permission == Permission::Read;
                let keys = self.routing_key.as_ref();
                let keys = keys.filter(|keys| !(is_binding && keys.inserts_wildcard(vhost)));
                self.permission == *permission
                    && self.name.matches(exchange, vhost)
                    && keys.is_some_and(|keys| keys.matches(routing_key, vhost))
            }
        };
        covers_object && self.vhost.matches(vhost, vhost)
    }

    fn describe(&self) -> String {
        let (name, vhost) = (self.name.describe(), self.vhost.describe());
        let text = format!("{} {name:?} in vhost {vhost:?}", self.word);
        match &self.routing_key {
            Some(keys) => format!("{text}, with routing keys {:?}", keys.describe()),
            None => text,
        }
    }
}

impl Grants for ScopeGrants {
    fn allows(&self, request: &AccessRequest<'_>) -> bool {
        self.0.iter().any(|rule| rule.allows(request))
    }

    fn describe(&self) -> Vec<String> {
        self.0.iter().map(Rule::describe).collect()
    }
}
