//! Doc comments as HTML. Their text stays text: raw HTML is escaped, links lead only to the web, and no image loads.

use pulldown_cmark::{BrokenLink, CodeBlockKind, CowStr, Event, Options, Parser, Tag, TagEnd};

use super::escape;

/// The HTML of a doc comment, which is in Markdown.
pub(super) fn prose(docs: &str) -> String {
    let parser = Parser::new_with_broken_link_callback(docs, Options::empty(), Some(link_to_item));
    // For each open link, whether it has an element. An autolink can be inside of another link.
    let mut links = Vec::new();
    let events = parser.filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. }) => {
            let is_shown = is_web(&dest_url);
            links.push(is_shown);
            is_shown.then(|| html(format!("<a href=\"{}\" rel=\"noreferrer\">", escape(&dest_url))))
        }
        Event::End(TagEnd::Link) => links.pop()?.then(|| html("</a>")),
        other => for_page(other),
    });
    let mut out = String::new();
    pulldown_cmark::html::push_html(&mut out, events);
    out.truncate(out.trim_end().len());
    out
}

/// What the page shows for an event other than a link.
fn for_page(event: Event<'_>) -> Option<Event<'_>> {
    Some(match event {
        Event::Html(text) | Event::InlineHtml(text) => Event::Text(text),
        Event::Start(Tag::HtmlBlock) => Event::Start(Tag::Paragraph),
        Event::End(TagEnd::HtmlBlock) => Event::End(TagEnd::Paragraph),
        // Its description remains, as text.
        Event::Start(Tag::Image { .. }) | Event::End(TagEnd::Image) => return None,
        // Real headings would disturb the outline of the page.
        Event::Start(Tag::Heading { .. }) => html("<p class=\"heading\">"),
        Event::End(TagEnd::Heading(_)) => Event::End(TagEnd::Paragraph),
        // The language would become a class, and the page has no use for it.
        Event::Start(Tag::CodeBlock(_)) => Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)),
        Event::SoftBreak => Event::Text(" ".into()),
        other => other,
    })
}

fn html<'a>(markup: impl Into<CowStr<'a>>) -> Event<'a> {
    Event::InlineHtml(markup.into())
}

/// Makes ``[`Name`]`` a link without a target, so that its brackets go. It names an item of the source.
fn link_to_item(link: BrokenLink<'_>) -> Option<(CowStr<'_>, CowStr<'_>)> {
    let is_item = link.reference.starts_with('`') && link.reference.ends_with('`');
    is_item.then(|| ("".into(), "".into()))
}

/// Whether a link is one that a page may follow: no scripts. `../` is the root of the server that has the page.
fn is_web(url: &str) -> bool {
    let is_allowed = url == "../" || url.starts_with("https://") || url.starts_with("http://");
    is_allowed && !url.contains(char::is_whitespace)
}

#[cfg(test)]
mod tests {
    use super::prose;

    #[track_caller]
    fn check(docs: &str, expected: &str) {
        assert_eq!(prose(docs).replace('\n', ""), expected);
    }

    #[test]
    fn paragraphs_lists_headings_and_code() {
        check("One\nline.\n\nTwo.", "<p>One line.</p><p>Two.</p>");
        check("Of:\n- a\n  b\n- c\n\nEnd.", "<p>Of:</p><ul><li>a b</li><li>c</li></ul><p>End.</p>");
        check("1. a\n2. b", "<ol><li>a</li><li>b</li></ol>");
        check("# Errors\nFails.", "<p class=\"heading\">Errors</p><p>Fails.</p>");
        check("```json\n<a>\n```\nB.", "<pre><code>&lt;a&gt;</code></pre><p>B.</p>");
    }

    #[test]
    fn marks_inside_of_lines() {
        check("`a<b>` **b** *c* 2 * 3", "<p><code>a&lt;b&gt;</code> <strong>b</strong> <em>c</em> 2 * 3</p>");
        check("[x](https://e.org/a?b&c)", "<p><a href=\"https://e.org/a?b&amp;c\" rel=\"noreferrer\">x</a></p>");
        check("[`Name`] [`Name`](crate::Name) [0, 1] é*", "<p><code>Name</code> <code>Name</code> [0, 1] é*</p>");
    }

    #[test]
    fn nothing_comes_through_as_html() {
        check("<script>alert(1)</script>", "<p>&lt;script&gt;alert(1)&lt;/script&gt;</p>");
        check("[x](javascript:alert(1))", "<p>x</p>");
        check("[x](JAVA&#115;cript:a) <data:text/html,a> <a@e.org>", "<p>x data:text/html,a a@e.org</p>");
        check("[x][y]\n\n[y]: //e.org", "<p>x</p>");
        check("a <img src=x onerror=y> Vec<T>", "<p>a &lt;img src=x onerror=y&gt; Vec&lt;T&gt;</p>");
        check("![a <b>](https://e.org/a.png)", "<p>a &lt;b&gt;</p>");
        check("```\"><i>\na\n```", "<pre><code>a</code></pre>");
        check("[x](https://a\"onclick=1)", "<p><a href=\"https://a&quot;onclick=1\" rel=\"noreferrer\">x</a></p>");
        check("**`<b>`** *<i>*", "<p><strong><code>&lt;b&gt;</code></strong> <em>&lt;i&gt;</em></p>");
    }
}
