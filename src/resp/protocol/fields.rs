//! Helpers that write the common parts of replies: the named fields of a map, and lists.

use sunstar_wire::resp::{Protocol, Writer};

pub(crate) trait WriteFields {
    /// Writes the name of a map's entry, whose value is to follow.
    fn field(&mut self, name: &str) -> &mut Self;

    /// Writes a map's entry whose value is a bulk string.
    fn text_field(&mut self, name: &str, text: impl AsRef<[u8]>);

    /// Writes an array in which `write` makes one element of each item.
    fn list<T>(&mut self, all: impl IntoIterator<Item = T>, write: impl FnMut(T, &mut Self));

    /// Writes an array of bulk strings.
    fn texts(&mut self, all: impl IntoIterator<Item: AsRef<[u8]>>);

    fn text_set(&mut self, all: &[&str]);

    /// Writes the names of flags as a set of simple strings.
    fn flags(&mut self, names: impl Iterator<Item = String>);
}

impl WriteFields for Writer<'_> {
    fn field(&mut self, name: &str) -> &mut Self {
        self.text(name);
        self
    }

    fn text_field(&mut self, name: &str, text: impl AsRef<[u8]>) {
        self.field(name).bulk(text.as_ref());
    }

    fn list<T>(&mut self, all: impl IntoIterator<Item = T>, mut write: impl FnMut(T, &mut Self)) {
        let all: Vec<_> = all.into_iter().collect();
        self.array(all.len());
        for item in all {
            write(item, self);
        }
    }

    fn texts(&mut self, all: impl IntoIterator<Item: AsRef<[u8]>>) {
        self.list(all, |text, writer| writer.bulk(text.as_ref()));
    }

    fn text_set(&mut self, all: &[&str]) {
        self.set(all.len());
        for text in all {
            self.text(text);
        }
    }

    fn flags(&mut self, names: impl Iterator<Item = String>) {
        let names: Vec<_> = names.collect();
        self.simple_set(&names.iter().map(String::as_str).collect::<Vec<_>>());
    }
}

/// Encodes a command in RESP, as a client would send it.
pub(crate) fn encode_request(words: impl IntoIterator<Item: AsRef<[u8]>>) -> Vec<u8> {
    let mut request = Vec::new();
    Writer::new(&mut request, Protocol::Resp2).texts(words);
    request
}
