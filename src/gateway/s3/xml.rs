//! The XML of S3: elements with either text or other elements.

use crate::limits::s3::{XML_DEPTH_MAX, XML_ELEMENTS_MAX};
use crate::ops::s3::{Code, Error};
use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::Event;
use std::fmt::{self, Display, Write};

pub(super) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// A parsed element. Namespaces and attributes are dropped.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Element {
    /// The element's name, without a namespace prefix.
    pub name: String,
    /// The text directly inside the element, with all whitespace.
    pub text: String,
    /// The elements within it.
    pub children: Vec<Element>,
}

/// A document that is being written. Text is always escaped.
#[derive(Debug)]
pub struct Xml {
    root: &'static str,
    text: String,
}

impl Element {
    /// Parses a document whose root has this name. It may have no DTD, and so no entities of its own.
    ///
    /// # Errors
    /// `MalformedXML`, also beyond the limits on nesting and on the number of elements.
    pub fn parse(document: &[u8], root: &str) -> Result<Element, Error> {
        let text = str::from_utf8(document).map_err(|_| malformed("it is not UTF-8"))?;
        let mut reader = Reader::from_str(text.trim_start_matches('\u{feff}'));
        reader.config_mut().expand_empty_elements = true;

        // The first stands for the document.
        let mut open = vec![Element::default()];
        let mut elements = 0;
        loop {
            let event = reader.read_event().map_err(malformed)?;
            let current = open.last_mut().expect("the reader matches each end tag with a start");
            match event {
                Event::Start(start) => {
                    elements += 1;
                    if open.len() > XML_DEPTH_MAX || elements > XML_ELEMENTS_MAX {
                        return Err(malformed(format!("it may have {XML_ELEMENTS_MAX} elements in {XML_DEPTH_MAX} levels")));
                    }
                    open.push(Element { name: start.local_name().into_inner().to_string(), ..Element::default() });
                }
                Event::End(_) => {
                    let ended = std::mem::take(current);
                    open.pop();
                    open.last_mut().ok_or_else(|| malformed("an end tag has no start"))?.children.push(ended);
                }
                Event::Text(text) => current.text += &text.xml10_content(),
                Event::CData(text) => current.text += &text.xml10_content(),
                // A key may contain NUL, which the reader refuses, unlike the other control characters.
                Event::GeneralRef(reference) if matches!(&*reference, "#0" | "#x0") => current.text.push('\0'),
                Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(malformed)? {
                    Some(character) => current.text.push(character),
                    None => current.text += resolve_xml_entity(&reference).ok_or_else(|| malformed("it has an unknown entity"))?,
                },
                Event::DocType(_) => return Err(malformed("it has a DTD")),
                Event::Empty(_) | Event::Comment(_) | Event::Decl(_) | Event::PI(_) => {}
                Event::Eof => break,
            }
        }

        match &mut open[..] {
            [Element { text, children, .. }] if text.trim().is_empty() && matches!(&children[..], [only] if only.name == root) => {
                Ok(children.remove(0))
            }
            _ => Err(malformed(format!("it must be one complete {root} element"))),
        }
    }

    /// The text of an element that has no children.
    pub(super) fn into_text(self) -> Result<String, Error> {
        if self.children.is_empty() { Ok(self.text) } else { Err(malformed(format!("{} may hold only text", self.name))) }
    }

    /// Removes the children with this name.
    pub(super) fn take_all(&mut self, name: &str) -> Vec<Element> {
        self.children.extract_if(.., |child| child.name == name).collect()
    }

    /// Removes the child with this name, if there is one, and returns its text.
    pub(super) fn take(&mut self, name: &str) -> Result<Option<String>, Error> {
        self.take_child(name)?.map(Element::into_text).transpose()
    }

    /// Removes the child with this name, if there is one. It may hold only elements.
    pub(super) fn take_group(&mut self, name: &str) -> Result<Option<Element>, Error> {
        match self.take_child(name)? {
            Some(child) if !child.text.trim().is_empty() => Err(malformed(format!("{name} may hold only elements"))),
            child => Ok(child),
        }
    }

    fn take_child(&mut self, name: &str) -> Result<Option<Element>, Error> {
        let mut children = self.take_all(name);
        if children.len() > 1 {
            return Err(malformed(format!("{} has more than one {name}", self.name)));
        }
        Ok(children.pop())
    }

