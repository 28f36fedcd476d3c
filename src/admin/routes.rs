//! The route table. It drives routing, permissions, 404 and 405 responses, and the documentation tests.

use std::pin::Pin;

use hyper::{Method, StatusCode};

use super::cluster::{self, handle_get_shard_map, handle_group_request, handle_placement};
use super::context::Context;
use super::http::{HttpResponse, text};
use super::monitoring::{
    handle_health, handle_keyspace_usage, handle_metrics, handle_overview, handle_readiness,
    handle_status, status_page,
};
use super::permission::Permission::{
    self, ChangeCluster, EditUsers, ListUsers, ManageNode, ReadKeyNames, ReadStatus,
};
use super::replacement::handle_member_route;
use super::users;
use RouteAccess::{DependsOnBody, Public, Requires};

/// Every route of the administration port. HEAD is served wherever GET is.
pub static ROUTES: &[Route] = &[
    route_for_get("/", Requires(ReadStatus), |_| Box::pin(async { status_page() })),
    route_for_get("/overview", Requires(ReadStatus), |call| Box::pin(handle_overview(call)))
        .with_example_path(None),
    route_for_get("/usage", Requires(ReadKeyNames), |call| Box::pin(handle_keyspace_usage(call)))
        .with_example_path(None),
    route_for_get("/metrics", Requires(ReadStatus), |call| Box::pin(handle_metrics(call))),
    route_for_get("/livez", Public, |_| Box::pin(async { text(StatusCode::OK, "ok\n") })),
    route_for_get("/readyz", Public, |call| Box::pin(handle_readiness(call))),
    route_for_get("/health", Requires(ReadStatus), |call| Box::pin(handle_health(call))),
    route_for_get("/status", Requires(ReadStatus), |call| Box::pin(handle_status(call))),
    route_for_get("/placement", Requires(ReadStatus), |call| Box::pin(handle_placement(call))),
    route_for_post("/placement", DependsOnBody(cluster::placement_permission), |call| {
        Box::pin(handle_placement(call))
    }),
    route_for_get("/map", Requires(ReadStatus), |call| Box::pin(handle_get_shard_map(call))),
    route_for_get("/group/<id>", Requires(ReadStatus), |call| Box::pin(handle_group_request(call)))
        .with_example_path(Some("/group/1")),
    route_for_post("/group/<id>", DependsOnBody(cluster::group_permission), |call| {
        Box::pin(handle_group_request(call))
    }),
    route_for_get("/member/<node>", Requires(ReadStatus), |call| {
        Box::pin(handle_member_route(call))
    })
    .with_example_path(Some("/member/n2")),
    route_for_post("/member/<node>", Requires(ChangeCluster), |call| {
        Box::pin(handle_member_route(call))
    }),
    route_for_get("/users", Requires(ListUsers), |call| Box::pin(users::handle_get_users(call)))
        .with_example_path(None),
    route_for_post("/users", Requires(EditUsers), |call| Box::pin(users::edit_users(call))),
    route_for_post("/reload", Requires(ManageNode), |call| Box::pin(users::handle_reload(call))),
];

/// One method at one path of the administration port.
#[non_exhaustive]
pub struct Route {
    /// `GET` or `POST`.
    pub method: &'static str,
    /// The route's path. It may end in a parameter such as `<id>`, which takes the rest of a request's path.
    pub path: &'static str,
    permission: RouteAccess,
    handler: Handler,
    /// The example path listed for this route in 404 responses, if any.
    example_path: Option<&'static str>,
}

#[derive(Clone, Copy)]
enum RouteAccess {
    Public,
    Requires(Permission),
    DependsOnBody(fn(&[u8]) -> Permission),
}

type Handler = for<'a> fn(&'a Context<'a>) -> Pin<Box<dyn Future<Output = HttpResponse> + 'a>>;

const fn route_for_get(path: &'static str, permission: RouteAccess, handler: Handler) -> Route {
    Route { method: "GET", path, permission, handler, example_path: Some(path) }
}

const fn route_for_post(path: &'static str, permission: RouteAccess, handler: Handler) -> Route {
    Route { method: "POST", path, permission, handler, example_path: None }
}

impl Route {
    const fn with_example_path(self, example_path: Option<&'static str>) -> Self {
        Self { example_path, ..self }
    }

    /// Returns the path parameter, possibly empty, if `path` matches this route.
    fn match_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        match self.path.split_once('<') {
            Some((prefix, _)) => path.strip_prefix(prefix),
            None => (path == self.path).then_some(""),
        }
    }
}

pub(super) struct RequestTarget<'a> {
    /// The HTTP method. `HEAD` is mapped to `GET`, since `hyper` omits the body itself.
    method: &'a str,
    path: &'a str,
}

impl<'a> RequestTarget<'a> {
    pub(super) fn new(method: &'a Method, path: &'a str) -> Self {
        Self { method: if method == Method::HEAD { "GET" } else { method.as_str() }, path }
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.method == "GET"
    }

    /// Returns the permission that the request needs, or `None` for a public route. An unsupported method needs that of
    /// POST on the same path, and an unknown path needs `+@admin`.
    pub(super) fn permission(&self, body: &[u8]) -> Option<Permission> {
        let unlisted = Requires(if self.is_read_only() { ManageNode } else { ChangeCluster });
        let route = self.route(self.method).or(self.route("POST"));
        match route.map_or(unlisted, |route| route.permission) {
            Public => None,
            Requires(permission) => Some(permission),
            DependsOnBody(permission_for) => Some(permission_for(body)),
        }
    }

    pub(super) fn path_param(&self) -> &'a str {
        ROUTES.iter().find_map(|route| route.match_path(self.path)).unwrap_or_default()
    }

    pub(super) async fn dispatch(&self, context: &Context<'_>) -> HttpResponse {
        if let Some(route) = self.route(self.method) {
            return (route.handler)(context).await;
        }
        let allowed = match (self.route("GET"), self.route("POST")) {
            (Some(_), Some(_)) => "GET or POST\n",
            (None, Some(_)) => "POST\n",
            _ if !self.is_read_only() => "only GET is served here\n",
            _ => {
                let hints: Vec<&str> =
                    ROUTES.iter().filter_map(|route| route.example_path).collect();
                let (last, others) = hints.split_last().expect("there are routes");
                let hint = format!("try {} or {last}\n", others.join(", "));
                return text(StatusCode::NOT_FOUND, hint);
            }
        };
        text(StatusCode::METHOD_NOT_ALLOWED, allowed)
    }

    fn route(&self, method: &str) -> Option<&'static Route> {
        ROUTES.iter().find(|route| route.method == method && route.match_path(self.path).is_some())
    }
}
