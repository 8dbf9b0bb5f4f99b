//! XML elements of requests, and text that is safe in responses.
//!
//! Document types are refused, and names of properties must be ASCII.

use std::borrow::Cow;
use std::fmt::Display;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use filegrid_base::error::Error;
use quick_xml::events::{BytesStart, Event};
use quick_xml::name::ResolveResult;
use quick_xml::{NsReader, XmlVersion, escape};

/// Namespace of WebDAV.
pub(super) const DAV: &str = "DAV:";
/// Namespace of the prefix `xml`.
const XML: &str = "http://www.w3.org/XML/1998/namespace";
/// Namespace of declarations, which no name may have.
const XMLNS: &str = "http://www.w3.org/2000/xmlns/";
/// Maximum depth of elements: more than any client sends, and few enough for recursive functions.
const DEPTH_MAX_COUNT: usize = 64;
/// Maximum number of attributes of an element: they are compared with each other.
const ATTRIBUTES_MAX_COUNT: usize = 32;
/// Maximum length of all namespaces together, counted for each name that has them.
///
/// A short prefix may stand for a namespace as long as the whole body, and each element keeps its own copy.
const NAMESPACES_MAX_BYTES: usize = 256 << 10;

/// Name of an element or attribute with its namespace, which is empty if it has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct XmlName {
    pub(super) namespace: String,
    pub(super) local: String,
}

impl XmlName {
    /// Returns true for a name of WebDAV.
    pub(super) fn is(&self, local: &str) -> bool {
        self.namespace == DAV && self.local == local
    }
}

/// `{namespace}name`.
impl Display for XmlName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{{{}}}{}", self.namespace, self.local)
    }
}

/// An element with everything in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Element {
    pub(super) name: XmlName,
    attributes: Vec<(XmlName, String)>,
    content: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Node {
    Text(String),
    Element(Element),
}

impl Element {
    /// Parses a document. Declarations of entities are refused, comments are dropped.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] if the bytes are no well-formed XML with valid namespaces.
    pub(super) fn parse(body: &[u8]) -> Result<Self, Error> {
        let text = decode(body)?;
        let mut reader = NsReader::from_str(&text);
        let mut document = Document::default();
        loop {
            match reader.read_event().map_err(invalid)? {
                Event::Start(start) => document.open(read_start(&reader, &start)?)?,
                Event::Empty(start) => {
                    document.open(read_start(&reader, &start)?)?;
                    document.close();
                }
                Event::End(_) => document.close(),
                Event::Text(text) => document.add_text(&text.xml10_content())?,
                Event::CData(text) => document.add_text(&text.xml10_content())?,
                Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(invalid)? {
                    Some(letter) => document.add_text(letter.encode_utf8(&mut [0; 4]))?,
                    None => {
                        let text = escape::resolve_predefined_entity(&reference);
                        document.add_text(text.ok_or_else(|| invalid("it has an unknown entity"))?)?;
                    }
                },
                Event::Comment(_) | Event::PI(_) | Event::Decl(_) => {}
                Event::DocType(_) => return Err(invalid("it has a document type")),
                Event::Eof => break,
            }
        }
        match document.root {
            Some(root) if document.open.is_empty() => Ok(root),
            _ => Err(invalid("an element is missing or has no end")),
        }
    }

    /// Returns the elements in this one.
    pub(super) fn children(&self) -> impl Iterator<Item = &Self> {
        self.content.iter().filter_map(|node| match node {
            Node::Element(element) => Some(element),
            Node::Text(_) => None,
        })
    }

    /// Returns the first element of WebDAV with this name.
    pub(super) fn child(&self, local: &str) -> Option<&Self> {
        self.children().find(|child| child.name.is(local))
    }

    /// Returns the text directly in this element.
    pub(super) fn text(&self) -> String {
        let texts = self.content.iter().filter_map(|node| match node {
            Node::Text(text) => Some(text.as_str()),
            Node::Element(_) => None,
        });
        texts.collect()
    }

