//! The generated parts of a Markdown page. Each stands between `<!--NAME-->` and `<!--/NAME-->`.

use std::ops::Range;
use std::path::Path;

use crate::error::BenchError;

/// What a section has measured.
#[derive(Default)]
pub(super) struct Findings {
    /// Markdown for the page.
    pub(super) tables: String,
    /// Rows for the README's table, without their outer bars.
    pub(super) headlines: Vec<String>,
    /// Raw durable writes that were timed between its runs, in µs.
    pub(super) probes_us: Vec<f64>,
}

/// # Errors
/// If the page cannot be read, or has no part called `name`.
pub(super) fn check(page: &Path, name: &str) -> Result<(), BenchError> {
    locate(page, name).map(|_| ())
}

/// Replaces the part called `name`. The page is read anew, so edits made during a measurement are kept.
///
/// # Errors
/// As `check`, or if the page cannot be written.
pub(super) fn replace(page: &Path, name: &str, content: &str) -> Result<(), BenchError> {
    let (mut text, part) = locate(page, name)?;
    text.replace_range(part, content);
    write(page, &text)
}

/// Removes every copy of `line` from the page, and makes it the part called `name`.
///
/// # Errors
/// As `replace`.
pub(super) fn state_once(page: &Path, name: &str, line: &str) -> Result<(), BenchError> {
    let (mut text, part) = locate(page, name)?;
    text.replace_range(part, line);
    write(page, &text.replace(&format!("\n{line}\n"), "\n"))
}

fn write(page: &Path, text: &str) -> Result<(), BenchError> {
    std::fs::write(page, text).map_err(BenchError::io(format!("writing {}", page.display())))
}

fn locate(page: &Path, name: &str) -> Result<(String, Range<usize>), BenchError> {
    let shown = page.display();
    let text = std::fs::read_to_string(page)
        .map_err(BenchError::io(format!("--write needs a checkout of Sunstar: {shown}")))?;
    let (open, close) = (format!("<!--{name}-->"), format!("<!--/{name}-->"));
    let start = text.find(&open).map(|at| at + open.len());
    match start.and_then(|start| Some(start..start + text[start..].find(&close)?)) {
        Some(part) => Ok((text, part)),
        None => Err(BenchError::Failed(format!("{shown}: put {open}{close} where the figures go"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_part_with_both_markers_is_replaced() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let page = |part| format!("µ <!--/b--><!--a-->{part}<!--/a--> kept <!--b--> kept");
        std::fs::write(&file, page("old\nold")).unwrap();
        replace(file.path(), "a", "new").unwrap();
        for name in ["b", "c"] {
            let error = replace(file.path(), name, "lost").unwrap_err().to_string();
            assert!(error.contains(&format!("<!--/{name}-->")), "{error}");
        }
        assert_eq!(std::fs::read_to_string(&file).unwrap(), page("new"));
    }

    #[test]
    fn a_repeated_line_moves_into_its_part() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "<!--a-->old<!--/a-->\nnew\none\n\nnew\nnot new\n").unwrap();
        state_once(file.path(), "a", "new").unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text, "<!--a-->new<!--/a-->\none\n\nnot new\n");
    }
}
