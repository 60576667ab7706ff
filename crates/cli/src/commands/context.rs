//! `sluicectl context`: manages saved connection settings.

use clap::Subcommand;
use serde_json::json;

use crate::command_context::CommandContext;
use crate::contexts::{SavedContext, SavedContexts, URL_DEFAULT};
use crate::failure::{Failure, Result};
use crate::input::read_secret;

/// Manage saved connection settings (contexts).
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Save connection settings under a name. The first context becomes the current one.
    #[command(alias = "set")]
    Add {
        /// Context name.
        name: String,
        /// URL of the broker's HTTP API.
        #[arg(id = "context_url", long = "at", alias = "address", value_name = "URL")]
        at: Option<String>,
        /// User to log in as.
        #[arg(long = "as", value_name = "USER")]
        login: Option<String>,
        /// Password; use `-` to read it from standard input.
        #[arg(long = "secret", value_name = "PASSWORD")]
        secret: Option<String>,
    },
    /// Switch to a context; `-` switches back to the previous one.
    Use {
        /// Context name.
        #[arg(allow_hyphen_values = true)]
        name: String,
    },
    /// List the saved contexts.
    #[command(alias = "ls")]
    List,
    /// Remove a saved context.
    #[command(alias = "rm")]
    Remove {
        /// Context name.
        name: String,
    },
}

impl ContextCommand {
    pub(crate) fn run(&self, context: &CommandContext) -> Result<()> {
        let mut contexts = SavedContexts::load()?;
        match self {
            Self::Add {
                name,
                at,
                login,
                secret,
            } => {
                let global = context.global_options();
                if global.insecure
                    || global.tls_cert_file.is_some()
                    || global.tls_key_file.is_some()
                {
                    let what = "a context cannot store --insecure or a client certificate";
                    return Err(
                        Failure::usage(what).next_step("give these options with each command")
                    );
                }
                if global.access_token.is_some() {
                    let what = "a context cannot store an access token, because tokens expire";
                    return Err(Failure::usage(what).next_step("set SLUICECTL_ACCESS_TOKEN"));
                }
                let url = at.clone().or_else(|| context.url_option());
                let secret = secret.as_ref().or(global.password.as_ref());
                let saved = SavedContext {
                    url: url.unwrap_or_else(|| URL_DEFAULT.to_owned()),
                    user: login.clone().or(global.user.clone()),
                    password: secret.map(|secret| read_secret(secret)).transpose()?,
                    vhost: global.vhost.clone(),
                    ca: global.ca.clone(),
                };
                contexts.contexts.insert(name.clone(), saved);
                if contexts.current.is_none() {
                    contexts.switch(name)?;
                }
                contexts.save()?;
                context.print_status(format!("context '{name}': saved"));
            }
            Self::Use { name } => {
                let name = contexts.switch(name)?;
                contexts.save()?;
                context.print_status(format!("switched to context '{name}'"));
            }
            Self::Remove { name } => {
                contexts.remove(name)?;
                contexts.save()?;
                context.print_status(format!("context '{name}': removed"));
            }
            Self::List => {
                let rows: Vec<_> = contexts
                    .contexts
                    .iter()
                    .map(|(name, saved)| {
                        let in_use = contexts.current.as_ref() == Some(name);
                        json!({
                            "current": if in_use { "*" } else { "" },
                            "name": name,
                            "url": saved.url,
                            "user": saved.user,
                            "vhost": saved.vhost,
                        })
                    })
                    .collect();
                let defaults = [
                    ("", "current"),
                    ("NAME", "name"),
                    ("URL", "url"),
                    ("USER", "user"),
                    ("VHOST", "vhost"),
                ];
                context.print_rows(&rows, &defaults, "name")?;
            }
        }
        Ok(())
    }
}
