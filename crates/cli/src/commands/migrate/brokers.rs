//! The two brokers of a migration, and the virtual hosts that it covers.

use management_api::{Client, Parameter, UPSTREAM_COMPONENT, api_path};
use serde_json::Value;

use crate::command_context::CommandContext;
use crate::failure::{Failure, Result, optional};
use crate::untyped::{own_listeners, string};

use super::address::Address;
use super::names;
use super::source::{Source, SourceOptions};

/// Two readings of one node's uptime differ by less than this, even with stale statistics.
const SAME_UPTIME_MS: u64 = 2_000;

/// What every step of a migration works with.
pub(super) struct Brokers<'a> {
    pub(super) context: &'a CommandContext,
    pub(super) source: Source,
    pub(super) target: &'a Client,
    target_overview: Value,
}

impl<'a> Brokers<'a> {
    pub(super) fn connect(context: &'a CommandContext, options: &SourceOptions) -> Result<Self> {
        let source = Source::connect(context, options)?;
        let target = context.client()?;
        let brokers = Self {
            context,
            source,
            target,
            target_overview: target.get("/api/overview")?,
        };
        if brokers.are_one_node()? {
            return Err(
                Failure::usage("--from names the broker that is to receive the migration")
                    .next_step("give the old broker with --from, and the new one with --url"),
            );
        }
        Ok(brokers)
    }

    fn are_one_node(&self) -> Result<bool> {
        let (theirs, ours) = (&self.source.overview, &self.target_overview);
        let fields = ["node", "product_version", "listeners"];
        if fields.iter().any(|field| theirs[*field] != ours[*field]) {
            return Ok(false);
        }
        let uptime = |nodes: &[Value]| {
            let node = nodes.iter().find(|node| node["name"] == ours["node"])?;
            node["uptime"].as_u64()
        };
        let nodes: Vec<Value> = self.target.get_as("/api/nodes")?;
        let uptimes = uptime(&self.source.nodes).zip(uptime(&nodes));
        Ok(uptimes.is_some_and(|(one, other)| one.abs_diff(other) < SAME_UPTIME_MS))
    }

    /// Returns the virtual host that the migration is limited to, if any.
    pub(super) fn only_vhost(&self) -> Option<&'a str> {
        self.context.explicit_vhost()
    }

    pub(super) fn covers(&self, vhost: &str) -> bool {
        self.only_vhost().is_none_or(|only| only == vhost)
    }

    /// Returns the target's parameters of a component that belong to the migration.
    pub(super) fn own_parameters(&self, component: &str) -> Result<Vec<Parameter>> {
        let path = api_path(["parameters", component]);
        let mut parameters: Vec<Parameter> = self.target.get_as(&path)?;
        parameters.retain(|found| self.covers(&found.vhost) && names::is_of_migration(&found.name));
        Ok(parameters)
    }

    /// Deletes an object on the target, unless it is gone already.
    pub(super) fn delete(&self, path: &str) -> Result<()> {
        optional(self.target.delete(path)).map(drop)
    }

    /// Returns the address at which the links reach the source.
    pub(super) fn link_address(&self) -> Result<Address> {
        if let Some(address) = &self.source.chosen_amqp {
            return Ok(address.clone());
        }
        let upstreams = self.own_parameters(UPSTREAM_COMPONENT)?;
        let mut uris = upstreams.iter().map(|found| string(&found.value, "uri"));
        if let Some((address, _)) = uris.find_map(|uri| Address::parse(uri, ["amqp", "amqps"]).ok())
        {
            return Ok(address);
        }
        let address = self.source.listener_address()?;
        if self.is_target_listener(&address) {
            let what = format!("the old broker's AMQP address seems to be {address}");
            return Err(Failure::usage(what)
                .why("this broker listens there too, so one of them has its ports mapped")
                .next_step(
                    "give the address as this broker reaches it: --from-amqp amqp://HOST:PORT",
                ));
        }
        Ok(address)
    }

    /// Returns whether `sluicectl` reaches the target through a loopback address.
    pub(super) fn is_target_local(&self) -> bool {
        self.target_address()
            .is_some_and(|target| target.is_loopback())
    }

    fn target_address(&self) -> Option<Address> {
        let parsed = Address::parse(self.target.url(), ["http", "https"]);
        parsed.ok().map(|(address, _)| address)
    }

    /// Returns whether a link to this address would connect the target to itself.
    fn is_target_listener(&self, address: &Address) -> bool {
        let target = self.target_address();
        let is_target_host =
            address.is_loopback() || target.is_some_and(|target| target.host == address.host);
        let mut listeners = own_listeners(&self.target_overview);
        is_target_host && listeners.any(|listener| listener["port"] == address.amqp_port())
    }
}
