use crate::words::for_each_word;

/// Maximum distinct words of a question.
pub(crate) const MAX_WORDS: usize = 32;

/// What a search looks for.
#[derive(Debug, Clone)]
pub struct Question {
    /// Distinct, in the order of the text.
    pub(crate) words: Vec<String>,
    /// The parts of the text that look like service names.
    names: Vec<String>,
}

impl Question {
    /// Parses a question. Only its first 32 distinct words count.
    pub fn new(text: &str) -> Self {
        let mut words: Vec<String> = Vec::new();
        for_each_word(text, &mut String::new(), &mut |word| {
            if words.len() < MAX_WORDS && !words.iter().any(|known| known == word) {
                words.push(word.to_owned());
            }
        });
        // A service called `print` must not win every question that has this word.
        let parts = text.split_whitespace().map(|part| part.trim_matches(|c: char| !c.is_alphanumeric()));
        let names = parts.filter(|part| !is_plain_word(part)).chain([text.trim()]).map(str::to_owned).collect();
        Self { words, names }
    }

    /// Whether the question asks for this service by its name.
    pub(crate) fn names(&self, service: &str) -> bool {
        self.names.iter().any(|name| name.eq_ignore_ascii_case(service))
    }
}

fn is_plain_word(text: &str) -> bool {
    text.chars().skip(1).all(char::is_lowercase)
}
