//! Bugs planted in founding and identity, for the simulator's lives to find (`base::planted`).

sunstar_base::planted_bugs! {
    /// A first node that was removed takes an answer without a map for a first start.
    RetiredFounderBegins,
    /// A cluster that is declared to exist yields to any node with the same founding settings.
    StrangerStopsCluster,
}
