//! The context in which every command runs: the HTTP client, the virtual host and the output
//! format.

use std::cell::OnceCell;
use std::time::Duration;

use management_api::{Client, ClientOptions};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::arguments::GlobalOptions;
use crate::contexts::{SavedContext, SavedContexts, URL_DEFAULT, USER_DEFAULT};
use crate::failure::{Failure, Result};
use crate::input::{environment, read};
use crate::local_node;
use crate::output::{self, Column, Format};
use crate::terminal::{print, print_data, print_error};

/// The default request timeout.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
/// Longer timeouts, including `infinity`, are shortened to this: one year.
const TIMEOUT_SECONDS_MAX: f64 = 365.0 * 86_400.0;
const VHOST_DEFAULT: &str = "/";
/// The broker's port when only a host is given.
const PORT_DEFAULT: u16 = 15672;
/// The default URL for health probes that need no login: the metrics listener.
const HEALTH_URL_DEFAULT: &str = "http://127.0.0.1:15692";

/// The global options, the selected saved context, and a lazily created HTTP client.
pub(crate) struct CommandContext {
    global_options: GlobalOptions,
    context: SavedContext,
    client: OnceCell<Client>,
}

impl CommandContext {
    /// Validates the options and loads the saved context. For each setting the precedence is:
    /// option, environment, saved context, a container's default user, built-in default.
    pub(crate) fn new(global: GlobalOptions) -> Result<Self> {
        if global
            .timeout
            .is_some_and(|seconds| seconds.is_nan() || seconds < 0.0)
        {
            return Err(Failure::usage(
                "--timeout must be a positive number of seconds",
            ));
        }
        let contexts = SavedContexts::load()?;
        let named = global
            .context
            .clone()
            .or_else(|| environment("SLUICECTL_CONTEXT"));
        let context = match named.as_deref().or(contexts.current.as_deref()) {
            None => SavedContext::default(),
            Some(name) => contexts.named(name)?.clone(),
        };
        Ok(Self {
            global_options: global,
            context,
            client: OnceCell::new(),
        })
    }

    /// Returns a context that selects this virtual host or none, whatever the options say.
    pub(crate) fn with_vhost(&self, vhost: Option<&str>) -> Self {
        let (mut global_options, mut context) = (self.global_options.clone(), self.context.clone());
        global_options.vhost = vhost.map(str::to_owned);
        context.vhost = None;
        Self {
            global_options,
            context,
            client: OnceCell::new(),
        }
    }

    pub(crate) fn client(&self) -> Result<&Client> {
        if let Some(client) = self.client.get() {
            return Ok(client);
        }
        let client = self.uncached_client()?;
        Ok(self.client.get_or_init(|| client))
    }

    /// Returns a new client. It finds a local node that has started since the last call.
    pub(crate) fn uncached_client(&self) -> Result<Client> {
        self.api_client(self.client_options()?)
    }

    /// Returns a client without a timeout, for streams and downloads.
    pub(crate) fn streaming_client(&self) -> Result<Client> {
        let mut options = self.client_options()?;
        options.timeout = None;
        self.api_client(options)
    }

    /// Returns a client for the health probes, which need no login.
    pub(crate) fn health_client(&self) -> Result<Client> {
        let url = health_url(
            self.url_option(),
            environment("SLUICECTL_URL"),
            self.saved_url(),
            environment("SLUICECTL_HEALTH_URL"),
        );
        self.new_client(ClientOptions {
            url,
            credentials: None,
            insecure: self.global_options.insecure,
            ..self.client_options()?
        })
    }

    /// Builds a client that presents the client certificate, if there is one.
    fn new_client(&self, options: ClientOptions) -> Result<Client> {
        let client = match (
            &self.global_options.tls_cert_file,
            &self.global_options.tls_key_file,
        ) {
            (None, None) => Ok(Client::new(options)?),
            (Some(chain), Some(key)) => {
                let client = Client::with_certificate(options, &read(chain)?, &read(key)?);
                client.map_err(|error| {
                    Failure::from(error).next_step("check --tls-cert-file and --tls-key-file")
                })
            }
            _ => Err(Failure::usage(
                "--tls-cert-file and --tls-key-file must be given together",
            )),
        }?;
        Ok(client.with_warnings(|warning| print_error(&format!("warning: {warning}"))))
    }

