//! The shapes that many replies of commands have: a map's named fields, and a list of strings.

use sunstar_wire::resp::Writer;

pub(super) trait WriteFields {
    /// Writes a map's entry whose value is a bulk string.
    fn text_field(&mut self, name: &str, text: impl AsRef<[u8]>);

    /// Writes a map's entry whose value is an integer.
    fn integer_field(&mut self, name: &str, number: i64);

    /// Writes an array of bulk strings.
    fn texts(&mut self, all: impl IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>);
}

impl WriteFields for Writer<'_> {
    fn text_field(&mut self, name: &str, text: impl AsRef<[u8]>) {
        self.text(name);
        self.bulk(text.as_ref());
    }

    fn integer_field(&mut self, name: &str, number: i64) {
        self.text(name);
        self.integer(number);
    }

    fn texts(&mut self, all: impl IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>) {
        let all = all.into_iter();
        self.array(all.len());
        all.for_each(|text| self.bulk(text.as_ref()));
    }
}
