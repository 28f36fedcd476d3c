//! Bugs planted in cluster founding and identity, for the simulator to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// An initial node that was removed mistakes a reply without a map for the cluster's first start.
    RetiredFounderBegins,
    /// A node configured for an existing cluster wrongly stops on meeting another cluster with the same initial settings.
    StrangerStopsCluster,
}
