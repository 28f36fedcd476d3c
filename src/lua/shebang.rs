//! The first line of a script (`#!lua flags=no-writes`) or library (`#!lua name=locks`).

/// The flags that a script or function declares.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Flags {
    /// Whether the script has a shebang line, even without flags. Otherwise the rules of Redis 6 apply.
    pub has_shebang: bool,
    /// Whether the script is read-only.
    pub no_writes: bool,
    /// Whether the script may write when memory is full.
    pub allow_oom: bool,
    /// Whether the script may run on a stale replica.
    pub allow_stale: bool,
    /// Whether the script must not run in cluster mode.
    pub no_cluster: bool,
    /// Whether the script may use keys of several slots.
    pub allow_cross_slot_keys: bool,
}

impl Flags {
    /// Returns the flags that are set, as `FUNCTION LIST` shows them.
    pub fn names(mut self) -> Vec<&'static str> {
        self.fields_by_name()
            .into_iter()
            .filter(|(_, is_set)| **is_set)
            .map(|(name, _)| name)
            .collect()
    }

    pub(crate) fn with_shebang() -> Self {
        Self { has_shebang: true, ..Self::default() }
    }

    /// Sets the flag called `name`. Returns `None` if the name is unknown.
    pub(crate) fn set(&mut self, name: &[u8]) -> Option<()> {
        *self.fields_by_name().into_iter().find(|(known, _)| known.as_bytes() == name)?.1 = true;
        Some(())
    }

    const fn fields_by_name(&mut self) -> [(&'static str, &mut bool); 5] {
        [
            ("no-writes", &mut self.no_writes),
            ("allow-oom", &mut self.allow_oom),
            ("allow-stale", &mut self.allow_stale),
            ("no-cluster", &mut self.no_cluster),
            ("allow-cross-slot-keys", &mut self.allow_cross_slot_keys),
        ]
    }
}

/// Reads a script's flags without compiling it.
///
/// # Errors
/// If its shebang is malformed.
pub fn flags_of(source: &[u8]) -> Result<Flags, String> {
    if !source.starts_with(b"#!") {
        return Ok(Flags::default());
    }
    let line = first_line(source).ok_or("ERR Invalid script shebang")?;
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|&engine| engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut flags = Flags::with_shebang();
    for word in words {
        let unknown = || format!("ERR Unknown lua shebang option: {word}");
        let names = unquote(unquote(word).strip_prefix("flags=").ok_or_else(unknown)?);
        for name in names.split(',').filter(|_| !names.is_empty()) {
            let unknown = || format!("ERR Unexpected flag in script shebang: {name}");
            flags.set(name.as_bytes()).ok_or_else(unknown)?;
        }
    }
    Ok(flags)
}

pub(crate) fn library_name(source: &[u8]) -> Result<String, String> {
    if !source.starts_with(b"#!") {
        return Err("ERR Missing library metadata".into());
    }
    let line = first_line(source).ok_or("ERR Invalid library metadata")?;
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().map_or("", |word| &word[2..]);
    let mut name = None;
    for word in words.map(unquote) {
        let option = word.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"));
        let (_, value) =
            option.ok_or_else(|| format!("ERR Invalid metadata value given: {word}"))?;
        if name.replace(unquote(value)).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    check_function_name(name.as_bytes())?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(format!("ERR Engine '{engine}' not found"));
    }
    Ok(name.to_owned())
}

/// Validates a library or function name. As in Redis, the error says "Library names" for both.
pub(crate) fn check_function_name(name: &[u8]) -> Result<(), &'static str> {
    if name.is_empty() || !name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Err(
            "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        );
    }
    Ok(())
}

/// Returns the code after the shebang. The line feed stays, so that line numbers are right.
pub(crate) fn strip_shebang(source: &[u8]) -> &[u8] {
    if source.starts_with(b"#!") { &source[line_end(source).unwrap_or(0)..] } else { source }
}

fn first_line(source: &[u8]) -> Option<std::borrow::Cow<'_, str>> {
    Some(String::from_utf8_lossy(&source[..line_end(source)?]))
}

fn line_end(source: &[u8]) -> Option<usize> {
    source.iter().position(|&byte| byte == b'\n')
}

fn unquote(word: &str) -> &str {
    let strip = |quote| word.strip_prefix(quote)?.strip_suffix(quote);
    strip('"').or_else(|| strip('\'')).unwrap_or(word)
}
