//! Churn workloads, which send no messages. Each *round* opens and closes a connection, or declares
//! and deletes a queue.

use std::sync::Arc;

use amqp_client::{ClientError, ClientOptions, Connection, Endpoint};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::clock::now_ns;
use crate::control::{Directive, Directives};
use crate::driver::ConnectionOutcome;
use crate::options::{Churn, LoadOptions};
use crate::stats::{ConnectionStats, LiveCounts};
use crate::topology::{QueueDeclaration, declare_queue, delete_queue};
use crate::workers::WorkerPool;

const CHANNEL: u16 = 1;

/// The configuration that all churn workers share.
pub(crate) struct ChurnPlan {
    pub(crate) kind: Churn,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) client: ClientOptions,
    pub(crate) declaration: QueueDeclaration,
    /// The prefix of the queue names.
    pub(crate) prefix: String,
    /// The number of rounds for each worker; `None` for no limit.
    pub(crate) quotas: Vec<Option<u64>>,
}

impl ChurnPlan {
    pub(crate) fn of(
        kind: Churn,
        load: &LoadOptions,
        endpoints: &[Endpoint],
        client: &ClientOptions,
    ) -> Self {
        let workers = u64::from(load.producers);
        let quota = |worker| {
            load.messages
                .map(|total| total / workers + u64::from(worker < total % workers))
        };
        Self {
            kind,
            endpoints: endpoints.to_vec(),
            client: client.clone(),
            declaration: QueueDeclaration::of(load),
            prefix: load.queue.replace("%d", ""),
            quotas: (0..workers).map(quota).collect(),
        }
    }

    /// Starts one task for each worker.
    pub(crate) fn start(self, directives: &watch::Receiver<Directives>) -> WorkerPool {
        let plan = Arc::new(self);
        let mut tasks = JoinSet::new();
        let mut live_counts = Vec::new();
        for worker in 0..plan.quotas.len() {
            let live = Arc::new(LiveCounts::default());
            live_counts.push(Arc::clone(&live));
            let (plan, directives) = (Arc::clone(&plan), directives.clone());
            tasks.spawn(async move {
                let mut worker = ChurnWorker {
                    stats: ConnectionStats::for_connections(plan.quotas.len()),
                    plan,
                    number: worker,
                    directives,
                    live,
                };
                let error = worker.run().await.err();
                worker.stats.counts.producers_done = 1;
                worker.live.publish(&worker.stats.counts);
                ConnectionOutcome {
                    stats: worker.stats,
                    published: Vec::new(),
                    reordered: 0,
                    error,
                }
            });
        }
        WorkerPool::of_tasks(tasks, live_counts)
    }
}

struct ChurnWorker {
    plan: Arc<ChurnPlan>,
    number: usize,
    directives: watch::Receiver<Directives>,
    stats: ConnectionStats,
    live: Arc<LiveCounts>,
}

impl ChurnWorker {
    async fn run(&mut self) -> Result<(), ClientError> {
        let begun = self
            .directives
            .wait_for(|directives| directives.publish != Directive::Wait);
        if begun.await.is_err() {
            return Ok(());
        }
        match self.plan.kind {
            Churn::Connect => self.connect_rounds().await,
            Churn::Declare => self.declare_rounds().await,
        }
    }

    fn endpoint(&self) -> &Endpoint {
        &self.plan.endpoints[self.number % self.plan.endpoints.len()]
    }

    fn should_continue(&self) -> bool {
        let directives = *self.directives.borrow();
        let rounds_left = self.plan.quotas[self.number] != Some(self.stats.counts.churned);
        rounds_left && !directives.abandon && directives.publish != Directive::Stop
    }

    async fn connect_rounds(&mut self) -> Result<(), ClientError> {
        while self.should_continue() {
            let began_ns = now_ns();
            let mut connection = Connection::open(self.endpoint(), &self.plan.client).await?;
            connection.open_channel(CHANNEL).await?;
            connection.close().await?;
            self.round_done(began_ns);
        }
        Ok(())
    }

    async fn declare_rounds(&mut self) -> Result<(), ClientError> {
        let mut connection = Connection::open(self.endpoint(), &self.plan.client).await?;
        connection.open_channel(CHANNEL).await?;
        while self.should_continue() {
            let (prefix, number) = (&self.plan.prefix, self.number);
            let name = format!("{prefix}-{number}-{}", self.stats.counts.churned);
            let began_ns = now_ns();
            declare_queue(&mut connection, CHANNEL, &name, &self.plan.declaration).await?;
            delete_queue(&mut connection, CHANNEL, &name).await?;
            self.round_done(began_ns);
        }
        connection.close().await
    }

    fn round_done(&mut self, began_ns: u64) {
        let now_ns = now_ns();
        self.stats
            .churn_latency
            .record(now_ns.saturating_sub(began_ns));
        self.stats.counts.churned += 1;
        self.stats.last.churned_ns = now_ns;
        self.live.publish(&self.stats.counts);
    }
}
