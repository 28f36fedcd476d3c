//! The table of routes. Routing, rights, the answers to a wrong path or method, and the tests of the manual all read it.

use std::pin::Pin;

use hyper::{Method, StatusCode};

use super::call::Call;
use super::http::{Answer, text};
use super::rights::Right::{self, Change, EditUsers, ListUsers, Look, Manage, SeeKeys};
use super::{access, cluster, monitoring, replacement};
use Needs::{ByBody, Nothing, Only};

/// Every route of the administration port. HEAD is served wherever GET is.
pub static ROUTES: &[Route] = &[
    get("/", Only(Look), |_| Box::pin(async { monitoring::page() })),
    get("/overview", Only(Look), |call| Box::pin(monitoring::overview(call))).hint(None),
    get("/usage", Only(SeeKeys), |call| Box::pin(monitoring::usage(call))).hint(None),
    get("/metrics", Only(Look), |call| Box::pin(monitoring::metrics(call))),
    get("/livez", Nothing, |_| Box::pin(async { text(StatusCode::OK, "ok\n") })),
    get("/readyz", Nothing, |call| Box::pin(monitoring::ready(call))),
    get("/health", Only(Look), |call| Box::pin(monitoring::health(call))),
    get("/status", Only(Look), |call| Box::pin(monitoring::status(call))),
    get("/placement", Only(Look), |call| Box::pin(cluster::placement(call))),
    post("/placement", ByBody(cluster::placement_right), |call| Box::pin(cluster::placement(call))),
    get("/map", Only(Look), |call| Box::pin(cluster::map(call))),
    get("/group/<id>", Only(Look), |call| Box::pin(cluster::group(call))).hint(Some("/group/1")),
    post("/group/<id>", ByBody(cluster::group_right), |call| Box::pin(cluster::group(call))),
    get("/member/<node>", Only(Look), |call| Box::pin(replacement::member(call)))
        .hint(Some("/member/n2")),
    post("/member/<node>", Only(Change), |call| Box::pin(replacement::member(call))),
    get("/users", Only(ListUsers), |call| Box::pin(access::users(call))).hint(None),
    post("/users", Only(EditUsers), |call| Box::pin(access::edit_users(call))),
    post("/reload", Only(Manage), |call| Box::pin(access::reload(call))),
];

/// One method at one path of the administration port.
#[non_exhaustive]
pub struct Route {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// The route's path. It may end in a parameter such as `<id>`, which takes the rest of a request's path.
    pub path: &'static str,
    needs: Needs,
    handler: Handler,
    /// The path with which the answer to an unknown path suggests this route, if it does.
    hint: Option<&'static str>,
}

/// The right that a route takes.
#[derive(Clone, Copy)]
enum Needs {
    Nothing,
    Only(Right),
    /// The function finds the right from the request's body.
    ByBody(fn(&[u8]) -> Right),
}

type Handler = for<'a> fn(&'a Call<'a>) -> Pin<Box<dyn Future<Output = Answer> + 'a>>;

const fn get(path: &'static str, needs: Needs, handler: Handler) -> Route {
    Route { method: "GET", path, needs, handler, hint: Some(path) }
}

const fn post(path: &'static str, needs: Needs, handler: Handler) -> Route {
    Route { method: "POST", path, needs, handler, hint: None }
}

impl Route {
    const fn hint(self, hint: Option<&'static str>) -> Self {
        Self { hint, ..self }
    }

    /// The parameter, perhaps empty, if `path` is this route's.
    fn parameter<'a>(&self, path: &'a str) -> Option<&'a str> {
        match self.path.split_once('<') {
            Some((prefix, _)) => path.strip_prefix(prefix),
            None => (path == self.path).then_some(""),
        }
    }
}

/// Where a request leads.
pub(super) struct Target<'a> {
    /// `GET` for `HEAD` too: `hyper` leaves out the body.
    method: &'a str,
    path: &'a str,
}

impl<'a> Target<'a> {
    pub(super) fn new(method: &'a Method, path: &'a str) -> Self {
        Self { method: if method == Method::HEAD { "GET" } else { method.as_str() }, path }
    }

    pub(super) fn only_reads(&self) -> bool {
        self.method == "GET"
    }

    /// The right that the request needs; none if its route is open. A wrong method needs the right of POST at that path,
    /// and an unknown path `+@admin`.
    pub(super) fn right(&self, body: &[u8]) -> Option<Right> {
        let unlisted = Only(if self.only_reads() { Manage } else { Change });
        match self.route(self.method).or(self.route("POST")).map_or(unlisted, |route| route.needs) {
            Nothing => None,
            Only(right) => Some(right),
            ByBody(right_of) => Some(right_of(body)),
        }
    }

    pub(super) fn parameter(&self) -> &'a str {
        ROUTES.iter().find_map(|route| route.parameter(self.path)).unwrap_or_default()
    }

    pub(super) async fn answer(&self, call: &Call<'_>) -> Answer {
        if let Some(route) = self.route(self.method) {
            return (route.handler)(call).await;
        }
        let allowed = match (self.route("GET"), self.route("POST")) {
            (Some(_), Some(_)) => "GET or POST\n",
            (None, Some(_)) => "POST\n",
            _ if !self.only_reads() => "only GET is served here\n",
            _ => {
                let hints: Vec<&str> = ROUTES.iter().filter_map(|route| route.hint).collect();
                let (last, others) = hints.split_last().expect("there are routes");
                return text(
                    StatusCode::NOT_FOUND,
                    format!("try {} or {last}\n", others.join(", ")),
                );
            }
        };
        text(StatusCode::METHOD_NOT_ALLOWED, allowed)
    }

    fn route(&self, method: &str) -> Option<&'static Route> {
        ROUTES.iter().find(|route| route.method == method && route.parameter(self.path).is_some())
    }
}
