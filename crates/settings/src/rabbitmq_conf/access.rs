//! Combines the keys about logins, the first user, CORS, definitions and virtual host limits.

use std::collections::BTreeMap;

use serde_yaml::{Mapping, Value};

use super::report::ConfOutcome;
use super::translation::Translation;
use crate::scalar::CountLimit;
use crate::validate::MECHANISMS;

pub(super) fn translate(conf: &mut Translation<'_>) {
    mechanisms(conf);
    loopback_users(conf);
    user_tags(conf);
    cors_origins(conf);
    vhost_limits(conf);
    // RabbitMQ imports the definitions at every start, unless it is told otherwise.
    if let Some(index) = conf.setter("definitions.path")
        && conf.setter("definitions.skip_if_unchanged").is_none()
    {
        conf.set(index, "definitions.skip_if_unchanged", false.into());
    }
}

fn mechanisms(conf: &mut Translation<'_>) {
    let listed = conf.find_all("auth_mechanisms.*");
    let mut names = Vec::new();
    for index in &listed {
        let name = conf.value(*index).to_ascii_uppercase();
        if MECHANISMS.contains(&name.as_str()) {
            names.push(name)
        } else {
            conf.outcomes[*index] = ConfOutcome::Unsupported("it is not offered")
        }
    }
    if let Some(first) = listed.first() {
        conf.set(*first, "auth.mechanisms", names.into());
    }
}

fn loopback_users(conf: &mut Translation<'_>) {
    let listed = conf.find_all("loopback_users.*");
    let mut users = Vec::new();
    for index in &listed {
        let (word, value) = (conf.last_segment(*index), conf.value(*index));
        if word.parse::<u16>().is_ok() && super::values::is_true(value).is_err() {
            users.push(value);
        } else if conf.is_true(*index) {
            users.push(word);
        }
    }
    let none = conf.find_none("loopback_users");
    let Some(index) = listed.first().copied().or(none) else {
        return;
    };
    conf.set(index, "auth.loopback_users", users.into());
}

fn user_tags(conf: &mut Translation<'_>) {
    let listed = conf.find_all("default_user_tags.*");
    let mut tags = Vec::new();
    for index in &listed {
        if conf.is_true(*index) {
            tags.push(conf.last_segment(*index));
        }
    }
    if let Some(first) = listed.first() {
        conf.set(*first, "auth.default_user_tags", tags.into());
    }
}

fn cors_origins(conf: &mut Translation<'_>) {
    let listed = conf.find_all("management.cors.allow_origins.*");
    let none = conf.find_none("management.cors.allow_origins");
    if let Some(first) = listed.first().or(none.as_ref()) {
        let origins: Value = listed.iter().map(|index| conf.value(*index)).collect();
        conf.set(*first, "management.cors_allow_origins", origins);
    }
}

fn vhost_limits(conf: &mut Translation<'_>) {
    let entries = conf.entries;
    let mut rules: BTreeMap<&str, Mapping> = BTreeMap::new();
    let mut first = None;
    for field in ["pattern", "max_connections", "max_queues"] {
        for index in conf.find_all(&format!("default_limits.vhosts.*.{field}")) {
            let value = conf.value(index);
            if field != "pattern" {
                let limit = value.parse::<CountLimit>().map_err(|_| "a whole number");
                if conf.checked(index, limit).is_none() {
                    continue;
                }
            }
            first = first.or(Some(index));
            let rule = rules
                .entry(entries[index].segments[2].as_str())
                .or_default();
            rule.insert(field.into(), value.into());
        }
    }
    if let Some(index) = first {
        let rules: Value = rules.into_values().map(Value::Mapping).collect();
        conf.set(index, "limits.vhost_defaults", rules);
    }
}
