//! The read-only routes: health probes, metrics and the status page.

use std::future::pending;

use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use serde::Serialize;
use sunstar_base::Micros;
use sunstar_metrics::rules::Finding;
use sunstar_metrics::{ClusterHealth, NodeReport, STATUS_PAGE_HTML, Sample, Scrape};

use super::context::Context;
use super::http::{CORE_UNRESPONSIVE, HttpResponse, build_response, json, text};
use super::query::{Query, QuerySender, StatusDetail, query};
use super::timeout::with_timeout;

/// The status page's content security policy: no external resources, and requests only to its own node.
const STATUS_PAGE_CSP: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; \
    img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'";

/// How long a scrape waits for all cores: less than Prometheus waits, so that Prometheus learns why metrics are missing.
const SCRAPE_TIMEOUT: Micros = Micros::from_secs(3);

/// The number of polls for other nodes' health summaries, and the delay before each.
const HEALTH_POLLS_MAX: usize = 6;
const HEALTH_POLL_INTERVAL: Micros = Micros::from_millis(100);

pub(super) fn status_page() -> HttpResponse {
    let mut response =
        build_response(StatusCode::OK, "text/html; charset=utf-8", STATUS_PAGE_HTML.into());
    let policy = HeaderValue::from_static(STATUS_PAGE_CSP);
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    response
}

pub(super) async fn handle_overview(context: &Context<'_>) -> HttpResponse {
    json(StatusCode::OK, get_health(context.inbox).await.map(|health| health.overview()).as_ref())
}

pub(super) async fn handle_keyspace_usage(context: &Context<'_>) -> HttpResponse {
    let health = get_health(context.inbox).await;
    json(StatusCode::OK, health.map(|health| health.keyspace_usage()).as_ref())
}

async fn get_health(inbox: &QuerySender) -> Option<ClusterHealth> {
    let send_query = |refresh_stale| {
        query(inbox, move |responder| Query::ClusterHealth { refresh_stale, responder })
    };
    let mut health = send_query(true).await;
    for _ in 0..HEALTH_POLLS_MAX {
        if health.as_ref().is_none_or(|health| health.is_complete) {
            break;
        }
        with_timeout(HEALTH_POLL_INTERVAL, pending::<()>()).await;
        health = send_query(false).await;
    }
    health
}

pub(super) async fn handle_metrics(context: &Context<'_>) -> HttpResponse {
    let (inbox, has_per_group_series) = (context.inbox, context.has_query_param("groups=1"));
    let observation = query(inbox, Query::LatestSample);
    let report = with_timeout(SCRAPE_TIMEOUT, node_report(inbox, false)).await.flatten();
    let Some(observation) = observation.await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, CORE_UNRESPONSIVE);
    };
    let sample = report
        .map(|report| Sample::new(report, (context.update_host_stats)(observation.host_stats)));
    let scrape =
        Scrape { sample, health_digest: observation.health_digest.clone(), has_per_group_series };
    build_response(StatusCode::OK, Scrape::CONTENT_TYPE, scrape.encode().into())
}

pub(super) async fn handle_status(context: &Context<'_>) -> HttpResponse {
    #[derive(Serialize)]
    struct Status {
        #[serde(flatten)]
        report: NodeReport,
        unready: Vec<Finding>,
    }
    let report = node_report(context.inbox, context.has_query_param("hash=1")).await;
    let status = report.map(|report| Status { unready: report.unready_findings(), report });
    json(StatusCode::OK, status.as_ref())
}

/// Returns the node's status, or `None` if a core does not respond.
pub(super) async fn node_report(inbox: &QuerySender, with_hash: bool) -> Option<NodeReport> {
    let detail = if with_hash { StatusDetail::StateHashes } else { StatusDetail::None };
    query(inbox, |responder| Query::Status { detail, responder }).await
}

pub(super) async fn handle_readiness(&Context { inbox, .. }: &Context<'_>) -> HttpResponse {
    match node_report(inbox, false).await.map(|report| report.unready_reasons()) {
        Some(reasons) if reasons.is_empty() => text(StatusCode::OK, "ready\n"),
        Some(reasons) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reasons.join("\n"))),
        None => text(StatusCode::SERVICE_UNAVAILABLE, CORE_UNRESPONSIVE),
    }
}

pub(super) async fn handle_health(&Context { inbox, .. }: &Context<'_>) -> HttpResponse {
    #[derive(Serialize)]
    struct Health {
        healthy: bool,
        reasons: Vec<String>,
        warnings: Vec<String>,
    }
    let observation = query(inbox, Query::LatestSample);
    let (reasons, warnings) = match node_report(inbox, false).await {
        Some(report) => (
            report.unready_reasons(),
            observation.await.map_or_default(|it| it.health_digest.warnings()),
        ),
        None => (vec![CORE_UNRESPONSIVE.to_owned()], Vec::new()),
    };
    let code = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json(code, Some(&Health { healthy: reasons.is_empty(), reasons, warnings }))
}
