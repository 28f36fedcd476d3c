//! What a load sends: a built-in workload or the user's commands, as one mix of templates.

use clap::ValueEnum;

use super::options::{LoadError, LoadOptions, Protocol};
use super::template::{Piece, Template, has_key};

/// The built-in workloads. The variants' comments are the help of `--workload`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Set whole values.
    Put,
    /// Append to values; a value longer than 1 KiB is emptied.
    Append,
    /// Read values.
    Get,
    /// Gets and puts; see --read-percent.
    Mixed,
    /// HSET; reads are HGET.
    Hash,
    /// LPUSH, and LTRIM once a list is full; reads are LINDEX.
    List,
    /// SADD and SREM, which leave a set half full; reads are SISMEMBER.
    Set,
    /// ZADD; reads are ZRANK.
    SortedSet,
    /// XADD with MAXLEN; reads are XLEN.
    Stream,
    /// A Lua script that sets and gets a key; reads only get it.
    Script,
}

/// The commands of a load, and those that look after its keys. Numbers are positions in `templates`.
#[derive(Debug)]
pub(super) struct Mix {
    pub(super) templates: Vec<Template>,
    /// Tells the keys of different types apart, so that their loads can follow one another.
    pub(super) key_letter: u8,
    /// The writes that make a key before it is read; none if nothing needs that.
    pub(super) fillers: Vec<usize>,
    /// How many elements the `fillers` give each key.
    pub(super) filled_elements: u32,
    /// The command that follows when the first one replies with a length above this, so that memory is bounded.
    pub(super) trim: Option<(usize, i64)>,
    pub(super) removers: Vec<usize>,
}

/// The length at which an appended value is emptied.
const APPENDED_BYTES_MAX: i64 = 1024;

impl Workload {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }

    /// Returns the percentage of reads, unless `--read-percent` sets it.
    pub(super) const fn fixed_read_percent(self) -> Option<u32> {
        match self {
            Self::Put | Self::Append => Some(0),
            Self::Get => Some(100),
            _ => None,
        }
    }

    /// Whether it has only gets, puts and appends, which a history can hold.
    pub(super) const fn is_plain(self) -> bool {
        matches!(self, Self::Put | Self::Append | Self::Get | Self::Mixed)
    }

    /// Returns the letter of its keys, its write and its read.
    const fn commands(self) -> (u8, &'static str, &'static str) {
        match self {
            Self::Put | Self::Get | Self::Mixed => (b'-', "SET __key__ __value__", "GET __key__"),
            Self::Append => (b'-', "APPEND __key__ __value__", "GET __key__"),
            Self::Hash => (b'h', "HSET __key__ __element__ __value__", "HGET __key__ __element__"),
            Self::List => (b'l', "LPUSH __key__ __value__", "LINDEX __key__ __element__"),
            Self::Set => (b's', "SADD __key__ __element__", "SISMEMBER __key__ __element__"),
            Self::SortedSet => {
                (b'z', "ZADD __key__ __random__ __element__", "ZRANK __key__ __element__")
            }
            Self::Stream => (b'x', "XADD __key__ MAXLEN LENGTH * field __value__", "XLEN __key__"),
            Self::Script => (
                b'-',
                r#"EVAL "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])" 1 __key__ __value__"#,
                r#"EVAL_RO "return redis.call('GET', KEYS[1])" 1 __key__"#,
            ),
        }
    }
}

impl Mix {
    pub(super) fn new(options: &LoadOptions) -> Result<Self, LoadError> {
        let mut mix =
            if options.commands.is_empty() { Self::built_in(options) } else { Self::own(options)? };
        let has_reads = mix.templates.iter().any(|it| it.is_read && it.weight > 0);
        // The check of a history knows no value from before it, and the length that an append returns would show one.
        let records_appends =
            options.history_path.is_some() && options.workload == Workload::Append;
        if !(options.preload && (has_reads || records_appends)) {
            mix.fillers.clear();
        }
        mix.add_removers();
        Ok(mix)
    }

