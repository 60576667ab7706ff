//! Measures the library against a running broker, in about a minute.
//!
//! ```sh
//! cargo bench -p sluicemq-listener --bench load -- amqp://guest:guest@localhost:5672/ [cycle|overhead]
//! ```

mod bare;
mod cycle;
mod overhead;
mod queue;

use sluicemq_listener::BoxError;

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    // Cargo adds `--bench`.
    let arguments: Vec<_> = std::env::args()
        .skip(1)
        .filter(|a| !a.starts_with("--"))
        .collect();
    let Some(url) = arguments.first().map(|url| url.trim_end_matches('/')) else {
        println!("SKIPPED: the benchmark needs a broker: -- amqp://HOST [cycle|overhead]");
        return Ok(());
    };
    match arguments.get(1).map(String::as_str) {
        Some("cycle") => cycle::compare(url).await,
        Some("overhead") => overhead::compare(url).await,
        Some(other) => Err(format!("unknown part {other:?}; use cycle or overhead").into()),
        None => {
            cycle::compare(url).await?;
            overhead::compare(url).await
        }
    }
}
