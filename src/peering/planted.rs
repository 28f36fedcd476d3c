//! Bugs planted in cluster founding and identity, for the simulator to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// An initial node that was removed mistakes a reply without a map for the cluster's first start.
    RetiredFounderBegins,
    /// A cluster that is declared to exist stops when it meets any foreign node with the same founding settings.
    StrangerStopsCluster,
}