    /// Returns the language of the element; `None` if it sets none.
    pub(super) fn language(&self) -> Option<&str> {
        let mut attributes = self.attributes.iter();
        let language = attributes.find(|(name, _)| name.namespace == XML && name.local == "lang");
        language.map(|(_, value)| value.as_str())
    }

    /// Sets the language that the element inherits, unless it has one of its own.
    pub(super) fn inherit_language(&mut self, language: &str) {
        if self.language().is_none() {
            let name = XmlName {
                namespace: XML.to_owned(),
                local: "lang".to_owned(),
            };
            self.attributes.push((name, language.to_owned()));
        }
    }

    /// Returns the element as XML that depends on no declaration of a namespace around it.
    pub(super) fn to_xml(&self) -> String {
        let mut out = String::new();
        self.write("", &mut out);
        out
    }

    /// Returns an element with the same name and nothing in it.
    pub(super) fn to_empty_xml(&self) -> String {
        let mut out = String::new();
        push_empty(&self.name.namespace, &self.name.local, &mut out);
        out
    }

    /// Appends the element at a place with a default namespace.
    fn write(&self, default: &str, out: &mut String) {
        let XmlName { namespace, local } = &self.name;
        out.push('<');
        out.push_str(local);
        if namespace != default {
            write_attribute("xmlns", namespace, out);
        }
        for (number, (name, value)) in self.attributes.iter().enumerate() {
            match name.namespace.as_str() {
                "" => write_attribute(&name.local, value, out),
                XML => write_attribute(&format!("xml:{}", name.local), value, out),
                namespace => {
                    write_attribute(&format!("xmlns:a{number}"), namespace, out);
                    write_attribute(&format!("a{number}:{}", name.local), value, out);
                }
            }
        }
        if self.content.is_empty() {
            out.push_str("/>");
            return;
        }
        out.push('>');
        for node in &self.content {
            match node {
                Node::Text(text) => push_escaped(text, out),
                Node::Element(element) => element.write(namespace, out),
            }
        }
        out.push_str("</");
        out.push_str(local);
        out.push('>');
    }
}

/// Document that is being parsed.
#[derive(Default)]
struct Document {
    /// Elements without their end, the outermost first.
    open: Vec<Element>,
    root: Option<Element>,
    /// Length of the namespaces of all names so far.
    namespace_bytes: usize,
}

impl Document {
    fn open(&mut self, element: Element) -> Result<(), Error> {
        if self.root.is_some() || self.open.len() >= DEPTH_MAX_COUNT {
            return Err(invalid("it has too many levels, or several elements at the top"));
        }
        let attributes = element.attributes.iter().map(|(name, _)| name);
        let names = attributes.chain([&element.name]);
        self.namespace_bytes += names.map(|name| name.namespace.len()).sum::<usize>();
        if self.namespace_bytes > NAMESPACES_MAX_BYTES {
            return Err(invalid("its namespaces are too long"));
        }
        self.open.push(element);
        Ok(())
    }

    fn close(&mut self) {
        let Some(element) = self.open.pop() else { return };
        match self.open.last_mut() {
            Some(above) => above.content.push(Node::Element(element)),
            None => self.root = Some(element),
        }
    }

    fn add_text(&mut self, text: &str) -> Result<(), Error> {
        if !text.chars().all(is_xml_character) {
            return Err(invalid("it has a control character"));
        }
        match self.open.last_mut() {
            _ if text.is_empty() => {}
            Some(element) => match element.content.last_mut() {
                Some(Node::Text(before)) => before.push_str(text),
                _ => element.content.push(Node::Text(text.to_owned())),
            },
            None if text.trim_ascii().is_empty() => {}
            None => return Err(invalid("it has text outside of elements")),
        }
        Ok(())
    }
}

