//! The public Rust items, read from the pages that `cargo doc` writes: one line `page: declaration` for each.
//!
//! An item is kept if programs that used it still compile. So an exhaustive enum may not gain a variant, a struct
//! that callers can build may not gain a field, and a trait may not gain a required method.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

/// The modules and crates that are promised to stay, each with the folder of its pages. A crate that `sunstar` re-exports is
/// read where it is defined: in a re-export, rustdoc spells out `Self` and aliases, which the releases' pages did not.
const MODULES: [(&str, &str); 5] = [
    ("sunstar::base", "sunstar/base"),
    ("sunstar::client", "sunstar_client"),
    ("sunstar::merge", "sunstar_merge"),
    ("sunstar::raft", "sunstar_raft"),
    ("sunstar_raft_server", "sunstar_raft_server"),
];

/// What rustdoc writes in place of the members that callers cannot see.
const UNSEEN: [&str; 2] = ["/* private fields */", "// some variants omitted"];

/// What may precede the name of a function, a constant or an alias.
const KEYWORDS: [&str; 6] = ["pub", "const", "async", "unsafe", "fn", "type"];

const NON_EXHAUSTIVE: &str = "#[non_exhaustive]";

/// The items in `docs`, the `doc` folder of a target directory.
pub(super) fn items(docs: &Path) -> io::Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for (module, folder) in MODULES {
        let folder = docs.join(folder);
        read_module(&folder, module, &mut lines)
            .map_err(|error| io::Error::other(format!("{}: {error}", folder.display())))?;
    }
    Ok(lines)
}

/// The words that a program writes for `item`: the name of its page, and that of its member or else the same again.
pub(super) fn names(item: &str) -> [&str; 2] {
    let (page, text) = item.split_once(": ").unwrap_or_default();
    let name = page.rsplit('.').next().unwrap_or(page);
    let mut words = text.split([' ', '(', '<', ':', ';']).peekable();
    let mut is_member = false;
    while let Some(keyword) = words.next_if(|it| KEYWORDS.contains(it)) {
        is_member = matches!(keyword, "fn" | "const" | "type");
    }
    [name, words.next().filter(|_| is_member).unwrap_or(name)]
}

/// How `item` of a release breaks programs, given the items of `today`; nothing if it is kept.
pub(super) fn breakage(item: &str, today: &BTreeSet<String>) -> Option<String> {
    if today.contains(item) || has_wider_bound(item, today) {
        return None;
    }
    let changed = Declaration::parse(item).and_then(|old| {
        let mut declarations = today.iter().filter_map(|line| Declaration::parse(line));
        let new = declarations.find(|new| new.head == old.head)?;
        Some(old.breakage(&new))
    });
    changed.unwrap_or_else(|| Some(format!("gone: {item}")))
}

/// Whether an `impl<T: Old> Type<T>` is now for a trait that every `Old` has.
fn has_wider_bound(item: &str, today: &BTreeSet<String>) -> bool {
    let bound = item.split_once(": impl<").and_then(|(_, rest)| before(rest, ">").split_once(": "));
    let Some((parameter, old)) = bound else { return false };
    let (head, tail) = (format!(": impl<{parameter}: {old}> "), format!(" for {parameter}"));
    let mut implied = today.iter().filter_map(|line| line.split_once(&head)?.1.strip_suffix(&tail));
    implied.any(|new| today.contains(&item.replace(&head, &format!(": impl<{parameter}: {new}> "))))
}

fn read_module(folder: &Path, module: &str, lines: &mut BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = format!("{module}::{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            read_module(&entry.path(), &name, lines)?;
        } else if let Some(name) = name.strip_suffix(".html") {
            lines.extend(read_page(name, &fs::read_to_string(entry.path())?));
        }
    }
    Ok(())
}

