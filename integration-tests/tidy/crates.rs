//! The rule about the order of the crates. Crates are named by their directories.

/// A line of a dependency table in a manifest.
struct Dependency<'a> {
    key: &'a str,
    /// The last part of its `path`, if it has one.
    directory: Option<&'a str>,
    is_dev: bool,
}

/// Returns each dependency on a higher layer or, outside of tests, on a test kit, and each crate that
/// has no layer. `manifests` has the name and the manifest of each crate.
pub(crate) fn violations(
    workspace: &str,
    manifests: &[(String, String)],
    layers: &[&[&str]],
    test_kits: &[&str],
) -> Vec<String> {
    let shared = dependencies(workspace);
    let layer_of = |name: &str| layers.iter().position(|layer| layer.contains(&name));
    let mut violations = Vec::new();
    for (name, manifest) in manifests {
        if test_kits.contains(&name.as_str()) {
            continue;
        }
        let Some(layer) = layer_of(name) else {
            violations.push(format!("`{name}` is in no layer"));
            continue;
        };
        for dependency in dependencies(manifest) {
            let inherited = shared.iter().filter(|shared| shared.key == dependency.key);
            let mut directories = inherited.filter_map(|shared| shared.directory);
            let Some(used) = dependency.directory.or_else(|| directories.next()) else {
                continue;
            };
            if test_kits.contains(&used) && !dependency.is_dev {
                violations.push(format!("`{name}` uses `{used}` outside of its tests"));
            } else if layer_of(used).is_some_and(|used| used < layer) {
                violations.push(format!("`{name}` uses `{used}`, which is above it"));
            }
        }
    }
    violations
}

fn dependencies(manifest: &str) -> Vec<Dependency<'_>> {
    let mut table = "";
    let mut found = Vec::new();
    for line in manifest
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
    {
        if line.starts_with('[') {
            table = line.trim_matches(['[', ']']);
        } else if let Some((kind, named)) = table.split_once("dependencies")
            && let Some((key, _)) = line.split_once(['.', ' ', '='])
        {
            found.push(Dependency {
                // `[dependencies.name]` is a table for one dependency.
                key: named.strip_prefix('.').unwrap_or(key),
                directory: directory_in(line),
                is_dev: kind.ends_with("dev-"),
            });
        }
    }
    found
}

fn directory_in(line: &str) -> Option<&str> {
    let (_, value) = line.split_once("path = \"")?;
    let (path, _) = value.split_once('"')?;
    path.trim_end_matches('/').rsplit('/').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, manifest: &str) -> Vec<String> {
        let workspace = "[workspace.dependencies]\n\
                         up = { package = \"x-high\", path = \"crates/high\" }\n\
                         low = { path = \"crates/low\" }\n\
                         kit = { path = \"crates/kit\" }\n\
                         bytes = \"1\"";
        let manifests = [(name.to_owned(), manifest.to_owned())];
        violations(workspace, &manifests, &[&["high"], &["low"]], &["kit"])
    }

    #[test]
    fn a_dependency_on_a_higher_layer_is_found_in_every_form() {
        for manifest in [
            "[dependencies]\nup.workspace = true",
            "[dependencies]\nup = { workspace = true, features = [\"a\"] }",
            "[dependencies]\nother = { path = \"../high\" }",
            "[dependencies.up]\nworkspace = true",
            "[dev-dependencies]\nup.workspace = true",
            "[target.'cfg(unix)'.build-dependencies]\nup.workspace = true",
        ] {
            assert_eq!(
                check("low", manifest),
                ["`low` uses `high`, which is above it"],
                "{manifest}"
            );
        }
        let downward = "[dependencies]\nlow.workspace = true\nbytes.workspace = true";
        assert_eq!(check("high", downward), [""; 0]);
    }

    #[test]
    fn a_test_kit_is_only_for_tests() {
        assert_eq!(
            check("low", "[dev-dependencies]\nkit.workspace = true"),
            [""; 0]
        );
        assert_eq!(
            check("high", "[dependencies]\nkit.workspace = true"),
            ["`high` uses `kit` outside of its tests"]
        );
    }

    #[test]
    fn every_crate_needs_a_layer() {
        assert_eq!(check("new", ""), ["`new` is in no layer"]);
    }
}
