//! The middleware that enforces `option_table`, after the access check and before the handler.

use axum::extract::{FromRequestParts, Request, State};
use axum::http::Method;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use broker::admin::AuditScope;
use broker_core::consequences::{Consent, Losses};
use serde_json::Value;

use super::option_table::{ConsentRule, Options, options_of};
use crate::error::{ApiError, Result};
use crate::http::flags::{
    ACCEPT_LOSS, CONSENT, DRY_RUN, Flag, Flags, boolean_of_json, boolean_of_text,
};
use crate::http::json::top_level_fields;
use crate::http::list::ListQuery;
use crate::http::raw_body::RequestBody;
use crate::state::Api;

/// Refuses a request to the route `path`, or passes it on with its [`Flags`].
pub(super) async fn enforce(
    State((api, path)): State<(Api, &'static str)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Err(error) = admit(&api, path, &mut parts).await {
        return error.into_response();
    }
    next.run(Request::from_parts(parts, body)).await
}

async fn admit(api: &Api, path: &str, parts: &mut Parts) -> Result<()> {
    if parts.method.is_safe() {
        return Ok(());
    }
    let Some(options) = options_of(path, parts.method.as_str()) else {
        let method = &parts.method;
        let why = format!("the route {method} {path} has no entry in the option table");
        return Err(ApiError::Internal(why));
    };
    if !options.is_change {
        return Ok(());
    }
    let query = ListQuery::from_request_parts(parts, api).await?;
    let mut body = RequestBody::from_request_parts(parts, api).await?;
    if !options.flags.contains(&DRY_RUN) {
        refuse_dry_run_in_query(query.pairs())?;
        body = body.with_check(refuse_dry_run_in_body);
    }
    let flags = if options.has_handler_limit && parts.method != Method::DELETE {
        let flags = read_flags(&options, query.pairs(), &[])?;
        parts.extensions.insert(body);
        flags
    } else {
        let bytes = body.clone().read(options.body_bytes_max).await?;
        let with_options: &[u8] = match options.consent {
            ConsentRule::OnRequest => &[],
            ConsentRule::NoPreview | ConsentRule::Required => &bytes,
        };
        let flags = read_flags(&options, query.pairs(), with_options)?;
        body.put_back(bytes);
        flags
    };
    if flags.has(DRY_RUN) {
        AuditScope::mark_current_recorded();
    }
    parts.extensions.insert(flags);
    Ok(())
}

fn refuse_dry_run_in_query(query: &[(String, String)]) -> Result<()> {
    let mut mentions = query.iter().filter(|(name, _)| name == DRY_RUN.name);
    mentions.try_for_each(|(_, text)| refuse_dry_run(boolean_of_text(text)))
}

fn refuse_dry_run_in_body(body: &[u8]) -> Result<()> {
    let fields = top_level_fields(body, &|name: &str| name == DRY_RUN.name).unwrap_or_default();
    let mut mentions = fields.iter().filter(|(name, _)| name == DRY_RUN.name);
    mentions.try_for_each(|(_, value)| refuse_dry_run(boolean_of_json(value)))
}

/// Judges the value of `dry_run` on a route that has no dry run. `None` is not a boolean, and may
/// mean true.
fn refuse_dry_run(value: Option<bool>) -> Result<()> {
    match value {
        Some(false) => Ok(()),
        Some(true) | None => Err(refusal(
            "this request has no dry run; remove 'dry_run' to make the change",
        )),
    }
}

