//! Compares two versions of a configuration file.

use std::collections::BTreeSet;

use crate::config::Config;

/// A difference that can be applied while the application runs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Handlers { listener: String, max: usize },
    Paused { listener: String, paused: bool },
    Channels { pool: String, max: Option<usize> },
}

/// Returns the differences, or an error if one of them needs a restart.
pub(crate) fn changes(old: &Config, new: &Config) -> Result<Vec<Change>, String> {
    let needs_restart = |what: &str| {
        format!(
            "{what} needs a restart; only handlers.max, paused and channels.max can change at run \
             time"
        )
    };
    let mut changes = Vec::new();
    let pools: BTreeSet<_> = old.pools.keys().chain(new.pools.keys()).collect();
    for name in pools {
        let refusal = || needs_restart(&format!("the change of pools.{name}"));
        let (Ok(mut before), Ok(after)) = (old.pool(name), new.pool(name)) else {
            return Err(refusal());
        };
        let (pool, max) = (name.clone(), after.channels.max);
        if std::mem::replace(&mut before.channels.max, max) != max {
            changes.push(Change::Channels { pool, max });
        }
        if before != after {
            return Err(refusal());
        }
    }
    let listeners: BTreeSet<_> = old.listeners.keys().chain(new.listeners.keys()).collect();
    for name in listeners {
        let refusal = || needs_restart(&format!("the change of listeners.{name}"));
        let (Some(before), Some(after)) = (old.listeners.get(name), new.listeners.get(name)) else {
            return Err(refusal());
        };
        let (mut before, max, paused) = (before.clone(), after.handlers.max, after.paused);
        if std::mem::replace(&mut before.handlers.max, max) != max {
            let listener = name.clone();
            changes.push(Change::Handlers { listener, max });
        }
        if std::mem::replace(&mut before.paused, paused) != paused {
            let listener = name.clone();
            changes.push(Change::Paused { listener, paused });
        }
        if before != *after {
            return Err(refusal());
        }
    }
    let rest = Config {
        pools: new.pools.clone(),
        listeners: new.listeners.clone(),
        ..old.clone()
    };
    if rest == *new {
        Ok(changes)
    } else {
        Err(needs_restart("a change outside of pools and listeners"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes_to(yaml: &str) -> Result<Vec<Change>, String> {
        let old = Config::from_yaml("{app: a, listeners: {q: {}}}").unwrap();
        changes(&old, &Config::from_yaml(yaml).unwrap())
    }

    #[test]
    fn sizes_and_pauses_change_at_run_time() {
        let yaml = "{app: a, listeners: {q: {handlers: {max: 3}, paused: true}}, \
                    pools: {default: {channels: {max: 4}}}}";
        let expected = [
            Change::Channels {
                pool: "default".into(),
                max: Some(4),
            },
            Change::Handlers {
                listener: "q".into(),
                max: 3,
            },
            Change::Paused {
                listener: "q".into(),
                paused: true,
            },
        ];
        assert_eq!(changes_to(yaml).unwrap(), expected);
    }

    #[test]
    fn any_other_change_refuses_the_whole_file() {
        for (yaml, expected) in [
            (
                "{app: a, listeners: {q: {handlers: {max: 3}, lanes: 2}}}",
                "listeners.q",
            ),
            ("{app: a}", "listeners.q"),
            (
                "{app: a, listeners: {q: {}}, pools: {new: {}}}",
                "pools.new",
            ),
            (
                "{app: b, listeners: {q: {}}}",
                "outside of pools and listeners",
            ),
        ] {
            let error = changes_to(yaml).unwrap_err();
            assert!(
                error.contains(&format!("{expected} needs a restart")),
                "{error}"
            );
        }
    }
}
