//! The old broker: the options that name it, and read-only access to its HTTP API.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use management_api::{Client, ClientError, ClientOptions};
use serde_json::Value;

use crate::command_context::{CommandContext, system_ca_certificates};
use crate::contexts::USER_DEFAULT;
use crate::failure::{EX_DATAERR, Failure, Result};
use crate::input::{environment, read, read_secret_file};
use crate::output::unescaped;

use super::address::{Address, UserInfo};

/// RabbitMQ collects statistics every 5 s, and its HTTP API caches them for up to as long again.
const RABBITMQ_STATISTICS_AGE: Duration = Duration::from_secs(12);
/// The nodes of a SluiceMQ cluster send each other their statistics at an interval.
const CLUSTER_STATISTICS_AGE: Duration = Duration::from_secs(5);
const STANDALONE_STATISTICS_AGE: Duration = Duration::from_secs(1);

/// The address and the login of the old broker.
#[derive(Args, Debug)]
pub(super) struct SourceOptions {
    /// URL of the old broker's HTTP API, such as http://rabbit:15672 [env: SLUICECTL_FROM].
    #[allow(rustdoc::bare_urls)]
    #[arg(long, global = true, value_name = "URL")]
    from: Option<String>,
    /// Administrator of the old broker; the links log in as this user too
    /// [env: SLUICECTL_FROM_USER].
    #[arg(long, global = true, value_name = "USER")]
    from_user: Option<String>,
    /// File with that user's password, or `-` for standard input. The password can also be in
    /// SLUICECTL_FROM_PASSWORD.
    #[arg(long, global = true, value_name = "FILE")]
    from_password_file: Option<String>,
    /// AMQP address at which this broker reaches the old one, with any TLS options in the query.
    /// Defaults to the address of existing links, or else to the host of --from.
    #[arg(long, global = true, value_name = "URI")]
    from_amqp: Option<String>,
    /// CA certificates (PEM) used to verify the certificate of the old broker's HTTP API.
    #[arg(long, global = true, value_name = "FILE")]
    from_ca: Option<PathBuf>,
    /// Client certificate (PEM) to present to the old broker's HTTP API.
    #[arg(long, global = true, value_name = "FILE")]
    from_cert_file: Option<PathBuf>,
    /// Private key (PEM) of that certificate.
    #[arg(long, global = true, value_name = "FILE")]
    from_key_file: Option<PathBuf>,
    /// Do not verify the certificate of the old broker's HTTP API.
    #[arg(long, global = true)]
    from_insecure: bool,
}

/// The old broker. It has no method that changes anything.
pub(super) struct Source {
    client: Client,
    pub(super) http: Address,
    /// The value of `--from-amqp`.
    pub(super) chosen_amqp: Option<Address>,
    pub(super) user: String,
    password: String,
    pub(super) overview: Value,
    pub(super) nodes: Vec<Value>,
}

impl SourceOptions {
    fn amqp_address(&self) -> Result<Option<Address>> {
        let Some(uri) = &self.from_amqp else {
            return Ok(None);
        };
        let (address, login) = Address::parse(uri, ["amqp", "amqps"])?;
        if login != UserInfo::default() || !address.path.is_empty() {
            return Err(
                Failure::usage("--from-amqp takes no login and no virtual host")
                    .next_step("use --from-user, --from-password-file and --vhost"),
            );
        }
        Ok(Some(address))
    }

    fn client(&self, options: ClientOptions) -> Result<Client> {
        let client = match (&self.from_cert_file, &self.from_key_file) {
            (None, None) => Client::new(options),
            (Some(chain), Some(key)) => {
                Client::with_certificate(options, &read(chain)?, &read(key)?)
            }
            _ => {
                return Err(Failure::usage(
                    "--from-cert-file and --from-key-file must be given together",
                ));
            }
        };
        client.map_err(read_failure)
    }
}