fn read_page(name: &str, page: &str) -> Vec<String> {
    // Methods that come by `Deref`, and auto and blanket implementations, change with the toolchain.
    let page = before(page, r#"id="synthetic-implementations""#);
    let own = before(page, r#"id="deref-methods"#);
    let traits = page[own.len()..].split_once(r#"id="trait-implementations""#).unwrap_or_default();
    let page = format!("{own}{}", traits.1);
    let tags = [
        (r#"<pre class="rust item-decl">"#, "</pre>"),
        (r#"<h3 class="code-header">"#, "</h3>"),
        (r#"<h4 class="code-header">"#, "</h4>"),
    ];
    let parts = tags.into_iter().flat_map(|(open, close)| {
        page.split(open).skip(1).map(move |rest| plain_text(before(rest, close)))
    });
    // Of the methods in an implementation of a trait, that the trait is implemented says enough.
    let is_item = |text: &String| {
        name.contains("::trait.") || ["pub ", "impl", "#["].iter().any(|it| text.starts_with(it))
    };
    // The constants of `base` are limits and the newest cluster version, which are meant to grow.
    let has_free_value = |text: &str| {
        name.starts_with("sunstar::base::")
            && text.starts_with("pub const ")
            && !text.contains("fn ")
    };
    let line = |text: String| {
        format!("{name}: {}", if has_free_value(&text) { before(&text, " = ") } else { &text })
    };
    parts.filter(is_item).map(line).collect()
}

fn plain_text(html: &str) -> String {
    let mut text = before(html, "<").to_owned();
    text.extend(html.split('<').skip(1).filter_map(|tag| Some(tag.split_once('>')?.1)));
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#39;", "'"), ("&amp;", "&")];
    for (entity, sign) in entities {
        text = text.replace(entity, sign);
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn before<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or(text, |(front, _)| front)
}

/// An enum, a struct, a trait, or a variant with named fields.
struct Declaration {
    /// All that precedes the brace, without `#[non_exhaustive]`.
    head: String,
    /// Variants, public fields or the items of a trait.
    members: Vec<String>,
    /// Whether callers cannot list all members, so that more may come.
    is_open: bool,
}

impl Declaration {
    fn parse(text: &str) -> Option<Self> {
        let (head, body) = text.strip_suffix('}')?.split_once('{')?;
        let mut members = split_members(body);
        let count = members.len();
        members.retain(|member| !UNSEEN.contains(&member.as_str()));
        let is_open = members.len() < count || head.contains(NON_EXHAUSTIVE);
        let head = head.split(NON_EXHAUSTIVE).map(str::trim).collect::<Vec<_>>().join(" ");
        Some(Self { head: head.trim().to_owned(), members, is_open })
    }

    fn breakage(&self, new: &Self) -> Option<String> {
        let head = &self.head;
        if let Some(lost) =
            self.members.iter().find(|old| !new.members.iter().any(|it| keeps(old, it)))
        {
            return Some(format!("{head}: gone or changed: {lost}"));
        }
        if self.is_open {
            return None;
        }
        if new.is_open {
            return Some(format!("{head}: callers can no longer build it or match all of it"));
        }
        let is_new = |member: &&String| !self.members.iter().any(|old| keeps(old, member));
        let is_optional = |member: &String| member.ends_with("{ ... }") || member.contains(" = _");
        let gained = new.members.iter().filter(is_new).find(|member| !is_optional(member))?;
        Some(format!("{head}: callers list all its members, and this one is new: {gained}"))
    }
}

/// Whether the member `new` serves those who used `old`.
fn keeps(old: &str, new: &str) -> bool {
    let as_variants = || Declaration::parse(old).zip(Declaration::parse(new));
    old == new
        || new.strip_suffix(" { ... }") == Some(old)
        || as_variants()
            .is_some_and(|(old, new)| old.head == new.head && old.breakage(&new).is_none())
}

/// Splits at the commas, semicolons and closing braces that are in no bracket.
fn split_members(body: &str) -> Vec<String> {
    let (mut members, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, sign) in body.char_indices() {
        match sign {
            '(' | '[' | '{' | '<' => depth += 1,
            '>' if body[..at].ends_with('-') => {}
            ')' | ']' | '}' | '>' => depth -= 1,
            _ => {}
        }
        if depth == 0 && matches!(sign, ',' | ';' | '}') {
            members.push(body[start..=at].trim_end_matches([',', ';']));
            start = at + 1;
        }
    }
    members.push(&body[start..]);
    members.into_iter().map(without_captions).filter(|member| !member.is_empty()).collect()
}

/// Drops rustdoc's `Show 15 variants` and `// Required methods`.
fn without_captions(member: &str) -> String {
    let mut words: &[&str] = &member.split_whitespace().collect::<Vec<_>>();
    while let ["Show", _, _, rest @ ..] | ["//", "Required" | "Provided", _, rest @ ..] = words {
        words = rest;
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(old: &str, new: &str) -> Option<String> {
        breakage(&format!("m::page: {old}"), &BTreeSet::from([format!("m::page: {new}")]))
    }

    #[test]
    fn what_breaks_a_caller_is_named() {
        for (old, new, named) in [
            ("pub fn f(a: u8)", "pub fn f(a: u16)", "gone: m::page: pub fn f(a: u8)"),
            ("pub enum E { A, B, }", "pub enum E { A, }", "changed: B"),
            ("pub enum E { A, }", "pub enum E { AB, }", "changed: A"),
            ("pub enum E { A, }", "pub enum E { Show 2 variants A, B(u8, u8), }", "new: B(u8, u8)"),
            ("pub enum E { A { a: u8, }, }", "pub enum E { A { a: u8, b: u8, }, }", "changed: A {"),
            ("pub enum E { A, }", "#[non_exhaustive]pub enum E { A, }", "no longer"),
            ("pub struct S { pub a: u8, }", "pub struct S { pub a: u8, pub b: u8, }", "new: pub b"),
            (
                "pub struct S { pub a: u8, }",
                "pub struct S { pub a: u8, /* private fields */ }",
                "no longer",
            ),
            (
                "pub struct S { pub a: u8, /* private fields */ }",
                "pub struct S { /* private fields */ }",
                "pub a",
            ),
            (
                "pub trait T { fn a() -> u8; }",
                "pub trait T { fn a() -> u8; fn b(); }",
                "new: fn b()",
            ),
            ("pub trait T { fn a() { ... } }", "pub trait T { fn a(); }", "changed: fn a()"),
        ] {
            let said = change(old, new).unwrap_or_default();
            assert!(said.contains(named), "{old} to {new}: {said}");
        }
    }

    #[test]
    fn what_breaks_no_caller_passes() {
        for (old, new) in [
            ("#[non_exhaustive]pub enum E { A, }", "#[non_exhaustive]pub enum E { A, B, }"),
            (
                "pub enum E { #[non_exhaustive] A { a: u8, }, }",
                "pub enum E { #[non_exhaustive] A { a: u8, b: u8, }, }",
            ),
            ("pub enum E { A, B, }", "pub enum E { B, A, }"),
            (
                "pub struct S { /* private fields */ }",
                "pub struct S { pub a: Map<u8, u8>, /* private fields */ }",
            ),
            (
                "pub trait T { // Required method fn a(); }",
                "pub trait T { // Required method fn a(); // Provided method fn b() { ... } }",
            ),
            (
                "pub trait T { // Required method fn a(); }",
                "pub trait T { // Provided method fn a() { ... } }",
            ),
        ] {
            assert_eq!(change(old, new), None);
        }
    }

    #[test]
    fn a_bound_may_change_only_to_one_that_it_implies() {
        for (blanket, is_kept) in [
            ("impl<M: A> B for M", true),
            ("impl<M: B> A for M", false),
            ("impl<M: A> B for Box<M>", false),
        ] {
            let today =
                ["m::struct.S: impl<M: B> S<M>".to_owned(), format!("m::trait.B: {blanket}")]
                    .into();
            assert_eq!(
                breakage("m::struct.S: impl<M: A> S<M>", &today).is_none(),
                is_kept,
                "{blanket}"
            );
        }
    }

    #[test]
    fn a_page_gives_its_own_items_only() {
        let page = r#"<pre class="rust item-decl"><code>pub struct <a href="x">B</a>(pub &amp;'static
            u8);</code></pre><h4 class="code-header">pub const LAST: B = B(4)</h4>
            <h2 id="deref-methods-u8"><h4 class="code-header">pub fn borrowed()</h4>
            <h2 id="trait-implementations"><h3 class="code-header">impl From&lt;u8&gt; for B</h3>
            <h4 class="code-header">fn from(_: u8)</h4>
            <h2 id="synthetic-implementations"><h3 class="code-header">impl Freeze for B</h3>"#;
        let expected =
            ["pub struct B(pub &'static u8);", "impl From<u8> for B", "pub const LAST: B"];
        let name = "sunstar::base::struct.B";
        assert_eq!(read_page(name, page), expected.map(|item| format!("{name}: {item}")));
    }
}
