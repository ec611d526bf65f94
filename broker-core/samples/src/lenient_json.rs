//! Converts hand-formatted JSON to valid JSON, if it has only one plausible meaning.
//!
//! Firmware often builds its payloads with `printf`, or prints a Python dictionary. This accepts numbers such as
//! `09.0`, `+5` and `21,5`, single quotes, unquoted keys, trailing commas, and Python's constants. Any other
//! unquoted value of an object becomes a string, so that one failed sensor does not hide the other fields.
//!
//! | payload | column `t` |
//! |---|---|
//! | `{"t":09.0}`, `{"t":+9.0}` | 9.0 |
//! | `{"t":09}`, `{"t":9.}` | 9 |
//! | `{'t': 9, 'ok': True, 'error': None}`, `{t:9}`, `{"t":9,}` | 9 |
//! | `"{\"t\": 9}"`, which was encoded twice | 9 |
//! | `{"t":21,5,"h":60}` | 21.5 |
//! | `{"t":1,234}`, where the comma may group thousands | the text `1,234` |
//! | `{"t":ovf,"h":60}`, `{"t":,"h":60}` | the text `ovf`, or an empty text |
//! | `{"t":21.5,"h":6`, `{"t":1 "h":2}`, `{"t":1}{"t":2}` | missing, like all fields of this message |

use crate::cell::{self, Cell};
use crate::json::{DEPTH_MAX, quote};

/// The JSON object or array that `text` stands for.
pub(crate) fn parse(text: &str) -> Option<String> {
    let text = text.trim();
    if text.starts_with('"') {
        // The sender has encoded its JSON twice.
        let inner: String = serde_json::from_str(text).ok()?;
        return parse_container(inner.trim());
    }
    parse_container(text)
}

fn parse_container(text: &str) -> Option<String> {
    if !text.starts_with(['{', '[']) {
        return None;
    }
    let mut parser = LenientJsonParser {
        rest: text,
        json: String::new(),
        has_decimal_comma: false,
        has_adjacent_numbers: false,
    };
    parser.value(0, ParseContext::Element)?;
    // If the sender writes decimal commas, `[1,5]` may be one number or two.
    let is_ambiguous = parser.has_decimal_comma && parser.has_adjacent_numbers;
    let is_valid = parser.rest.is_empty() && matches!(Cell::from_payload(&parser.json), Cell::Json(_));
    (is_valid && !is_ambiguous).then_some(parser.json)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ParseContext {
    Element,
    Member { has_quoted_key: bool },
}

struct LenientJsonParser<'a> {
    rest: &'a str,
    json: String,
    has_decimal_comma: bool,
    /// Whether an array has a comma between two digits.
    has_adjacent_numbers: bool,
}

impl<'a> LenientJsonParser<'a> {
    fn value(&mut self, depth: usize, context: ParseContext) -> Option<()> {
        if self.eat('{') {
            self.container(depth, ['{', '}'], Self::member)
        } else if self.eat('[') {
            self.container(depth, ['[', ']'], |parser, depth| parser.value(depth, ParseContext::Element))
        } else if self.rest.starts_with(['"', '\'']) {
            self.string()
        } else {
            self.unquoted_value(context)
        }
    }

    fn container(
        &mut self,
        depth: usize,
        [open, close]: [char; 2],
        item: fn(&mut Self, usize) -> Option<()>,
    ) -> Option<()> {
        if depth == DEPTH_MAX {
            return None;
        }
        self.json.push(open);
        let (mut separator, mut has_comma) = ("", true);
        while !self.eat(close) {
            if !has_comma {
                return None;
            }
            self.json.push_str(separator);
            separator = ",";
            item(self, depth + 1)?;
            has_comma = self.eat(',');
        }
        self.json.push(close);
        Some(())
    }

    fn member(&mut self, depth: usize) -> Option<()> {
        let has_quoted_key = self.rest.starts_with(['"', '\'']);
        if has_quoted_key {
            self.string()?;
        } else {
            let key = self.take_while(|character| character.is_alphanumeric() || "_-./$".contains(character));
            if key.is_empty() {
                return None;
            }
            self.json.push_str(&quote(key));
        }
        self.eat(':').then_some(())?;
        self.json.push(':');
        self.value(depth, ParseContext::Member { has_quoted_key })
    }

    /// Copies a string. Its escapes are validated with the result.
    fn string(&mut self) -> Option<()> {
        let mut characters = self.rest.chars();
        let delimiter = characters.next()?;
        self.json.push('"');
        loop {
            match characters.next()? {
                character if character == delimiter => break,
                '\\' => match characters.next()? {
                    '\'' => self.json.push('\''),
                    escaped => self.json.extend(['\\', escaped]),
                },
                character @ ('"' | '\t' | '\n' | '\r') => self.json.extend(character.escape_default()),
                character => self.json.push(character),
            }
        }
        self.json.push('"');
        self.rest = characters.as_str();
        Some(())
    }

    fn unquoted_value(&mut self, context: ParseContext) -> Option<()> {
        let word = self.take_while(|character| !character.is_whitespace() && !",{}[]\"'".contains(character));
        let json = match context {
            ParseContext::Element => {
                let precedes_digit = self.rest.strip_prefix(',').is_some_and(starts_with_digit);
                self.has_adjacent_numbers |= precedes_digit && cell::lenient_number(word).is_some();
                // The second element of `[21,05]` is more likely a fraction.
                if word.strip_prefix('0').is_some_and(starts_with_digit) && !word.contains('.') {
                    return None;
                }
                scalar(word)?
            }
            // In `{a:1;b:2}`, the colon belongs to another member.
            ParseContext::Member { has_quoted_key: false } if word.contains(':') => return None,
            ParseContext::Member { .. } => {
                self.decimal_comma(word).or_else(|| scalar(word)).unwrap_or_else(|| quote(word))
            }
        };
        self.json.push_str(&json);
        Some(())
    }

    /// Reads the rest of a member's value such as `21,5`. Digits without a colon cannot be the next member.
    fn decimal_comma(&mut self, whole: &str) -> Option<String> {
        let tail = self.rest.strip_prefix(',')?;
        let rest = tail.trim_start_matches(|character: char| character.is_ascii_digit());
        let fraction = &tail[..tail.len() - rest.len()];
        if fraction.is_empty() || !rest.trim_start().starts_with([',', '}']) {
            return None;
        }
        let number = cell::lenient_number(&format!("{whole}.{fraction}"))?;
        self.rest = rest;
        self.has_decimal_comma = true;
        let may_group_thousands = fraction.len() == 3 && !number.trim_start_matches('-').starts_with('0');
        Some(if may_group_thousands { format!("\"{whole},{fraction}\"") } else { number })
    }

    /// Skips white space, and then `expected` if it is next.
    fn eat(&mut self, expected: char) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(expected).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|character| !accepts(character)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }
}

/// The JSON form of a number or a constant.
fn scalar(word: &str) -> Option<String> {
    let unsigned = word.strip_prefix('+').unwrap_or(word);
    match word.to_ascii_lowercase().as_str() {
        constant @ ("true" | "false" | "null") => Some(constant.to_owned()),
        "none" => Some("null".to_owned()),
        _ if cell::is_non_finite(unsigned) => Some(quote(unsigned)),
        _ => cell::lenient_number(word),
    }
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}
