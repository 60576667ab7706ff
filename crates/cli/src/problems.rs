//! Fetches the broker's list of current problems, for `status`.

pub(crate) use management_api::risk_checks::{description, next_step, omissions};
use management_api::{Client, ClientError, Problems};

use crate::terminal::print_error;

/// Returns at most `limit` problems, or `None` if the broker does not list them, as RabbitMQ.
/// After any other failure it prints a warning and returns `None` too.
pub(crate) fn fetch(client: &Client, limit: usize) -> Option<Problems> {
    match client.get_as::<Problems>(&format!("/api/problems?limit={limit}")) {
        Ok(problems) => Some(problems),
        Err(ClientError::Refused { status: 404, .. }) => None,
        Err(error) => {
            print_error(&format!("warning: failed to list the problems: {error}"));
            None
        }
    }
}
