//! Builds the URL of the HTTP API from the settings of `rabbitmqadmin`.
//!
//! The crate `url` cannot split the base URI: it reads `http://mq:80` like `http://mq`, which means
//! port 15672 here.

use crate::failure::{Failure, Result};

use super::settings::{Setting, Settings};

const HTTP_PORT: u16 = 15672;
const HTTPS_PORT: u16 = 15671;

/// Returns true if the settings contain any part of an address.
pub(super) fn is_given(settings: &Settings) -> bool {
    let parts = [
        Setting::BaseUri,
        Setting::Host,
        Setting::Port,
        Setting::PathPrefix,
        Setting::Tls,
    ];
    parts.into_iter().any(|part| settings.has(part))
}

/// Replaces the base URI and the scheme of one source by their parts, so that a source with higher
/// precedence can override each part.
pub(super) fn expand(mut settings: Settings) -> Result<Settings> {
    if let Some(scheme) = settings.take(Setting::Scheme) {
        set_scheme(&mut settings, &scheme)?;
    }
    let Some(uri) = settings.take(Setting::BaseUri) else {
        return Ok(settings);
    };
    // The URI is never printed, because it may contain a password.
    let invalid = |why: &str| Failure::usage("invalid base URI").why(why);
    let (scheme, rest) = uri
        .split_once("://")
        .ok_or_else(|| invalid("expected http://HOST:PORT or https://HOST:PORT"))?;
    if rest.contains('@') {
        return Err(invalid("it contains a user name").next_step("use --username and --password"));
    }
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port),
        _ => (authority, ""),
    };
    set_scheme(&mut settings, scheme)?;
    settings.set(Setting::Host, host.to_owned(), "the base URI")?;
    // An empty port selects the default port instead of another source's.
    settings.set(Setting::Port, port.to_owned(), "the base URI")?;
    if !path.is_empty() {
        settings.set_default(Setting::PathPrefix, path);
    }
    Ok(settings)
}

fn set_scheme(settings: &mut Settings, scheme: &str) -> Result<()> {
    match scheme.to_ascii_lowercase().as_str() {
        "http" => {}
        "https" => settings.set_default(Setting::Tls, "true"),
        _ => {
            let failure = Failure::usage(format!("unsupported scheme '{scheme}'"));
            return Err(failure.next_step("use http or https"));
        }
    }
    Ok(())
}

/// Returns the URL without its final `/api`. The settings must have been expanded.
pub(super) fn url(settings: &Settings) -> Result<String> {
    let (scheme, default_host, default_port) = if settings.has(Setting::Tls) {
        // Certificates usually contain the name and not the address.
        ("https", "localhost", HTTPS_PORT)
    } else {
        ("http", "127.0.0.1", HTTP_PORT)
    };
    let host =
        crate::command_context::host_in_url(settings.get(Setting::Host).unwrap_or(default_host));
    let port: u16 = match settings.get(Setting::Port) {
        None | Some("") => default_port,
        Some(port) => port
            .parse()
            .map_err(|_| Failure::usage(format!("port '{port}' is not a port number")))?,
    };
    // The prefix includes `/api` in version 2, and precedes it in version 1.
    let prefix = settings.get(Setting::PathPrefix).unwrap_or_default();
    let prefix = format!("/{}", prefix.trim_matches('/'));
    let prefix = prefix.trim_suffix("/api");
    let prefix = prefix.trim_end_matches('/');
    Ok(format!("{scheme}://{host}:{port}{prefix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url_of(given: &[(Setting, &str)]) -> Result<String> {
        let mut settings = Settings::default();
        for &(setting, value) in given {
            settings.set(setting, value.to_owned(), "a flag")?;
        }
        url(&expand(settings)?)
    }

    #[test]
    fn each_setting_changes_its_part_of_the_url() {
        for (setting, value, expected) in [
            (Setting::Tls, "true", "https://localhost:15671"),
            (Setting::Scheme, "https", "https://localhost:15671"),
            (Setting::Host, "::1", "http://[::1]:15672"),
            (Setting::PathPrefix, "/api", "http://127.0.0.1:15672"),
            (Setting::PathPrefix, "/a/api/", "http://127.0.0.1:15672/a"),
            (Setting::PathPrefix, "a", "http://127.0.0.1:15672/a"),
            (Setting::BaseUri, "https://[::1]", "https://[::1]:15671"),
            (Setting::BaseUri, "http://mq:80/a/api", "http://mq:80/a"),
        ] {
            assert_eq!(url_of(&[(setting, value)]).expect("a URL"), expected);
        }
    }

    #[test]
    fn an_invalid_base_uri_is_refused_without_being_printed() {
        for uri in ["mq:1", "amqp://mq", "http://mq:x", "http://bob:secret@mq"] {
            let failure = url_of(&[(Setting::BaseUri, uri)]).expect_err("invalid");
            assert!(!failure.to_string().contains("secret"), "{failure}");
        }
    }
}
