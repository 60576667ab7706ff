//! Recognises the declarations and bindings that would leave the metadata as it is.

use super::binding::BindingRequest;
use super::{Metadata, MetadataChange, MetadataEvent};

impl Metadata {
    /// Returns the only event that a change would produce, if it declares a queue, an exchange or a
    /// binding that exists, would be accepted, and would modify nothing.
    pub fn redeclaration(&self, change: &MetadataChange) -> Option<MetadataEvent> {
        let created = false;
        match change {
            MetadataChange::DeclareQueue(wanted) => {
                let record = self.redeclared_queue(wanted).ok()??;
                Some(MetadataEvent::QueueDeclared { record, created })
            }
            MetadataChange::DeclareExchange {
                vhost, exchange, ..
            } if !self.epochs.is_unbound(vhost, exchange) => {
                let found = self.vhosts.get(vhost)?.exchange(exchange.as_str())?;
                self.check(change).ok()?;
                let record = found.record().clone();
                Some(MetadataEvent::ExchangeDeclared { record, created })
            }
            MetadataChange::Bind {
                vhost,
                source,
                destination,
                key,
                arguments,
                connection,
            } => {
                let wanted = BindingRequest::new(source, destination, key, arguments);
                Some(MetadataEvent::Bound {
                    binding: self.rebound(vhost, wanted, *connection)?,
                    vhost: vhost.clone(),
                    created,
                })
            }
            _ => None,
        }
    }
}