    pub(super) fn require(&mut self, name: &str) -> Result<String, Error> {
        self.take(name)?.ok_or_else(|| malformed(format!("{} has no {name}", self.name)))
    }

    /// Fails if a child has not been taken.
    pub(super) fn finish(&self) -> Result<(), Error> {
        self.children.first().map_or(Ok(()), |child| Err(malformed(format!("{} in {} is not supported", child.name, self.name))))
    }
}

pub(super) fn malformed(reason: impl Display) -> Error {
    let reason: String = reason.to_string().chars().take(200).collect();
    Code::MalformedXML.because(format!("the XML body is invalid: {reason}"))
}

impl Xml {
    /// Starts a document.
    pub fn new(root: &'static str) -> Xml {
        // Clients recognize an error only without a namespace.
        Xml { root, text: if root == "Error" { format!("<{root}>") } else { format!("<{root} xmlns=\"{NAMESPACE}\">") } }
    }

    /// Adds an element with text.
    pub fn field(&mut self, name: &str, value: impl Display) -> &mut Xml {
        self.group(name, |xml| xml.content(value))
    }

    pub(super) fn optional(&mut self, name: &str, value: Option<impl Display>) -> &mut Xml {
        if let Some(value) = value { self.field(name, value) } else { self }
    }

    /// Adds an element with the contents that `fill` adds. Attributes may follow its name.
    pub(super) fn group(&mut self, name: &str, fill: impl FnOnce(&mut Xml) -> &mut Xml) -> &mut Xml {
        self.text.extend(["<", name, ">"]);
        fill(self);
        self.text.extend(["</", name.split(' ').next().unwrap_or(name), ">"]);
        self
    }

    pub(super) fn content(&mut self, value: impl Display) -> &mut Xml {
        write!(Escaped(&mut self.text), "{value}").expect("writing to a string succeeds");
        self
    }

    /// The root element, without a declaration.
    pub fn finish(mut self) -> String {
        self.text.extend(["</", self.root, ">"]);
        self.text
    }
}

struct Escaped<'a>(&'a mut String);

impl Write for Escaped<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            match character {
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '&' => self.0.push_str("&amp;"),
                '"' => self.0.push_str("&quot;"),
                // A parser would normalize line ends. XML 1.0 has no other control characters, hence `encoding-type=url`.
                '\0'..' ' => write!(self.0, "&#x{:x};", u32::from(character))?,
                _ => self.0.push(character),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vclock::testing::check;
    use proptest::prelude::*;

    #[test]
    fn any_text_stays_text() {
        check("XML text", 2_000, "([\x00-~]|]]>|&amp;|<a>|\r\n|\\PC){0,20}", |text| {
            let mut xml = Xml::new("Root");
            xml.field("Key", &text);
            let mut root = Element::parse(xml.finish().as_bytes(), "Root").unwrap();
            prop_assert_eq!((root.require("Key").unwrap(), root.finish()), (text, Ok(())));
            Ok(())
        });
    }

    #[test]
    fn prefixes_comments_and_character_data_are_understood() {
        let document = "\u{feff}<?xml version='1.0'?>\n<s:A xmlns:s='x'><!-- c --><s:B> a&#38;<![CDATA[<b>]]> </s:B><C/></s:A>\n";
        let mut root = Element::parse(document.as_bytes(), "A").unwrap();
        assert_eq!(root.require("B").unwrap(), " a&<b> ");
        assert_eq!(root.finish().unwrap_err().code, Code::MalformedXML);
    }

    #[test]
    fn incomplete_ambiguous_and_expensive_documents_are_refused() {
        let deep = "<A>".repeat(XML_DEPTH_MAX + 1) + &"</A>".repeat(XML_DEPTH_MAX + 1);
        let wide = format!("<A>{}</A>", "<B/>".repeat(XML_ELEMENTS_MAX));
        let with_entity = "<!DOCTYPE A [<!ENTITY e 'x'>]><A>&e;</A>";
        for document in
            ["", "<A>", "</A>", "<A></B>", "<B/>", "<A/><A/>", "<A/>x", "<A>&e;</A>", "<A>&</A>", with_entity, &deep, &wide]
        {
            assert_eq!(
                Element::parse(document.as_bytes(), "A").map_err(|error| error.code),
                Err(Code::MalformedXML),
                "{document:.30}"
            );
        }
    }
}
