//! Topics that differ from client to client: `floor/{n/50}/sensor/{n}`.

use std::fmt::Write as _;

/// A topic template with numeric placeholders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TopicTemplate(Vec<TemplatePart>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum TemplatePart {
    Text(String),
    /// The client's number among those of its kind, from 0.
    Number,
    /// The client's number divided by this value.
    Quotient(u64),
    /// The client's number modulo this value.
    Remainder(u64),
    /// The number of the client's site, from 1.
    Site,
}

impl TopicTemplate {
    /// Parses a topic template.
    ///
    /// # Errors
    /// If a placeholder is invalid.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            pieces.push(TemplatePart::Text(before.to_owned()));
            let piece = after
                .split_once('}')
                .and_then(|(placeholder, after)| Some((TemplatePart::parse(placeholder)?, after)));
            let Some((piece, after)) = piece else {
                return Err(format!(
                    "'{text}' has an unknown placeholder; use {{n}}, {{site}}, {{n/10}} or {{n%10}} (with \
                     any number)"
                ));
            };
            pieces.push(piece);
            rest = after;
        }
        pieces.push(TemplatePart::Text(rest.to_owned()));
        Ok(TopicTemplate(pieces))
    }

    /// The topic of the client with this number, at this site.
    pub(crate) fn of(&self, number: u64, site: u32) -> String {
        let mut text = String::new();
        for piece in &self.0 {
            // Writing to a string cannot fail.
            let _ = match piece {
                TemplatePart::Text(piece) => text.write_str(piece),
                TemplatePart::Number => write!(text, "{number}"),
                TemplatePart::Quotient(by) => write!(text, "{}", number / by),
                TemplatePart::Remainder(by) => write!(text, "{}", number % by),
                TemplatePart::Site => write!(text, "{site}"),
            };
        }
        text
    }

    /// One filter for all clients at this site: it has `+` for each level with a client's number, and no share name.
    pub(crate) fn for_all_at(&self, site: u32) -> String {
        // No topic contains U+0000, so it can stand for a number.
        let unnumbered = |part: &TemplatePart| match part {
            TemplatePart::Text(_) | TemplatePart::Site => part.clone(),
            _ => TemplatePart::Text("\0".to_owned()),
        };
        let text = TopicTemplate(self.0.iter().map(unnumbered).collect()).of(0, site);
        let levels = text.split('/').skip(if text.starts_with("$share/") { 2 } else { 0 });
        Vec::from_iter(levels.map(|level| if level.contains('\0') { "+" } else { level })).join("/")
    }
}

impl TemplatePart {
    fn parse(placeholder: &str) -> Option<Self> {
        let by = |digits: &str| digits.parse().ok().filter(|by| *by > 0);
        match placeholder {
            "n" => Some(TemplatePart::Number),
            "site" => Some(TemplatePart::Site),
            _ => match placeholder.strip_prefix("n/") {
                Some(digits) => by(digits).map(TemplatePart::Quotient),
                None => by(placeholder.strip_prefix("n%")?).map(TemplatePart::Remainder),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TopicTemplate;

    #[test]
    fn each_client_has_its_own_topic() {
        let topic = TopicTemplate::parse("site/{site}/floor/{n/50}/{n%50}/{n}").expect("sound");
        assert_eq!(topic.of(120, 3), "site/3/floor/2/20/120");
        assert_eq!(topic.for_all_at(3), "site/3/floor/+/+/+");
        assert_eq!(TopicTemplate::parse("$share/g{n}/a/s{n}/#").expect("sound").for_all_at(1), "a/+/#");
        assert_eq!(TopicTemplate::parse("plain").expect("sound").of(1, 1), "plain");
        for wrong in ["{", "{m}", "{n/0}", "{n%}", "a{n"] {
            assert!(TopicTemplate::parse(wrong).expect_err(wrong).contains("{n/10}"));
        }
    }
}
