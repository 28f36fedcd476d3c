//! The routes that only observe: probes, metrics and the status page.

use std::future::pending;

use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use serde::Serialize;
use sunstar_base::Micros;
use sunstar_metrics::{NodeReport, PAGE, Sample, Scrape, Survey};

use super::call::Call;
use super::http::{Answer, SILENT, json, response, text};
use super::query::{Detail, Inbox, Query, query};
use super::timeout::within;

/// The status page loads nothing, and talks only to its own node.
const PAGE_POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
    img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'";

/// How long a scrape waits for all cores: less than Prometheus waits, so that Prometheus learns why metrics are missing.
const SCRAPE_TIME: Micros = Micros::from_secs(3);

/// How often, and how long each time, an overview waits for other nodes' digests.
const SURVEY_WAITS: usize = 6;
const SURVEY_WAIT: Micros = Micros::from_millis(100);

pub(super) fn page() -> Answer {
    let mut answer = response(StatusCode::OK, "text/html; charset=utf-8", PAGE.into());
    answer.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(PAGE_POLICY));
    answer
}

pub(super) async fn overview(call: &Call<'_>) -> Answer {
    json(StatusCode::OK, survey(call.inbox).await.map(|survey| survey.overview()).as_ref())
}

pub(super) async fn usage(call: &Call<'_>) -> Answer {
    json(StatusCode::OK, survey(call.inbox).await.map(|survey| survey.usage()).as_ref())
}

async fn survey(inbox: &Inbox) -> Option<Survey> {
    let ask = |refreshes| query(inbox, move |asker| Query::Survey { refreshes, asker });
    let mut survey = ask(true).await;
    for _ in 0..SURVEY_WAITS {
        if survey.as_ref().is_none_or(|survey| survey.is_complete) {
            break;
        }
        within(SURVEY_WAIT, pending::<()>()).await;
        survey = ask(false).await;
    }
    survey
}

pub(super) async fn metrics(call: &Call<'_>) -> Answer {
    let (inbox, with_groups) = (call.inbox, call.has("groups=1"));
    let observation = query(inbox, Query::Observation);
    let report = within(SCRAPE_TIME, report_of(inbox, false)).await.flatten();
    let Some(observation) = observation.await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, SILENT);
    };
    let sample = report.map(|report| Sample::new(report, (call.with_usage)(observation.host)));
    let scrape = Scrape { sample, digest: observation.digest.clone(), with_groups };
    response(StatusCode::OK, Scrape::CONTENT_TYPE, scrape.encode().into())
}

pub(super) async fn status(call: &Call<'_>) -> Answer {
    json(StatusCode::OK, report_of(call.inbox, call.has("hash=1")).await.as_ref())
}

/// The node's status; nothing if a core does not answer.
async fn report_of(inbox: &Inbox, with_hash: bool) -> Option<NodeReport> {
    let detail = if with_hash { Detail::Hashes } else { Detail::None };
    query(inbox, |asker| Query::Status { detail, asker }).await
}

pub(super) async fn ready(&Call { inbox, .. }: &Call<'_>) -> Answer {
    match report_of(inbox, false).await.map(|report| report.reasons()) {
        Some(reasons) if reasons.is_empty() => text(StatusCode::OK, "ready\n"),
        Some(reasons) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reasons.join("\n"))),
        None => text(StatusCode::SERVICE_UNAVAILABLE, SILENT),
    }
}

pub(super) async fn health(&Call { inbox, .. }: &Call<'_>) -> Answer {
    #[derive(Serialize)]
    struct Health {
        healthy: bool,
        reasons: Vec<String>,
        warnings: Vec<String>,
    }
    let observation = query(inbox, Query::Observation);
    let (reasons, warnings) = match report_of(inbox, false).await {
        Some(report) => {
            (report.reasons(), observation.await.map(|it| it.digest.warnings()).unwrap_or_default())
        }
        None => (vec![SILENT.to_owned()], Vec::new()),
    };
    let code = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json(code, Some(&Health { healthy: reasons.is_empty(), reasons, warnings }))
}