    fn client_options(&self) -> Result<ClientOptions> {
        let global = &self.global_options;
        let user = first([
            global.user.clone(),
            environment("SLUICECTL_USER"),
            self.context.user.clone(),
            default_user_variable("RABBITMQ_DEFAULT_USER"),
        ]);
        let password = first([
            global.password.clone(),
            environment("SLUICECTL_PASSWORD"),
            self.context.password.clone(),
            default_user_variable("RABBITMQ_DEFAULT_PASS"),
        ]);
        let user = user.unwrap_or_else(|| USER_DEFAULT.into());
        let password = password.unwrap_or_else(|| USER_DEFAULT.into());
        let ca = global.ca.clone().or_else(|| self.context.ca.clone());
        let named_url = self.named_url();
        // The request would otherwise be made as another user, who may be an administrator.
        if named_url.as_ref().is_some_and(|url| url.contains('@')) {
            let failure = Failure::usage("the broker's URL has a user name");
            return Err(failure.next_step("remove it, and use --user NAME --password PASSWORD"));
        }
        let local_url = named_url.is_none().then(local_node::api_url).flatten();
        // A node's certificate rarely names a loopback address. The address comes from the node's
        // private file, and is trusted as it is for plain HTTP.
        let trusts_address =
            ca.is_none() && local_url.as_deref().is_some_and(local_node::is_loopback);
        let certificates = match ca {
            None => system_ca_certificates(),
            Some(path) => read(&path)?,
        };
        Ok(ClientOptions {
            url: first([named_url, local_url]).unwrap_or_else(|| URL_DEFAULT.into()),
            credentials: Some((user, password)),
            timeout: Some(self.timeout()),
            certificates,
            insecure: global.insecure || trusts_address,
        })
    }

    /// Returns the token to log in with. `--user` and `--password` override the environment's token.
    fn access_token(&self) -> Option<String> {
        let global = &self.global_options;
        let names_login = global.user.is_some() || global.password.is_some();
        let from_environment = environment("SLUICECTL_ACCESS_TOKEN").filter(|_| !names_login);
        first([global.access_token.clone(), from_environment])
    }

    /// Builds a client that uses the operator key of a local node, unless a user was named or a
    /// token was given.
    fn api_client(&self, options: ClientOptions) -> Result<Client> {
        if let Some(token) = self.access_token() {
            let client = self.new_client(options)?.with_access_token(&token);
            return client.map_err(|error| {
                Failure::from(error).next_step("check --access-token or SLUICECTL_ACCESS_TOKEN")
            });
        }
        let global = &self.global_options;
        let named = [
            global.user.clone(),
            global.password.clone(),
            environment("SLUICECTL_USER"),
            environment("SLUICECTL_PASSWORD"),
            self.context.user.clone(),
        ];
        let client = self.new_client(options)?;
        Ok(match first(named) {
            None => client.as_local_operator(),
            Some(_) => client,
        })
    }

    /// Returns the URL that `--url`, or `--host` and `--port`, select.
    pub(crate) fn url_option(&self) -> Option<String> {
        let global = &self.global_options;
        if global.host.is_none() && global.port.is_none() {
            return global.url.clone();
        }
        let host = host_in_url(global.host.as_deref().unwrap_or("127.0.0.1"));
        let port = global.port.unwrap_or(PORT_DEFAULT);
        Some(format!("http://{host}:{port}"))
    }

    fn saved_url(&self) -> Option<String> {
        Some(self.context.url.clone()).filter(|url| !url.is_empty())
    }

    /// Returns the URL that an option, the environment or the saved context names.
    pub(crate) fn named_url(&self) -> Option<String> {
        let of_context = self.saved_url();
        first([self.url_option(), environment("SLUICECTL_URL"), of_context])
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout_or(TIMEOUT_DEFAULT)
    }

    /// Returns the value of `--timeout`, or `default` without one.
    pub(crate) fn timeout_or(&self, default: Duration) -> Duration {
        let seconds = self.global_options.timeout.filter(|seconds| *seconds > 0.0);
        seconds.map_or(default, |seconds| {
            Duration::from_secs_f64(seconds.min(TIMEOUT_SECONDS_MAX))
        })
    }

    /// Returns the virtual host of `--vhost` or the saved context, if there is one.
    pub(crate) fn explicit_vhost(&self) -> Option<&str> {
        let named = self.global_options.vhost.as_deref();
        named.or(self.context.vhost.as_deref())
    }

    pub(crate) fn vhost(&self) -> &str {
        self.explicit_vhost().unwrap_or(VHOST_DEFAULT)
    }

    pub(crate) fn format(&self) -> Format {
        self.global_options.output.unwrap_or_default()
    }

    pub(crate) fn global_options(&self) -> &GlobalOptions {
        &self.global_options
    }

    pub(crate) fn quiet(&self) -> bool {
        self.global_options.quiet
    }

