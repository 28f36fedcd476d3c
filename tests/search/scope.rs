//! What a search is given: a protocol, and a scope that says where it begins and which steps it may take.

use std::fmt::{Debug, Display};

/// Nodes that run the real code of a protocol, and the laws that they must obey. A broken law is a panic, as is a
/// failed assertion of that code.
pub(crate) trait Protocol: Clone + Send + Sync + 'static {
    /// A node with its disk. Two nodes are the same if their `Debug` texts are.
    type Node: Debug;
    /// What no node knows: what the laws must remember, and the true time.
    type History: Clone + Debug + Default;
    /// A node's own step, or the delivery of a message to it. Its text is its identity, and its line in a script.
    type Event: Display;

    fn nodes(&self) -> Vec<Self::Node>;

    /// Returns every event that is no message.
    fn inputs(&self) -> Vec<Self::Event>;

    /// Returns the position in [`Self::nodes`] of the node at which `event` happens.
    fn place(event: &Self::Event) -> usize;

    /// Returns the node after `event`, or `None` if that cannot happen now.
    fn handle(
        &self,
        node: &Self::Node,
        event: &Self::Event,
        turn: &mut Turn<Self>,
    ) -> Option<Self::Node>;

    /// Asserts the laws that concern several nodes.
    fn check(&self, nodes: &[&Self::Node], history: &Self::History);
}

/// All that a step does beyond its node.
pub(crate) struct Turn<P: Protocol> {
    pub(crate) history: P::History,
    pub(crate) sent: Vec<P::Event>,
    /// What has happened, in the words that goals use.
    pub(crate) notes: Vec<String>,
}

/// The count of a step that may be taken any number of times.
pub(crate) const ANY: u8 = u8::MAX;

#[derive(Clone)]
pub(crate) struct Scope<P> {
    pub(crate) name: &'static str,
    pub(crate) protocol: P,
    /// The steps that lead to the first state, separated by `;`. Each is the beginning of an event's text, and a message is
    /// used up by its delivery. `settle n1 n2` delivers all that those nodes send each other, and `lose n1 n2` drops what is on its way
    /// to them. Without names, both concern all nodes.
    pub(crate) setup: String,
    /// How often the search may take the steps whose text contains a phrase, or one of several separated by `|`. The
    /// first that fits counts. Messages that none fits are always delivered, and other such events never happen.
    pub(crate) bounds: Vec<(&'static str, u8)>,
    /// Phrases that some step's notes must contain. A scope that misses one has not reached its subject.
    pub(crate) goals: Vec<&'static str>,
}

impl<P> Scope<P> {
    /// Returns the phrases of all bounds. One that fits no event is a mistake, which would shrink the scope unseen.
    pub(crate) fn phrases(&self) -> impl Iterator<Item = &'static str> {
        self.bounds.iter().flat_map(|it| it.0.split('|'))
    }

    pub(crate) fn new(name: &'static str, protocol: P) -> Self {
        Self { name, protocol, setup: String::new(), bounds: Vec::new(), goals: Vec::new() }
    }

    pub(crate) fn after(mut self, steps: &str) -> Self {
        self.setup.extend([steps, ";"]);
        self
    }

    pub(crate) fn allow(mut self, bounds: &[(&'static str, u8)]) -> Self {
        self.bounds.extend(bounds);
        self
    }

    pub(crate) fn reach(mut self, goals: &[&'static str]) -> Self {
        self.goals.extend(goals);
        self
    }
}
