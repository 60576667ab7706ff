//! Finds the accounts that have the password `guest`.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use auth::AuthOutcome;
use management_api::Risk;
use management_api::risk_checks::REPLACE_GUEST;
use tokio::time::{Instant, timeout_at};

use crate::state::Api;

/// How long one diagnosis waits for slow hashes. Their verdicts are kept, so the next one continues.
const HASHING_TIME_MAX: Duration = Duration::from_secs(5);

const THIS_MACHINE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Stands for the clients of a private network, which is also what a port forwarder makes of any.
const ANOTHER_MACHINE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

/// Returns a risk for each such account.
pub(super) async fn risks(api: &Api) -> Vec<Risk> {
    let users = Vec::from_iter(
        api.broker()
            .metadata()
            .users()
            .map(|(name, _)| name.clone()),
    );
    let deadline = Instant::now() + HASHING_TIME_MAX;
    let risk = |grade: &str, risk: String, next: &str| Risk {
        grade: grade.to_owned(),
        risk,
        next: next.to_owned(),
        problem: None,
    };
    let (mut risks, mut unchecked) = (Vec::new(), 0_usize);
    for user in &users {
        let (grade, from) =
            match timeout_at(deadline, admits(api, user.as_str(), THIS_MACHINE)).await {
                Ok(false) => continue,
                Ok(true) if admits(api, user.as_str(), ANOTHER_MACHINE).await => {
                    (Risk::SOON, "also from other machines")
                }
                Ok(true) => (Risk::HINT, "only from the broker's machine"),
                Err(_) => {
                    unchecked += 1;
                    continue;
                }
            };
        let text = format!("user {user} exists and has the password guest, which works {from}");
        risks.push(risk(grade, text, REPLACE_GUEST));
    }
    if unchecked > 0 {
        let text = format!("did not yet check {unchecked} of the users for the password guest");
        risks.push(risk(
            Risk::SKIPPED,
            text,
            "ask again, which continues the check",
        ));
    }
    risks
}

async fn admits(api: &Api, user: &str, peer: IpAddr) -> bool {
    let outcome = api
        .authenticator()
        .check_password(user, b"guest", peer)
        .await;
    matches!(outcome, AuthOutcome::Authenticated { .. })
}
