//! Reads the words, quoted texts and comments of a nats-server configuration.

use crate::place::{Error, Place};

pub(super) struct Scanner<'a> {
    rest: &'a str,
    pub(super) at: Place,
}

impl<'a> Scanner<'a> {
    pub(super) const fn new(text: &'a str, at: Place) -> Self {
        Self { rest: text, at }
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn advance(&mut self, len: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(len);
        self.at.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn take_until(&mut self, is_end: impl Fn(char) -> bool) -> &'a str {
        self.advance(self.rest.find(is_end).unwrap_or(self.rest.len()))
    }

    pub(super) fn eat(&mut self, wanted: char) -> bool {
        let is_next = self.peek() == Some(wanted);
        if is_next {
            self.advance(wanted.len_utf8());
        }
        is_next
    }

    /// Skips white space, comments and the characters of `also`.
    pub(super) fn skip(&mut self, also: &str) {
        loop {
            self.take_until(|c| !c.is_whitespace() && !also.contains(c));
            if !self.rest.starts_with('#') && !self.rest.starts_with("//") {
                return;
            }
            self.take_until(|c| c == '\n');
        }
    }

    pub(super) fn key(&mut self) -> Result<String, Error> {
        match self.quoted()? {
            Some(key) => Ok(key),
            None => match self.take_until(|c| c.is_whitespace() || ":={}[],;".contains(c)) {
                "" => Err(self.at.error("expected a key")),
                key => Ok(key.to_owned()),
            },
        }
    }

    /// A value without quotes.
    pub(super) fn word(&mut self) -> Result<String, Error> {
        match self.take_until(|c| c.is_whitespace() || ",;]}".contains(c)) {
            "" => Err(self.at.error("expected a value")),
            word => unescape(word, &self.at),
        }
    }

    /// A text in double quotes, in single quotes, or between `(` and a line that is only `)`.
    pub(super) fn quoted(&mut self) -> Result<Option<String>, Error> {
        let (start, Some(quote @ ('"' | '\'' | '('))) = (self.at.clone(), self.peek()) else { return Ok(None) };
        self.eat(quote);
        let mut is_escaped = false;
        let (len, closing) = match quote {
            '(' => (self.rest.find("\n)"), 2),
            '\'' => (self.rest.find('\''), 1),
            _ => {
                let is_end = |c| {
                    let was_escaped = std::mem::replace(&mut is_escaped, false);
                    is_escaped = c == '\\' && !was_escaped;
                    c == '"' && !was_escaped
                };
                (self.rest.find(is_end), 1)
            }
        };
        let text = self.advance(len.ok_or_else(|| start.error(format_args!("this {quote} is never closed")))?);
        self.advance(closing);
        if quote == '"' { unescape(text, &start).map(Some) } else { Ok(Some(text.to_owned())) }
    }
}

fn unescape(text: &str, at: &Place) -> Result<String, Error> {
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text);
    while let Some((before, after)) = rest.split_once('\\') {
        let hex = || Some((u8::from_str_radix(after.strip_prefix('x')?.get(..2)?, 16).ok()?, 3));
        let escaped = match after.as_bytes().first() {
            Some(b't') => Some((b'\t', 1)),
            Some(b'n') => Some((b'\n', 1)),
            Some(b'r') => Some((b'\r', 1)),
            Some(&byte @ (b'"' | b'\\')) => Some((byte, 1)),
            _ => hex(),
        };
        let (byte, len) = escaped
            .ok_or_else(|| at.error(r#"a backslash starts \t, \n, \r, \", \\ or \xHH; or use single quotes"#))?;
        bytes.extend(before.bytes().chain([byte]));
        rest = &after[len..];
    }
    bytes.extend(rest.bytes());
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