/// Checks the names in the query and in the body, and returns the flags that they set.
fn read_flags(options: &Options, query: &[(String, String)], body: &[u8]) -> Result<Flags> {
    let flag_named = |name: &str| options.flags.iter().copied().find(|flag| flag.name == name);
    let mut given = GivenFlags::default();
    for (name, text) in query {
        match flag_named(name) {
            Some(flag) => given.add(flag, boolean_of_text(text))?,
            None if name == CONSENT && options.consent != ConsentRule::NoPreview => {
                given.add_consent(text)?;
            }
            None if options.is_strict => return Err(unknown(options, name, "query")),
            None => {}
        }
    }
    let fields: Vec<(String, Value)> =
        match top_level_fields(body, &|name: &str| flag_named(name).is_some()) {
            Some(fields) => fields,
            None if options.is_strict => {
                return Err(refusal("the body must be empty or a JSON object"));
            }
            None => Vec::new(),
        };
    let mut seen: Vec<&str> = Vec::new();
    for (name, value) in &fields {
        let name = name.as_str();
        match flag_named(name) {
            Some(flag) => given.add(flag, boolean_of_json(value))?,
            None if !options.is_strict => {}
            None if !options.fields.contains(&name) => return Err(unknown(options, name, "body")),
            None if seen.contains(&name) => {
                return Err(refusal(&format!(
                    "the body has '{name}' twice; give it once"
                )));
            }
            None => seen.push(name),
        }
    }
    given.into_flags(options.consent)
}

/// The flags that have been read so far, by their value.
#[derive(Default)]
struct GivenFlags {
    on: Vec<Flag>,
    off: Vec<Flag>,
    shown: Option<Losses>,
}

impl GivenFlags {
    fn add_consent(&mut self, text: &str) -> Result<()> {
        let shown = Losses::parse(text).ok_or_else(|| {
            refusal(
                "the value of 'consent' is invalid; pass the `consent` of a preview or a refusal",
            )
        })?;
        match self.shown.replace(shown) {
            Some(_) => Err(refusal("the query has 'consent' twice; give it once")),
            None => Ok(()),
        }
    }

    fn into_flags(self, rule: ConsentRule) -> Result<Flags> {
        let accepts_any = self.on.contains(&ACCEPT_LOSS);
        let is_explicit = rule == ConsentRule::OnRequest && !self.off.contains(&ACCEPT_LOSS);
        let consent = match self.shown {
            Some(_) if accepts_any => {
                return Err(refusal(
                    "'consent' accepts only the losses that were shown, and 'accept_loss' all; give one",
                ));
            }
            Some(shown) => Consent::Shown(shown),
            None if accepts_any || is_explicit => Consent::Any,
            None => Consent::Withheld,
        };
        let on = self.on;
        Ok(Flags { on, consent })
    }

    /// Adds one mention of a flag. `value` is `None` if it is not a boolean.
    fn add(&mut self, flag: Flag, value: Option<bool>) -> Result<()> {
        let name = flag.name;
        let (same, opposite) = match value {
            Some(true) => (&mut self.on, &self.off),
            Some(false) => (&mut self.off, &self.on),
            None => {
                return Err(refusal(&format!(
                    "the value of '{name}' is not a boolean; write true or false"
                )));
            }
        };
        if opposite.contains(&flag) {
            return Err(refusal(&format!(
                "'{name}' is given as both true and false; give it once"
            )));
        }
        if !same.contains(&flag) {
            same.push(flag);
        }
        Ok(())
    }
}

/// `place` is "query" or "body".
fn unknown(options: &Options, name: &str, place: &str) -> ApiError {
    let flags = options.flags.iter().map(|flag| flag.name);
    let consent = (options.consent != ConsentRule::NoPreview).then_some("consent (in the query)");
    let flags = Vec::from_iter(flags.chain(consent)).join(", ");
    let fields = options.fields.join(", ");
    let known = match (flags.is_empty(), fields.is_empty()) {
        (true, true) => "no options".to_owned(),
        (true, false) => format!("only {fields} in the body"),
        (false, true) => format!("only {flags}"),
        (false, false) => format!("{flags}, and in the body also {fields}"),
    };
    refusal(&format!(
        "the {place} has the unknown option '{name}'; this request takes {known}"
    ))
}