    fn built_in(options: &LoadOptions) -> Self {
        let LoadOptions { workload, elements, .. } = *options;
        let reads = workload.fixed_read_percent().unwrap_or(options.read_percent);
        let (key_letter, write, read) = workload.commands();
        let (third, length_max) = match workload {
            Workload::Append => (Some("0 SET __key__ ''".to_owned()), Some(APPENDED_BYTES_MAX)),
            Workload::List => {
                (Some(format!("0 LTRIM __key__ 0 {}", elements - 1)), Some(elements.into()))
            }
            Workload::Set => (Some(format!("{} SREM __key__ __element__", 100 - reads)), None),
            _ => (None, None),
        };
        let (write, shares) = (
            write.replace("LENGTH", &elements.to_string()),
            1 + u32::from(workload == Workload::Set),
        );
        let lines = [format!("{} {write}", 100 - reads), format!("{} {read}", shares * reads)];
        let lines = lines.into_iter().chain(third);
        Self {
            templates: lines.map(|it| Template::parse(&it).expect("it is valid")).collect(),
            key_letter,
            fillers: vec![if workload == Workload::Append { 2 } else { 0 }],
            filled_elements: if key_letter == b'-' { 1 } else { elements },
            trim: length_max.map(|it| (2, it)),
            removers: Vec::new(),
        }
    }

    fn own(options: &LoadOptions) -> Result<Self, LoadError> {
        let parse = |line: &String| {
            let template = Template::parse(line).and_then(|it| match it.native_form {
                None if options.protocol == Protocol::Native => {
                    Err("the native protocol has only \
                    known commands on keys that do not block, and EVAL: use --protocol resp"
                        .to_owned())
                }
                _ => Ok(it),
            });
            template.map_err(|cause| LoadError::Command { line: line.clone(), cause })
        };
        let templates: Vec<_> = options.commands.iter().map(parse).collect::<Result<_, _>>()?;
        if templates.iter().all(|it| it.weight == 0) {
            let cause = "give at least one command a weight above 0".to_owned();
            return Err(LoadError::Command { line: options.commands[0].clone(), cause });
        }
        let has_fillers = templates.iter().any(|it| it.weight == 0);
        let fills = |it: &Template| {
            let has_own_key = it.key_position.is_some_and(|at| has_key(&it.words[at]));
            if has_fillers { it.weight == 0 } else { it.may_add_data && has_own_key }
        };
        let fillers = || templates.iter().enumerate().filter(|it| fills(it.1));
        let has_elements = fillers().any(|(_, it)| it.uses(&Piece::Element));
        Ok(Self {
            key_letter: b'c',
            fillers: fillers().map(|it| it.0).collect(),
            filled_elements: if has_elements { options.elements } else { 1 },
            trim: None,
            removers: Vec::new(),
            templates,
        })
    }

    /// Adds a deletion for each word that may name a key of the load. No other key can have such a name.
    fn add_removers(&mut self) {
        let is_fixed = |it: &Piece| matches!(it, Piece::Text(_) | Piece::Key(_));
        let words = self.templates.iter().flat_map(|it| &it.words);
        let names = words.filter(|it| has_key(it) && it.iter().all(is_fixed));
        for remover in names.map(|it| Template::deleting(it)).collect::<Vec<_>>() {
            if self.removers.iter().all(|&it| self.templates[it].words != remover.words) {
                self.removers.push(self.templates.len());
                self.templates.push(remover);
            }
        }
    }

    /// Returns the name of a template in reports, with a number if an earlier one has the same command.
    pub(super) fn label(&self, position: usize) -> String {
        let name = &self.templates[position].name;
        match self.templates[..position].iter().filter(|it| it.name == *name).count() {
            0 => name.clone(),
            earlier => format!("{name}#{}", earlier + 1),
        }
    }
}