/// Decodes a document by its first bytes, or by its declaration (XML 1.0 appendix F).
fn decode(body: &[u8]) -> Result<Cow<'_, str>, Error> {
    let (encoding, mark_bytes) = Encoding::for_bom(body).unwrap_or_else(|| match body {
        [b'<', 0, ..] => (UTF_16LE, 0),
        [0, b'<', ..] => (UTF_16BE, 0),
        // A declaration that can be read as ASCII is not UTF-16, whatever it says.
        _ => (
            declared_encoding(body).map_or(UTF_8, Encoding::output_encoding),
            0,
        ),
    });
    let text = encoding
        .decode_without_bom_handling_and_without_replacement(body.get(mark_bytes..).unwrap_or_default());
    text.ok_or_else(|| invalid(format!("it is not {}", encoding.name())))
}

fn declared_encoding(body: &[u8]) -> Option<&'static Encoding> {
    let declaration = body.strip_prefix(b"<?xml")?.split(|byte| *byte == b'>').next()?;
    let (_, rest) = std::str::from_utf8(declaration).ok()?.split_once("encoding")?;
    Encoding::for_label(rest.split(['"', '\'']).nth(1)?.as_bytes())
}

fn read_start(reader: &NsReader<&[u8]>, start: &BytesStart<'_>) -> Result<Element, Error> {
    let resolver = reader.resolver();
    let (namespace, local) = resolver.resolve_element(start.name());
    let name = new_name(namespace, local.into_inner())?;
    if name.namespace == XML {
        return Err(invalid("an element has the prefix xml"));
    }
    let mut attributes: Vec<(XmlName, String)> = Vec::new();
    for attribute in start.attributes() {
        let attribute = attribute.map_err(invalid)?;
        if attribute.key.as_namespace_binding().is_some() {
            continue;
        }
        let (namespace, local) = resolver.resolve_attribute(attribute.key);
        let value = attribute
            .normalized_value(XmlVersion::Implicit1_0)
            .map_err(invalid)?;
        if !value.chars().all(is_xml_character) {
            return Err(invalid("it has a control character"));
        }
        let name = new_name(namespace, local.into_inner())?;
        // Two prefixes may stand for the same namespace.
        if attributes.len() >= ATTRIBUTES_MAX_COUNT || attributes.iter().any(|(known, _)| *known == name) {
            return Err(invalid("an element has too many attributes, or one twice"));
        }
        attributes.push((name, value.into_owned()));
    }
    Ok(Element {
        name,
        attributes,
        content: Vec::new(),
    })
}

fn new_name(namespace: ResolveResult<'_>, local: &str) -> Result<XmlName, Error> {
    let namespace = match namespace {
        ResolveResult::Unbound => String::new(),
        ResolveResult::Bound(namespace) => escape::unescape(namespace.into_inner())
            .map_err(invalid)?
            .into_owned(),
        ResolveResult::Unknown(prefix) => {
            return Err(invalid(format!("the prefix {prefix} has no namespace")));
        }
    };
    // Parsers disagree about other letters, and one bad name would make a whole listing unreadable.
    let is_first = |letter: char| letter.is_ascii_alphabetic() || letter == '_';
    let is_other = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.');
    if namespace == XMLNS || !local.starts_with(is_first) || !local.chars().all(is_other) {
        return Err(invalid(format!("{local:?} cannot be used as a name")));
    }
    Ok(XmlName {
        namespace,
        local: local.to_owned(),
    })
}

fn invalid(reason: impl Display) -> Error {
    Error::BadRequest(format!("the body is no XML that WebDAV can use: {reason}"))
}

/// Returns true if XML documents may contain a character (XML 1.0 §2.2).
fn is_xml_character(letter: char) -> bool {
    !matches!(letter, '\0'..='\u{8}' | '\u{b}' | '\u{c}' | '\u{e}'..='\u{1f}' | '\u{fffe}' | '\u{ffff}')
}

/// Appends an element without content.
pub(super) fn push_empty(namespace: &str, local: &str, out: &mut String) {
    out.push('<');
    out.push_str(local);
    write_attribute("xmlns", namespace, out);
    out.push_str("/>");
}

