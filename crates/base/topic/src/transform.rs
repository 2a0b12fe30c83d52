//! Renames topics, in the language of the subject transforms of NATS.
//!
//! Every replica of a log applies transforms, so their results must never change.

use crate::check::validate_topic;
use crate::name::is_reserved;
use crate::pattern::Pattern;

/// Gives new names to the topics of a pattern. As in NATS, a leading wildcard also matches reserved topics.
#[derive(Debug, Clone)]
pub struct Transform {
    from: Pattern,
    /// Empty if the topics keep their names.
    to: Vec<Part>,
}

/// One token of a destination. Positions are those in the topic.
#[derive(Debug, Clone)]
enum Part {
    Literal(String),
    /// The tokens from a position on.
    Rest(usize),
    Token(usize),
    /// A number below the first, from the hash of these tokens or of the whole topic.
    Partition(u32, Vec<usize>),
    Split(usize, String),
    /// A token, and a number of bytes that are counted from one of its ends.
    Cut {
        position: usize,
        cut: Cut,
        bytes: usize,
        from_right: bool,
    },
}

#[derive(Debug, Clone, Copy)]
enum Cut {
    Keep,
    Once,
    Repeatedly,
}

impl Transform {
    /// An empty destination keeps the names.
    ///
    /// # Errors
    /// The token of `to` that is invalid, or does not fit `from`. That may be a missing `>`.
    pub fn new(from: Pattern, to: &str) -> Result<Self, &str> {
        if to.is_empty() || (to == ">" && from.as_str() == to) {
            return Ok(Self { from, to: Vec::new() });
        }

        let parts: Vec<Part> =
            to.split('.').map(|token| Part::parse(token, &from).ok_or(token)).collect::<Result<_, _>>()?;
        let rest = parts.iter().position(|part| matches!(part, Part::Rest(_)));
        if rest != from.as_str().ends_with('>').then(|| parts.len() - 1) {
            return Err(">");
        }
        Ok(Self { from, to: parts })
    }

    /// Whether a token of a destination stands for a part of the topic.
    pub fn is_function(token: &str) -> bool {
        token.starts_with("{{") || token.strip_prefix('$').is_some_and(|number| number.parse::<usize>().is_ok())
    }

    /// The topics that it renames.
    pub const fn pattern(&self) -> &Pattern {
        &self.from
    }

    /// Whether it renames this topic, or all of this pattern.
    pub fn covers(&self, name: &str) -> bool {
        let mut tokens = name.split('.');
        for own in self.from.tokens() {
            match (own, tokens.next()) {
                (">", Some(_)) => return true,
                (own, Some(token)) if own == token || (own == "*" && token != ">") => {}
                _ => return false,
            }
        }
        tokens.next().is_none()
    }

    /// The new name of a topic that it [covers](Self::covers). `None` if that is no valid topic.
    pub fn apply(&self, topic: &str) -> Option<String> {
        let Some(first) = self.to.first() else { return Some(topic.to_owned()) };
        let tokens: Vec<&str> = topic.split('.').collect();
        let name = self.to.iter().map(|part| part.fill(&tokens)).collect::<Option<Vec<_>>>()?.join(".");

        // A publisher must not be able to choose a reserved topic.
        let is_allowed = !is_reserved(&name) || matches!(first, Part::Literal(_));
        (is_allowed && validate_topic(&name).is_ok()).then_some(name)
    }

    /// The part of a pattern that it renames.
    pub fn part_of(&self, pattern: &Pattern) -> Option<Pattern> {
        if is_reserved(self.from.as_str()) && !is_reserved(pattern.as_str()) {
            return None;
        }

        let mut own = self.from.tokens();
        let mut other = pattern.tokens();
        let mut both = Vec::new();
        loop {
            match (own.next(), other.next()) {
                (None, None) => return Pattern::parse(&both.join(".")).ok(),
                (Some(">"), Some(token)) | (Some(token), Some(">")) => {
                    both.extend([token].into_iter().chain(&mut own).chain(&mut other));
                }
                (Some("*"), Some(token)) | (Some(token), Some("*")) => both.push(token),
                (Some(token), Some(same)) if token == same => both.push(token),
                _ => return None,
            }
        }
    }

