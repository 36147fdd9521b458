//! Builds HTML safely. Only `&'static str` values are written as markup, and all other text is
//! escaped.

use metastore_settings::escape_unprintable;

#[derive(Default)]
pub(super) struct Markup(String);

impl Markup {
    /// Appends constant markup without escaping it.
    pub(super) fn raw(&mut self, markup: &'static str) -> &mut Self {
        self.0.push_str(markup);
        self
    }

    /// Appends escaped text. Invisible characters, such as those that change the direction of
    /// writing, become escape sequences like `\u{202e}`.
    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        for letter in escape_unprintable(text).chars() {
            match letter {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\'' => self.0.push_str("&#39;"),
                letter => self.0.push(letter),
            }
        }
        self
    }

    /// Appends an attribute with an escaped value to the start tag that is being written.
    pub(super) fn attribute(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.raw(" ").raw(name).raw("=\"").text(value).raw("\"")
    }

    /// Appends a complete start tag, whose attribute values are escaped.
    pub(super) fn start_tag(
        &mut self,
        tag: &'static str,
        attributes: &[(&'static str, &str)],
    ) -> &mut Self {
        self.raw("<").raw(tag);
        for &(name, value) in attributes {
            self.attribute(name, value);
        }
        self.raw(">")
    }

    /// Appends the escaped `text` between two pieces of constant markup.
    pub(super) fn element(
        &mut self,
        begin: &'static str,
        text: &str,
        end: &'static str,
    ) -> &mut Self {
        self.raw(begin).text(text).raw(end)
    }

    pub(super) fn finish(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_never_becomes_markup() {
        let mut markup = Markup::default();
        markup.raw("<p").attribute("title", "\"' onload=x").raw(">");
        markup.element("<b>", "<script>&\u{202e}\n", "</b>");
        assert_eq!(
            markup.finish(),
            "<p title=\"&quot;&#39; onload=x\"><b>&lt;script&gt;&amp;\\u{202e}\\n</b>"
        );
    }
}
