//! Parses a nats-server configuration, with its includes and variables.

use super::scanner::Scanner;
use super::value::{Kind, Map, Value};
use crate::files::{File, Files};
use crate::place::{Error, Place};

/// Blocks, lists and includes inside each other.
const MAX_DEPTH: usize = 32;

/// The memory of all values. Each use of a variable is a copy, so the size of the files does not bound it.
const MAX_MEMORY: usize = 64 << 20;

struct Parser<'a, 'b> {
    files: &'a mut Files<'b>,
    /// The open blocks, outermost first. Their keys are the variables.
    scopes: Vec<Map>,
    memory: usize,
}

pub(super) fn parse(main: &File, files: &mut Files<'_>) -> Result<Map, Error> {
    let mut parser = Parser { files, scopes: vec![Map::default()], memory: 0 };
    parser.file(main, 0)?;
    Ok(parser.scopes.pop().unwrap_or_default())
}

impl Parser<'_, '_> {
    /// Adds the keys of a file to the innermost block.
    fn file(&mut self, file: &File, depth: usize) -> Result<(), Error> {
        let mut input = Scanner::new(&file.text, file.at(1));
        input.skip("");
        // A file may be one JSON object.
        let opened = input.at.clone();
        if input.eat('{') {
            self.entries(&mut input, Some(&opened), depth)?;
        }
        self.entries(&mut input, None, depth)
    }

    /// Reads to the end of the file, or to the `}` for the `{` at `opened`.
    fn entries(&mut self, input: &mut Scanner<'_>, opened: Option<&Place>, depth: usize) -> Result<(), Error> {
        loop {
            input.skip(",;");
            match opened {
                None if input.peek().is_none() => return Ok(()),
                Some(opened) if input.peek().is_none() => return Err(opened.error("this { is never closed")),
                Some(_) if input.eat('}') => return Ok(()),
                _ => {}
            }
            let (at, key) = (input.at.clone(), input.key()?);
            input.skip("");
            let has_separator = input.eat(':') || input.eat('=');
            input.skip("");
            // Otherwise the next key would pass for the value.
            if input.at.line != at.line && !matches!(input.peek(), Some('{' | '[' | '"')) {
                return Err(at.error("a key has no value"));
            }
            let value = self.value(input, depth)?;
            if !has_separator && key.eq_ignore_ascii_case("include") {
                let file = self.files.read_named(&value.text()?.0, &at)?;
                self.file(&file, depth + 1)?;
            } else if let Some(scope) = self.scopes.last_mut() {
                scope.0.insert(key, Value { at, ..value });
            }
        }
    }

    fn value(&mut self, input: &mut Scanner<'_>, depth: usize) -> Result<Value, Error> {
        let at = input.at.clone();
        self.spend((size_of::<Value>(), depth), &at)?;
        let kind = if input.eat('{') {
            self.scopes.push(Map::default());
            let read = self.entries(input, Some(&at), depth + 1);
            let map = self.scopes.pop().unwrap_or_default();
            read.map(|()| Kind::Map(map))?
        } else if input.eat('[') {
            Kind::List(self.list(input, &at, depth + 1)?)
        } else if let Some(text) = input.quoted()? {
            Kind::Text(text)
        } else {
            let word = input.word()?;
            // A bcrypt hash needs no quotes.
            match word.strip_prefix('$').filter(|name| !name.starts_with("2a$")) {
                Some(name) => self.variable(name, &at, depth)?,
                None => Kind::Text(word),
            }
        };
        Ok(Value { at, kind, is_variable: false })
    }

    fn list(&mut self, input: &mut Scanner<'_>, opened: &Place, depth: usize) -> Result<Vec<Value>, Error> {
        let mut values = Vec::new();
        loop {
            input.skip(",");
            if input.eat(']') {
                return Ok(values);
            }
            if matches!(input.peek(), None | Some('}')) {
                return Err(opened.error("this [ is never closed"));
            }
            values.push(self.value(input, depth)?);
        }
    }

    fn variable(&mut self, name: &str, at: &Place, depth: usize) -> Result<Kind, Error> {
        if let Some(value) = self.scopes.iter_mut().rev().find_map(|scope| scope.0.get_mut(name)) {
            value.is_variable = true;
            let ((bytes, levels), kind) = (value.measure(), value.kind.clone());
            return self.spend((bytes, depth + levels), at).map(|()| kind);
        }
        let Some(text) = self.files.host.variable(name) else { return Ok(Kind::Unset(name.to_owned())) };
        self.spend((text.len(), depth), at)?;
        // The environment holds a value in the same syntax. Anything else is meant literally.
        if text.starts_with(['"', '\'', '[', '{']) {
            self.value(&mut Scanner::new(&text, at.clone()), depth + 1).map(|value| value.kind)
        } else {
            Ok(Kind::Text(text))
        }
    }

    fn spend(&mut self, (bytes, depth): (usize, usize), at: &Place) -> Result<(), Error> {
        self.memory += bytes;
        if depth > MAX_DEPTH {
            Err(at.error(format_args!(
                "more than {MAX_DEPTH} levels of blocks, lists and includes; does a file include itself?"
            )))
        } else if self.memory > MAX_MEMORY {
            Err(at.error(format_args!("the values exceed {MAX_MEMORY} bytes once the variables are filled in")))
        } else {
            Ok(())
        }
    }
}