fn refusal(why: &str) -> ApiError {
    ApiError::bad_request(format!("nothing was changed, because {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STRICT: (&str, &str) = ("/queues/{vhost}/{queue}/overrides/{key}", "PUT");
    const LENIENT: (&str, &str) = ("/queues/{vhost}/{queue}", "DELETE");

    fn read((path, method): (&str, &str), query: &str, body: &str) -> Result<Flags> {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs = Vec::from_iter(pairs.map(|(name, text)| (name.to_owned(), text.to_owned())));
        let options = options_of(path, method).expect("an entry");
        read_flags(&options, &pairs, body.as_bytes())
    }

    #[test]
    fn mentions_that_agree_set_a_flag_once() {
        for (query, body, on) in [
            ("", "", vec![]),
            ("", " null\n", vec![]),
            ("dry_run=No", r#"{"dry_run": 0, "value": [{}]}"#, vec![]),
            ("dry_run=1&dry_run=ON", r#"{"dry_run": 1.0}"#, vec![DRY_RUN]),
            ("", r#"{"dry\u005frun": "Yes"}"#, vec![DRY_RUN]),
            ("dry_run=off", r#"{"accept_loss": true}"#, vec![ACCEPT_LOSS]),
        ] {
            let found = read(STRICT, query, body).map(|flags| flags.on);
            assert_eq!(found, Ok(on), "{query} {body}");
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (query, body, named) in [
            ("dryrun=true", "", "unknown option 'dryrun'"),
            ("value=1", "", "query has the unknown option 'value'"),
            ("", r#"{"Dry_Run": true}"#, "unknown option 'Dry_Run'"),
            ("consent=true", "", "'consent' is invalid"),
            ("consent=1-1&consent=1-1", "", "'consent' twice"),
            ("consent=1-1&accept_loss=1", "", "give one"),
            ("dry_run=", "", "'dry_run' is not a boolean"),
            ("", r#"{"dry_run": null}"#, "'dry_run' is not a boolean"),
            ("", r#"{"dry_run": 2}"#, "'dry_run' is not a boolean"),
            ("", r#"{"dry_run": [true]}"#, "'dry_run' is not a boolean"),
            ("dry_run=1&dry_run=0", "", "both true and false"),
            ("dry_run=0", r#"{"dry_run": true}"#, "both true and false"),
            ("", r#"{"dry_run": 1, "dry_run": 0}"#, "both true and false"),
            ("", r#"{"value": 1, "value": 2}"#, "'value' twice"),
            ("", "dry_run=true", "a JSON object"),
            ("", r#"{} {"dry_run": true}"#, "a JSON object"),
        ] {
            let refused = format!("{:?}", read(STRICT, query, body));
            assert!(refused.contains(named), "{query} {body}: {refused}");
        }
    }

    #[test]
    fn only_a_request_in_the_form_of_rabbitmq_consents_by_default() {
        let policy = ("/policies/{vhost}/{policy}", "PUT");
        let shown = Consent::Shown(Losses::parse("1-1").expect("a consent"));
        for (route, query, consent) in [
            (STRICT, "", Consent::Withheld),
            (STRICT, "accept_loss=true", Consent::Any),
            (STRICT, "consent=1-1", shown.clone()),
            (policy, "colour=red", Consent::Any),
            (policy, "accept_loss=false", Consent::Withheld),
            (policy, "accept_loss=false&consent=1-1", shown),
        ] {
            let found = read(route, query, "").map(|flags| flags.consent);
            assert_eq!(found, Ok(consent), "{route:?} {query}");
        }
    }

    #[test]
    fn a_lenient_route_reads_only_its_flags() {
        let consent = Ok(Flags {
            on: vec![ACCEPT_LOSS],
            consent: Consent::Any,
        });
        assert_eq!(read(LENIENT, "x=1&accept_loss=True", "not JSON"), consent);
        let body = r#"{"mode": 1, "mode": 2, "accept_loss": "on"}"#;
        assert_eq!(read(LENIENT, "", body), consent);
        assert!(read(LENIENT, "accept_loss=maybe", "").is_err());
    }
}