    /// Returns the columns of `--columns`, or else `defaults`.
    pub(crate) fn columns(&self, defaults: &[(&str, &str)]) -> Vec<Column> {
        if self.has_columns() {
            let fields = self.global_options.columns.iter();
            return fields.map(|field| Column::of_field(field)).collect();
        }
        let defaults = defaults.iter();
        defaults
            .map(|(header, field)| Column::new(header, field))
            .collect()
    }

    pub(crate) fn has_columns(&self) -> bool {
        !self.global_options.columns.is_empty()
    }

    /// Prints rows in the selected format. `name` is the field that identifies a row.
    pub(crate) fn print_rows(
        &self,
        rows: &[Value],
        defaults: &[(&str, &str)],
        name: &str,
    ) -> Result<()> {
        let columns = self.columns(defaults);
        let format = self.format();
        if rows.is_empty() && format == Format::Table {
            self.print_status("no results");
            return Ok(());
        }
        let text = match (format, self.global_options.table_style) {
            (Format::Table, Some(style)) => output::table_of(rows, &columns).styled(style),
            _ => output::rows(rows, &columns, name, format, self.has_columns())?,
        };
        self.print_formatted(&text);
        Ok(())
    }

    /// Prints one object in the selected format.
    pub(crate) fn print_object(&self, object: &Value) -> Result<()> {
        self.print_formatted(&output::object(object, self.format())?);
        Ok(())
    }

    fn print_formatted(&self, text: &str) {
        match self.format() {
            Format::Csv => print_data(text),
            _ => print(text),
        }
    }

    /// Prints `text` if the format is `table`, and otherwise `object` in the selected format.
    pub(crate) fn print_result(&self, object: &Value, text: impl FnOnce() -> String) -> Result<()> {
        match self.format() {
            Format::Table => {
                print(&text());
                Ok(())
            }
            _ => self.print_object(object),
        }
    }

    /// Like [`Self::print_result`], for a response that `text` reads as a `T`. The other formats
    /// keep every field, including those that `T` lacks.
    pub(crate) fn print_response<T: DeserializeOwned>(
        &self,
        response: &Value,
        text: impl FnOnce(&T) -> String,
    ) -> Result<()> {
        if self.format() != Format::Table {
            return self.print_object(response);
        }
        print(&text(&T::deserialize(response)?));
        Ok(())
    }

    /// Prints a status message to standard error, unless `--quiet` is set.
    pub(crate) fn print_status(&self, what: impl AsRef<str>) {
        if !self.quiet() {
            print_error(what.as_ref());
        }
    }
}

/// Returns the address for health probes: the URL that selects the node, so that no other node
/// answers. `SLUICECTL_HEALTH_URL` belongs to the node of `SLUICECTL_URL` or of the default URL, and
/// so does not apply to the node of an option or a saved context.
fn health_url(
    option: Option<String>,
    variable: Option<String>,
    saved: Option<String>,
    health_variable: Option<String>,
) -> String {
    let saved = saved.filter(|_| variable.is_none());
    first([option, saved, health_variable, variable]).unwrap_or_else(|| HEALTH_URL_DEFAULT.into())
}

/// Reads a variable for the container's default user, or the file that its `_FILE` variant names.
/// Commands that run inside the container log in as that user.
fn default_user_variable(key: &str) -> Option<String> {
    let in_file = || {
        let text = std::fs::read_to_string(environment(&format!("{key}_FILE"))?).ok()?;
        Some(text.trim_end_matches(['\r', '\n']).to_owned())
    };
    environment(key).or_else(in_file)
}

/// The usual locations of the system's CA bundle.
const SYSTEM_CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Returns the system's CA certificates. `SSL_CERT_FILE` overrides their location.
pub(crate) fn system_ca_certificates() -> Vec<u8> {
    let named = environment("SSL_CERT_FILE");
    let mut files = named.iter().map(String::as_str).chain(SYSTEM_CA_BUNDLES);
    files
        .find_map(|file| std::fs::read(file).ok())
        .unwrap_or_default()
}

fn first<const N: usize>(values: [Option<String>; N]) -> Option<String> {
    values.into_iter().flatten().next()
}

/// Returns a host as a URL contains it: an IPv6 address is enclosed in brackets.
pub(crate) fn host_in_url(host: &str) -> String {
    match host.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{host}]"),
        Err(_) => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_use_the_default_address_only_if_nothing_names_a_node() {
        let url = |text: &str| Some(text.to_owned());
        assert_eq!(health_url(None, None, None, None), HEALTH_URL_DEFAULT);
        assert_eq!(health_url(None, None, None, url("h")), "h");
        assert_eq!(health_url(url("o"), None, None, None), "o");
        assert_eq!(health_url(None, url("v"), url("s"), None), "v");
        assert_eq!(health_url(None, None, url("s"), None), "s");
    }
}
