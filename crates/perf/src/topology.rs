//! Declares the queues and the exchange that a run needs. Only those that did not exist before are
//! deleted afterwards.

use amqp::Table;
use amqp::protocol::{AMQPClass, exchange, queue};
use amqp_client::{ClientError, ClientOptions, Connection, Endpoint};

use crate::options::LoadOptions;

const CHANNEL: u16 = 1;

/// The objects that this run declared and must delete.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    queues: Vec<String>,
    exchange: Option<String>,
}

/// The parameters for declaring a queue.
#[derive(Clone, Debug)]
pub(crate) struct QueueDeclaration {
    pub(crate) durable: bool,
    pub(crate) arguments: Table,
}

impl QueueDeclaration {
    pub(crate) fn of(load: &LoadOptions) -> Self {
        let given = load.queue_args.as_ref();
        let mut arguments = given.map_or_else(Table::new, |given| given.table.clone());
        if let Some(queue_type) = &load.queue_type {
            arguments.insert("x-queue-type", queue_type.as_str());
        }
        Self {
            durable: !load.transient_queues,
            arguments,
        }
    }
}

/// A connection for synchronous calls, one at a time.
pub(crate) struct ControlConnection {
    connection: Connection,
}

impl ControlConnection {
    pub(crate) async fn open(
        endpoint: &Endpoint,
        client: &ClientOptions,
    ) -> Result<Self, ClientError> {
        // Nothing would send heartbeats between calls.
        let client = ClientOptions {
            heartbeat_seconds: 0,
            ..client.clone()
        };
        let mut connection = Connection::open(endpoint, &client).await?;
        connection.open_channel(CHANNEL).await?;
        Ok(Self { connection })
    }

    /// Returns the broker's identity.
    pub(crate) fn server(&self) -> &amqp_client::ServerIdentity {
        &self.connection.server
    }

    pub(crate) async fn close(self) {
        // All calls have been answered, so a failed close does not matter.
        let _courtesy = self.connection.close().await;
    }

    /// Sends a passive declare and returns whether the object exists. If it does not, the broker
    /// closes the channel, which is then reopened.
    async fn exists(&mut self, request: &AMQPClass) -> Result<bool, ClientError> {
        match self.connection.call(CHANNEL, request).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => {
                self.connection.open_channel(CHANNEL).await?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Declares a queue unless it exists. Returns whether it was declared.
    pub(crate) async fn ensure_queue(
        &mut self,
        name: &str,
        declaration: &QueueDeclaration,
    ) -> Result<bool, ClientError> {
        let passive = queue::Declare {
            queue: name.into(),
            passive: true,
            ..queue::Declare::default()
        };
        let passive = AMQPClass::Queue(queue::AMQPMethod::Declare(passive));
        if self.exists(&passive).await? {
            return Ok(false);
        }
        declare_queue(&mut self.connection, CHANNEL, name, declaration).await?;
        Ok(true)
    }

    async fn ensure_exchange(
        &mut self,
        load: &LoadOptions,
        name: &str,
    ) -> Result<bool, ClientError> {
        let passive = exchange::Declare {
            exchange: name.into(),
            kind: load.exchange_type.as_str().into(),
            passive: true,
            ..exchange::Declare::default()
        };
        let mut declare = passive.clone();
        let passive = AMQPClass::Exchange(exchange::AMQPMethod::Declare(passive));
        if self.exists(&passive).await? {
            return Ok(false);
        }
        declare.passive = false;
        declare.durable = true;
        let declare = AMQPClass::Exchange(exchange::AMQPMethod::Declare(declare));
        let given = load.exchange_args.as_ref();
        let arguments = given.map_or_else(Table::new, |given| given.table.clone());
        self.connection
            .call_with_table(CHANNEL, &declare, &arguments)
            .await?;
        Ok(true)
    }

    async fn bind(
        &mut self,
        load: &LoadOptions,
        exchange: &str,
        name: &str,
        binding_key: &str,
    ) -> Result<(), ClientError> {
        let bind = queue::Bind {
            queue: name.into(),
            exchange: exchange.into(),
            routing_key: binding_key.into(),
            ..queue::Bind::default()
        };
        let bind = AMQPClass::Queue(queue::AMQPMethod::Bind(bind));
        let given = load.binding_args.as_ref();
        let arguments = given.map_or_else(Table::new, |given| given.table.clone());
        self.connection
            .call_with_table(CHANNEL, &bind, &arguments)
            .await?;
        Ok(())
    }

    pub(crate) async fn delete_queue(&mut self, name: &str) -> Result<(), ClientError> {
        delete_queue(&mut self.connection, CHANNEL, name).await
    }
}

pub(crate) async fn declare_queue(
    connection: &mut Connection,
    channel: u16,
    name: &str,
    declaration: &QueueDeclaration,
) -> Result<(), ClientError> {
    let declare = queue::Declare {
        queue: name.into(),
        durable: declaration.durable,
        ..queue::Declare::default()
    };
    let declare = AMQPClass::Queue(queue::AMQPMethod::Declare(declare));
    connection
        .call_with_table(channel, &declare, &declaration.arguments)
        .await?;
    Ok(())
}

pub(crate) async fn delete_queue(
    connection: &mut Connection,
    channel: u16,
    name: &str,
) -> Result<(), ClientError> {
    let delete = queue::Delete {
        queue: name.into(),
        ..queue::Delete::default()
    };
    let delete = AMQPClass::Queue(queue::AMQPMethod::Delete(delete));
    connection.call(channel, &delete).await?;
    Ok(())
}

impl Topology {
    /// Declares the missing objects. If a queue and the exchange both existed, their bindings are
    /// left unchanged. After an error, the objects declared so far are deleted.
    pub(crate) async fn declare(
        control: &mut ControlConnection,
        load: &LoadOptions,
        queues: &[String],
    ) -> Result<Self, ClientError> {
        let mut topology = Self::default();
        match topology.declare_all(control, load, queues).await {
            Ok(()) => Ok(topology),
            Err(error) => {
                // The error may have closed the channel, so reopen it. If the connection is dead,
                // that fails too, and the first error is the one to report.
                if control.connection.open_channel(CHANNEL).await.is_ok() {
                    let _best_effort = topology.delete(control).await;
                }
                Err(error)
            }
        }
    }

    async fn declare_all(
        &mut self,
        control: &mut ControlConnection,
        load: &LoadOptions,
        queues: &[String],
    ) -> Result<(), ClientError> {
        if let Some(name) = &load.exchange
            && control.ensure_exchange(load, name).await?
        {
            self.exchange = Some(name.clone());
        }
        let declaration = QueueDeclaration::of(load);
        for (index, name) in queues.iter().enumerate() {
            let declared = control.ensure_queue(name, &declaration).await?;
            if declared {
                self.queues.push(name.clone());
            }
            if let Some(exchange) = &load.exchange
                && (declared || self.exchange.is_some())
            {
                let binding_key = load.binding_key_for(index);
                control.bind(load, exchange, name, &binding_key).await?;
            }
        }
        Ok(())
    }

    /// Deletes the objects that this run declared.
    pub(crate) async fn delete(&self, control: &mut ControlConnection) -> Result<(), ClientError> {
        for name in &self.queues {
            control.delete_queue(name).await?;
        }
        if let Some(name) = &self.exchange {
            let delete = exchange::Delete {
                exchange: name.as_str().into(),
                ..exchange::Delete::default()
            };
            let delete = AMQPClass::Exchange(exchange::AMQPMethod::Delete(delete));
            control.connection.call(CHANNEL, &delete).await?;
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.exchange.is_none()
    }
}
