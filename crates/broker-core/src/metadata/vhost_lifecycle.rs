//! Creates a vhost with its standard exchanges, updates it, and deletes it with everything in it.

use std::sync::Arc;

use amqp::Table;

use super::event::MetadataEvent;
use super::record::{ExchangeRecord, VhostRecord};
use super::size_limits::{EXCHANGES_MAX, VHOSTS_MAX};
use super::vhost::Vhost;
use super::{Metadata, QueueDeleteReason};
use crate::exchange::ExchangeKind;
use crate::names::{ExchangeName, VhostName};
use crate::refusal::{Refusal, Result};

/// The exchanges that every vhost has: name, type and whether the exchange is internal.
// amqp 3.1.3; rabbitmq: amq.rabbitmq.trace
const STANDARD_EXCHANGES: [(&str, ExchangeKind, bool); 7] = [
    ("", ExchangeKind::Direct, false),
    ("amq.direct", ExchangeKind::Direct, false),
    ("amq.fanout", ExchangeKind::Fanout, false),
    ("amq.headers", ExchangeKind::Headers, false),
    ("amq.match", ExchangeKind::Headers, false),
    ("amq.rabbitmq.trace", ExchangeKind::Topic, true),
    ("amq.topic", ExchangeKind::Topic, false),
];

/// Returns whether every vhost has an exchange with this name.
pub(crate) fn is_standard_exchange(name: &str) -> bool {
    STANDARD_EXCHANGES.iter().any(|(own, ..)| *own == name)
}

impl Metadata {
    pub(super) fn check_put_vhost(&self, vhost: &VhostName, _record: &VhostRecord) -> Result<()> {
        if self.vhosts.contains_key(vhost) {
            return Ok(());
        }
        super::check_name_length("vhost", vhost.as_str())?;
        let count = self.vhosts.len();
        match self.defaults.vhost_limit {
            Some(limit) if count as u64 >= limit => {
                return Err(Refusal::ClusterVhostLimit {
                    vhost: vhost.clone(),
                    limit,
                });
            }
            _ => {}
        }
        super::check_capacity("vhost", count, VHOSTS_MAX)?;
        super::check_capacity(
            "exchange",
            self.exchange_count + STANDARD_EXCHANGES.len(),
            EXCHANGES_MAX,
        )
    }

    pub(super) fn put_vhost(
        &mut self,
        vhost: &VhostName,
        record: &VhostRecord,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_put_vhost(vhost, record)?;
        if let Some(existing) = self.vhosts.get_mut(vhost) {
            let was_tracing = std::mem::replace(&mut existing.record, record.clone()).tracing;
            events.push(MetadataEvent::VhostPut {
                vhost: vhost.clone(),
                created: false,
            });
            if was_tracing != record.tracing {
                let tracing = record.tracing;
                events.push(MetadataEvent::VhostTracing {
                    vhost: vhost.clone(),
                    tracing,
                });
            }
            return Ok(());
        }
        self.vhosts
            .insert(vhost.clone(), Vhost::new(vhost.clone(), record.clone()));
        events.push(MetadataEvent::VhostPut {
            vhost: vhost.clone(),
            created: true,
        });
        if record.tracing {
            events.push(MetadataEvent::VhostTracing {
                vhost: vhost.clone(),
                tracing: true,
            });
        }
        self.add_standard_exchanges(vhost);
        self.update_topology_bytes(vhost);
        Ok(())
    }

    pub(super) fn add_standard_exchanges(&mut self, vhost: &VhostName) {
        let Some(added) = self.vhosts.get_mut(vhost) else {
            return;
        };
        for (name, kind, internal) in STANDARD_EXCHANGES {
            if added.exchange(name).is_some() {
                continue;
            }
            let record = ExchangeRecord {
                vhost: vhost.clone(),
                name: ExchangeName::new(name),
                kind,
                durable: true,
                auto_delete: false,
                internal,
                arguments: Table::new(),
                policy: None,
                additive_policies: Box::default(),
                delay_store: None,
                declared_by: None,
                alternate: None,
            };
            let record = super::exchange::with_policy(record, added);
            added.put_exchange(Arc::new(record));
            self.exchange_count += 1;
        }
    }

    pub(super) fn check_delete_vhost(&self, vhost: &VhostName) -> Result<()> {
        match self.vhosts.get(vhost) {
            Some(found) if found.record.protected_from_deletion => Err(Refusal::VhostProtected {
                vhost: vhost.clone(),
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn delete_vhost(
        &mut self,
        vhost: &VhostName,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_delete_vhost(vhost)?;
        let Some(gone) = self.vhosts.remove(vhost) else {
            return Ok(());
        };
        self.topology_size = self.topology_size.saturating_sub(gone.summed_size);
        let mut queues: Vec<_> = gone.queues().cloned().collect();
        queues.sort_unstable_by_key(|record| record.id);
        for record in queues {
            self.unindex_queue(&record);
            events.push(MetadataEvent::QueueDeleted {
                record,
                why: QueueDeleteReason::VhostDeleted,
            });
        }
        let mut exchanges: Vec<_> = gone.exchanges().collect();
        exchanges.sort_unstable_by_key(|exchange| exchange.record().name.clone());
        for exchange in exchanges {
            self.exchange_count -= 1;
            self.binding_count -= exchange.outgoing_count();
            // Standard exchanges are part of the vhost. Their creation emitted no event either.
            if !is_standard_exchange(exchange.record().name.as_str()) {
                events.push(MetadataEvent::ExchangeDeleted {
                    record: exchange.record().clone(),
                    auto: false,
                });
            }
        }
        for user in &gone.users {
            if let Some(held) = self.permissions.get_mut(user) {
                held.remove(vhost);
                if held.is_empty() {
                    self.permissions.remove(user);
                }
            }
        }
        events.push(MetadataEvent::VhostDeleted {
            vhost: vhost.clone(),
        });
        Ok(())
    }

    pub(super) fn protect_vhost(
        &mut self,
        vhost: &VhostName,
        protected: bool,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.vhost_mut(vhost)?.record.protected_from_deletion = protected;
        events.push(MetadataEvent::VhostPut {
            vhost: vhost.clone(),
            created: false,
        });
        Ok(())
    }

    pub(super) fn trace_vhost(
        &mut self,
        vhost: &VhostName,
        tracing: bool,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let record = &mut self.vhost_mut(vhost)?.record;
        if record.tracing != tracing {
            record.tracing = tracing;
            events.push(MetadataEvent::VhostTracing {
                vhost: vhost.clone(),
                tracing,
            });
        }
        Ok(())
    }
}