fn write_attribute(name: &str, value: &str, out: &mut String) {
    out.push(' ');
    out.push_str(name);
    out.push_str("=\"");
    push_escaped(value, out);
    out.push('"');
}

/// Appends a text for an element or attribute. Names of files may have characters that XML forbids.
pub(super) fn push_escaped(text: &str, out: &mut String) {
    for letter in text.chars() {
        match letter {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\t' => out.push_str("&#9;"),
            '\n' => out.push_str("&#10;"),
            '\r' => out.push_str("&#13;"),
            letter if is_xml_character(letter) => out.push(letter),
            _ => out.push(char::REPLACEMENT_CHARACTER),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn elements_keep_their_meaning_without_their_surroundings() {
        let text = "<?xml version='1.0'?>\n<d:a xmlns:d='DAV:' xmlns='urn:x' xml:lang='de'>\
            <b c='1&amp;2' d:e='f'>g&#65536;<![CDATA[<h>]]></b><!-- i --><j xmlns=''/></d:a>\n";
        let element = Element::parse(text.as_bytes()).unwrap();
        assert!(element.name.is("a") && element.language() == Some("de"));
        let children: Vec<_> = element.children().map(|child| child.name.to_string()).collect();
        assert_eq!(children, ["{urn:x}b", "{}j"]);
        let first = element.children().next().unwrap();
        assert_eq!(first.text(), "g\u{10000}<h>");
        assert_eq!(
            first.to_xml(),
            "<b xmlns=\"urn:x\" c=\"1&amp;2\" xmlns:a1=\"DAV:\" a1:e=\"f\">g\u{10000}&lt;h&gt;</b>"
        );
        assert_eq!(Element::parse(element.to_xml().as_bytes()).unwrap(), element);
    }

    #[test]
    fn invalid_documents_are_refused() {
        for text in [
            "",
            "text",
            "<foo>",
            "<a/><b/>",
            "<a></b>",
            "<a>&unknown;</a>",
            "<a>&#1;</a>",
            "<!DOCTYPE a><a/>",
            "<x:a/>",
            // The case of litmus: a prefix cannot be without a namespace.
            "<D:propfind xmlns:D=\"DAV:\"><D:prop><bar:foo xmlns:bar=\"\"/></D:prop></D:propfind>",
            "<a b='1' b='2'/>",
            "<a xmlns:x='u' xmlns:y='u' x:b='1' y:b='2'/>",
            "<xml:a/>",
            "<xmlns:a/>",
            "<é/>",
            "<a\"/>",
        ] {
            assert!(Element::parse(text.as_bytes()).is_err(), "{text}");
        }
        assert!(Element::parse(b"<a>\xff</a>").is_err());
        let deep = "<a>".repeat(DEPTH_MAX_COUNT + 1) + &"</a>".repeat(DEPTH_MAX_COUNT + 1);
        assert!(Element::parse(deep.as_bytes()).is_err());
    }

    #[test]
    fn prefixes_cannot_make_a_document_long() {
        let document = |length: usize, names: &str| {
            let namespace = "n".repeat(length);
            Element::parse(format!("<a xmlns:p='{namespace}'>{}</a>", names.repeat(2000)).as_bytes())
        };
        for names in ["<p:b/>", "<b p:c=''/>"] {
            assert!(document(100, names).is_ok(), "{names}");
            assert!(document(30_000, names).is_err(), "{names}");
        }
    }

    proptest! {
        #[test]
        fn no_text_upsets_the_parser(text in "[<>/a:x=' \"&;!\\[\\]?-]{0,40}") {
            if let Ok(element) = Element::parse(text.as_bytes()) {
                prop_assert!(Element::parse(element.to_xml().as_bytes()).is_ok());
            }
        }

        #[test]
        fn any_text_can_be_sent(text in any::<String>()) {
            let mut out = "<a b=\"".to_owned();
            push_escaped(&text, &mut out);
            out.push_str("\">");
            push_escaped(&text, &mut out);
            out.push_str("</a>");
            prop_assert!(Element::parse(out.as_bytes()).is_ok());
        }
    }
}
