//! The command line of `turns`.

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// How many groups each core leads.
    #[arg(long, value_delimiter = ',', default_value = "2,4,8")]
    pub(super) led_by_core: Vec<u32>,
    /// Writes under way at any time, of all clients.
    #[arg(long, default_value_t = 384)]
    pub(super) outstanding: usize,
    /// Clients; each has one frame under way to each group.
    #[arg(long, default_value_t = 4)]
    pub(super) clients: usize,
    /// Bytes of a value.
    #[arg(long, default_value_t = 16)]
    pub(super) value_size: usize,
    /// Bytes of applied entries that each core keeps in memory.
    #[arg(long, default_value_t = 32 << 20)]
    pub(super) entries_memory: u64,
    /// Bytes of memory that something else goes through before each turn, as whoever shares a CPU's caches does.
    #[arg(long, default_value_t = 0)]
    pub(super) crowd: usize,
    /// Turns of each node in one measurement.
    #[arg(long, default_value_t = 20_000)]
    pub(super) turns: u32,
    /// Measurements.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) rounds: u32,
    /// Only do the work of one measurement and say how much it was, without a look at the clock: for
    /// programs that count instructions.
    #[arg(long)]
    pub(super) uncounted: bool,
    /// Send this command through a Redis gateway instead, from as many clients as `--outstanding` says.
    #[arg(long, requires = "uncounted")]
    pub(super) redis: Option<Command>,
    /// Use only keys that the gateway's own node leads, as a client of Redis Cluster does. Otherwise two thirds of the
    /// commands are forwarded.
    #[arg(long, requires = "redis")]
    pub(super) local: bool,
}

/// What the clients send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Command {
    Set,
    Get,
    Hset,
}
