//! Streams the elements of an XML part, within bounds.

use std::io::{BufReader, Read, Take};

use anyhow::{Context, bail, ensure};
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use super::DAMAGED;

/// The limit for a tag or a cell's text. Excel allows 32,767 characters.
const MAX_TEXT_BYTES: usize = 16 << 20;
const MAX_DEPTH: usize = 100;
const TOO_LONG: &str = "the workbook has a text that is longer than the limit of 16 MiB";

/// The depth of a part itself, around its root element.
pub(super) const PART: usize = 0;

/// An element that has been opened.
pub(super) struct Element {
    tag: BytesStart<'static>,
    pub depth: usize,
}

impl Element {
    /// Returns the name without its namespace's prefix.
    pub(super) fn name(&self) -> &str {
        unprefixed(self.tag.name().0)
    }

    pub(super) fn attribute(&self, name: &str) -> anyhow::Result<Option<String>> {
        for attribute in self.tag.attributes().with_checks(false) {
            let attribute = attribute.context(DAMAGED)?;
            if unprefixed(attribute.key.0) == name && !attribute.key.0.starts_with("xmlns") {
                let value = attribute.normalized_value(XmlVersion::Implicit1_0).context(DAMAGED)?;
                return Ok(Some(value.into_owned()));
            }
        }
        Ok(None)
    }

    pub(super) fn number(&self, name: &str) -> anyhow::Result<Option<usize>> {
        self.attribute(name)?.map(|text| text.parse().context(DAMAGED)).transpose()
    }

    pub(super) fn flag(&self, name: &str) -> anyhow::Result<bool> {
        Ok(matches!(self.attribute(name)?.as_deref(), Some("1" | "true")))
    }
}

fn unprefixed(name: &str) -> &str {
    name.split_once(':').map_or(name, |(_, local)| local)
}

pub(super) struct Xml<'a> {
    reader: Reader<BufReader<Take<Box<dyn Read + 'a>>>>,
    buffer: Vec<u8>,
    depth: usize,
}

impl<'a> Xml<'a> {
    pub(super) fn new(part: Box<dyn Read + 'a>) -> Self {
        let mut reader = Reader::from_reader(BufReader::new(part.take(0)));
        reader.config_mut().expand_empty_elements = true;
        Xml { reader, buffer: Vec::new(), depth: PART }
    }

    /// Returns the next element at any level inside the one at `depth`, or `None` at its end.
    pub(super) fn next_in(&mut self, depth: usize) -> anyhow::Result<Option<Element>> {
        self.advance(depth, None)
    }

    /// Skips the rest of an element.
    pub(super) fn skip(&mut self, element: &Element) -> anyhow::Result<()> {
        while self.next_in(element.depth)?.is_some() {}
        Ok(())
    }

    /// Returns the text of an element that has just been opened.
    pub(super) fn text(&mut self, element: &Element) -> anyhow::Result<String> {
        let mut text = String::new();
        while self.advance(element.depth, Some(&mut text))?.is_some() {}
        Ok(text)
    }

    /// Returns the text of a string's runs, without their phonetic guides.
    pub(super) fn rich_text(&mut self, string: &Element) -> anyhow::Result<String> {
        let mut text = String::new();
        while let Some(element) = self.next_in(string.depth)? {
            match element.name() {
                "t" => text.push_str(&unescaped(&self.text(&element)?)?),
                "rPh" => self.skip(&element)?,
                _ => {}
            }
            ensure!(text.len() <= MAX_TEXT_BYTES, TOO_LONG);
        }
        Ok(text)
    }

    fn advance(
        &mut self,
        depth: usize,
        mut text: Option<&mut String>,
    ) -> anyhow::Result<Option<Element>> {
        while self.depth >= depth {
            // The library buffers each tag and text whole.
            self.reader.get_mut().get_mut().set_limit(MAX_TEXT_BYTES as u64);
            self.buffer.clear();
            let event = self.reader.read_event_into(&mut self.buffer);
            ensure!(self.reader.get_ref().get_ref().limit() > 0, TOO_LONG);
            match (event.context(DAMAGED)?, text.as_deref_mut()) {
                (Event::Start(tag), _) => {
                    self.depth += 1;
                    ensure!(self.depth <= MAX_DEPTH, DAMAGED);
                    return Ok(Some(Element { tag: tag.into_owned(), depth: self.depth }));
                }
                (Event::End(_), _) => self.depth = self.depth.checked_sub(1).context(DAMAGED)?,
                (Event::Eof, _) if self.depth == PART => break,
                (Event::Eof, _) => bail!(DAMAGED),
                (Event::Text(part), Some(text)) => text.push_str(&part.xml10_content()),
                (Event::CData(part), Some(text)) => text.push_str(&part.xml10_content()),
                (Event::GeneralRef(name), Some(text)) => {
                    match name.resolve_char_ref().context(DAMAGED)? {
                        Some(character) => text.push(character),
                        None => text.push_str(
                            quick_xml::escape::resolve_xml_entity(&name).context(DAMAGED)?,
                        ),
                    }
                }
                _ => {}
            }
            ensure!(text.as_ref().is_none_or(|text| text.len() <= MAX_TEXT_BYTES), TOO_LONG);
        }
        Ok(None)
    }
}

/// Decodes the escapes such as `_x000D_` with which workbooks write what XML cannot hold.
pub(super) fn unescaped(text: &str) -> anyhow::Result<String> {
    if !text.contains("_x") {
        return Ok(text.to_owned());
    }
    let mut units = Vec::<u16>::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("_x") {
        units.extend(before.encode_utf16());
        let digits = after.get(..5).and_then(|it| it.strip_suffix('_'));
        rest = match digits.filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            Some(digits) => {
                units.push(u16::from_str_radix(digits, 16)?);
                &after[5..]
            }
            None => {
                units.extend("_x".encode_utf16());
                after
            }
        };
    }
    units.extend(rest.encode_utf16());
    String::from_utf16(&units).context(DAMAGED)
}