impl Source {
    /// Logs in. For the login the precedence is: option, URL, environment, `guest`.
    pub(super) fn connect(context: &CommandContext, options: &SourceOptions) -> Result<Self> {
        let url = options.from.clone();
        let url = url
            .or_else(|| environment("SLUICECTL_FROM"))
            .ok_or_else(|| {
                Failure::usage("the address of the old broker is missing")
                    .next_step("add --from http://HOST:15672")
            })?;
        let (http, login) = Address::parse(&url, ["http", "https"])?;
        let chosen_amqp = options.amqp_address()?;
        let login_part = |given: Option<String>, variable: &str| {
            let found = given.or_else(|| environment(variable));
            found.unwrap_or_else(|| USER_DEFAULT.to_owned())
        };
        let user = options.from_user.clone().or(login.user);
        let user = login_part(user, "SLUICECTL_FROM_USER");
        let in_file = options.from_password_file.as_deref().map(read_secret_file);
        let password = in_file.transpose()?.or(login.password);
        let password = login_part(password, "SLUICECTL_FROM_PASSWORD");
        let client = options.client(ClientOptions {
            url: format!("{http}{}", http.path.trim_end_matches("/api")),
            credentials: Some((user.clone(), password.clone())),
            timeout: Some(context.timeout()),
            certificates: match &options.from_ca {
                Some(path) => read(path)?,
                None => system_ca_certificates(),
            },
            insecure: options.from_insecure,
        })?;

        // Other users see only some of the queues, so that a migration would overlook messages.
        let whoami = client.get("/api/whoami").map_err(read_failure)?;
        if !unescaped(whoami.get("tags")).contains("administrator") {
            let what = format!("user '{user}' is not an administrator of the old broker");
            return Err(Failure::new(EX_DATAERR, what).next_step("name one with --from-user"));
        }
        Ok(Self {
            overview: client.get("/api/overview").map_err(read_failure)?,
            nodes: client.get_as("/api/nodes").map_err(read_failure)?,
            client,
            http,
            chosen_amqp,
            user,
            password,
        })
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        self.client.get(path).map_err(read_failure)
    }

    pub(super) fn list(&self, path: &str) -> Result<Vec<Value>> {
        self.client.get_as(path).map_err(read_failure)
    }

    /// Returns the consumers, or none if the broker has its statistics turned off.
    pub(super) fn consumers(&self) -> Result<Vec<Value>> {
        match self.client.get_as("/api/consumers") {
            Err(ClientError::Refused { status: 400, .. }) => Ok(Vec::new()),
            other => other.map_err(read_failure),
        }
    }

    pub(super) fn is_sluicemq(&self) -> bool {
        self.overview["product_name"] == "SluiceMQ"
    }

    /// Returns how old the message counts in the HTTP API can be.
    pub(super) fn statistics_age(&self) -> Duration {
        match (self.is_sluicemq(), self.nodes.len()) {
            (false, _) => RABBITMQ_STATISTICS_AGE,
            (true, 1) => STANDALONE_STATISTICS_AGE,
            (true, _) => CLUSTER_STATISTICS_AGE,
        }
    }

    /// Returns the AMQP listener of the node that serves the HTTP API. It has TLS if the API has,
    /// so that a password that was sent encrypted is never sent in the clear.
    pub(super) fn listener_address(&self) -> Result<Address> {
        let listeners = self.overview["listeners"].as_array();
        let find = |protocol: &str, scheme: &str| {
            let listener = listeners?.iter().find(|listener| {
                listener["protocol"] == protocol && listener["node"] == self.overview["node"]
            })?;
            Some(Address {
                scheme: scheme.to_owned(),
                host: self.http.host.clone(),
                port: Some(u16::try_from(listener["port"].as_u64()?).ok()?),
                path: String::new(),
                query: String::new(),
            })
        };
        let with_tls = find("amqp/ssl", "amqps");
        let (found, missing) = match self.http.scheme.as_str() {
            "https" => (with_tls, "AMQP listener with TLS"),
            _ => (find("amqp", "amqp").or(with_tls), "AMQP listener"),
        };
        found.ok_or_else(|| {
            Failure::new(EX_DATAERR, format!("the old broker reports no {missing}"))
                .next_step("give its address with --from-amqp amqp://HOST:PORT")
        })
    }

    /// Returns the URI for the links of a virtual host. It contains the password.
    pub(super) fn link_uri(&self, address: &Address, vhost: &str) -> String {
        address.amqp_uri(&self.user, &self.password, vhost)
    }
}

fn read_failure(error: ClientError) -> Failure {
    let next = match &error {
        ClientError::Refused { status: 401, .. } => {
            "check --from-user, and --from-password-file or SLUICECTL_FROM_PASSWORD"
        }
        ClientError::Refused { status: 404, .. } => "check --from and --vhost",
        _ => "check that it runs, and that --from is its HTTP API (for HTTPS, also --from-ca)",
    };
    Failure::from(error)
        .while_doing("read from the old broker")
        .next_step(next)
}