    /// A pattern that matches all new names of a pattern's topics. `None` if there are none.
    pub fn image(&self, pattern: &Pattern) -> Option<Pattern> {
        let renamed = self.part_of(pattern)?;
        if self.to.is_empty() {
            return Some(renamed);
        }

        let tokens: Vec<&str> = renamed.tokens().collect();
        let mut image = Vec::new();
        for part in &self.to {
            match part {
                Part::Literal(_) | Part::Rest(_) | Part::Token(_) => image.push(part.fill(&tokens)?),
                Part::Partition(..) | Part::Cut { cut: Cut::Keep, .. } => image.push("*".to_owned()),
                Part::Split(..) | Part::Cut { .. } => {
                    image.push(">".to_owned());
                    break;
                }
            }
        }
        Pattern::parse(&image.join(".")).ok()
    }
}

impl Part {
    fn parse(token: &str, from: &Pattern) -> Option<Self> {
        let wildcard = |number: &str| {
            let mut wildcards = from.tokens().enumerate().filter(|(_, token)| *token == "*");
            wildcards.nth(number.parse::<usize>().ok()?.checked_sub(1)?).map(|(position, _)| position)
        };

        if token == ">" {
            return Some(Self::Rest(from.tokens().count() - 1));
        } else if !Transform::is_function(token) {
            return validate_topic(token).ok().map(|_| Self::Literal(token.to_owned()));
        } else if let Some(number) = token.strip_prefix('$') {
            return wildcard(number).map(Self::Token);
        }

        let (name, arguments) =
            token.strip_prefix("{{")?.strip_suffix("}}")?.trim().strip_suffix(')')?.split_once('(')?;
        let arguments: Vec<&str> = arguments.split(',').map(str::trim).collect();
        Some(match (name.trim().to_ascii_lowercase().as_str(), &arguments[..]) {
            ("wildcard", [number]) => Self::Token(wildcard(number)?),
            ("partition", [count, numbers @ ..]) => {
                Self::Partition(count.parse().ok()?, numbers.iter().copied().map(wildcard).collect::<Option<_>>()?)
            }
            ("split", [number, at]) if !at.is_empty() => Self::Split(wildcard(number)?, (*at).to_owned()),
            (name, [number, bytes]) => {
                let cut = match name {
                    "left" | "right" => Cut::Keep,
                    "splitfromleft" | "splitfromright" => Cut::Once,
                    "slicefromleft" | "slicefromright" => Cut::Repeatedly,
                    _ => return None,
                };
                let from_right = name.ends_with("right");
                Self::Cut { position: wildcard(number)?, cut, bytes: bytes.parse().ok()?, from_right }
            }
            _ => return None,
        })
    }

    fn fill(&self, tokens: &[&str]) -> Option<String> {
        let token = |position: &usize| tokens.get(*position).copied();
        Some(match self {
            Self::Literal(text) => text.clone(),
            Self::Rest(position) => tokens.get(*position..)?.join("."),
            Self::Token(position) => token(position)?.to_owned(),
            Self::Partition(count, positions) => {
                let key =
                    if positions.is_empty() { tokens.join(".") } else { positions.iter().filter_map(token).collect() };
                // FNV-1a, so that a key stays in the partition that it had in NATS.
                let hash =
                    key.bytes().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x100_0193));
                hash.checked_rem(*count).unwrap_or(0).to_string()
            }
            Self::Split(position, at) => {
                token(position)?.split(at.as_str()).filter(|piece| !piece.is_empty()).collect::<Vec<_>>().join(".")
            }
            Self::Cut { position, cut, bytes, from_right } => cut.apply(token(position)?, *bytes, *from_right),
        })
    }
}

impl Cut {
    /// Never cuts inside a character.
    fn apply(self, token: &str, bytes: usize, from_right: bool) -> String {
        if bytes == 0 {
            return token.to_owned();
        }

        let mut result = String::new();
        for (offset, character) in token.char_indices() {
            let distance = if from_right { token.len() - offset } else { offset };
            let nearest_byte = if from_right { distance - character.len_utf8() } else { distance };
            match self {
                Self::Keep if nearest_byte >= bytes => continue,
                Self::Once if offset > 0 && distance == bytes => result.push('.'),
                Self::Repeatedly if offset > 0 && distance.is_multiple_of(bytes) => result.push('.'),
                _ => {}
            }
            result.push(character);
        }
        result
    }
}
