//! `ts_headline`: selects the excerpts of a text that match a query best, and marks the matches.
//!
//! A *cover* is a run of tokens that starts at a match and just satisfies the query. Excerpts are
//! covers that were extended or cut to the requested number of words.

use std::cmp::Reverse;

use sql_values::error::SqlResult;
use sql_values::types::json::{Document, Event, Reader, write_string};
use sql_values::types::tsquery::{Term, TsQuery};
use sql_values::types::tsvector::{MAX_POSITION, MAX_WORD};
use sql_values::types::{Datum, SqlType, TypeId};

use super::configuration::Configuration;
use super::document::json_source;
use super::headline_options::Options;
use super::matching::{Searchable, names, satisfies};
use super::tokens::{self, Kind};
use crate::cast::parsed_bytes;
use crate::signature::*;
use crate::{EvalContext, Function};

#[derive(Clone, Copy)]
struct Token<'a> {
    kind: Kind,
    text: &'a str,
    is_match: bool,
    /// A token has an invisible copy for each further term that it matches. The copies count as
    /// words, as they do in PostgreSQL.
    is_copy: bool,
    is_shown: bool,
}

impl Token<'_> {
    fn words(&self) -> i64 {
        i64::from(!matches!(self.kind, Kind::Blank | Kind::Tag) && !self.kind.has_parts())
    }
}

/// An occurrence of a term.
struct Hit<'a> {
    token: usize,
    position: u32,
    term: Term<'a>,
}

impl Hit<'_> {
    /// Distinguishes equal terms by their place in the query.
    fn is_of(&self, term: Term<'_>) -> bool {
        std::ptr::eq(self.term.word, term.word)
    }
}

impl Searchable for &[Hit<'_>] {
    fn cost(&self, _: Term<'_>) -> usize {
        self.len()
    }

    fn contains(&self, term: Term<'_>) -> bool {
        self.iter().any(|hit| hit.is_of(term))
    }

    fn positions(&self, term: Term<'_>) -> Option<Vec<u32>> {
        Some(self.iter().filter(|hit| hit.is_of(term)).map(|hit| hit.position).collect())
    }
}

/// An inclusive range of tokens, with its numbers of words and matches.
#[derive(Clone, Copy)]
struct Excerpt {
    first: usize,
    last: usize,
    words: i64,
    matches: i64,
}

impl Excerpt {
    fn count(&mut self, token: &Token<'_>) {
        self.words += token.words();
        self.matches += i64::from(token.is_match);
    }
}

struct Headline<'a> {
    ctx: &'a EvalContext<'a>,
    options: &'a Options,
    tokens: Vec<Token<'a>>,
}

impl<'a> Headline<'a> {
    fn read<'q>(
        &mut self,
        text: &'a str,
        configuration: &Configuration,
        query: TsQuery<'q>,
    ) -> SqlResult<Vec<Hit<'q>>> {
        self.ctx.reserve(text.len() * size_of::<Token<'_>>())?;
        let mut all = Vec::new();
        tokens::for_each(text, self.ctx.interrupt, &mut |kind, text| all.push((kind, text)))?;
        let terms: Vec<Term<'q>> = query.terms().collect();
        let mut hits = Vec::<Hit<'q>>::new();
        let mut position = 0;
        for (kind, text) in all.into_iter().filter(|(_, text)| text.len() <= MAX_WORD) {
            let known = configuration.lexeme(kind, text);
            position = MAX_POSITION.min(position + u32::from(known.is_some()));
            let before = hits.len();
            if let Some(lexeme) = known.flatten() {
                let matching = terms.iter().copied().filter(|term| names(*term, lexeme.as_bytes()));
                let numbered = matching.zip(self.tokens.len()..);
                hits.extend(numbered.map(|(term, token)| Hit { token, position, term }));
                self.ctx.reserve_piece(2 * size_of_val(&hits[before..]))?;
                self.ctx.spend(1 + terms.len() / 64)?;
            }
            let token = Token { kind, text, is_match: false, is_copy: false, is_shown: false };
            self.tokens.push(Token { is_match: hits.len() > before, ..token });
            self.tokens.extend((before + 1..hits.len()).map(|_| Token { is_copy: true, ..token }));
        }
        Ok(hits)
    }

    /// Returns the first and last token of each cover. Very long covers are not considered.
    fn covers(&self, hits: &[Hit<'_>], query: TsQuery<'_>) -> SqlResult<Vec<(usize, usize)>> {
        let Options { max_words, max_fragments, .. } = *self.options;
        let longest = (10 * max_words).max(100).saturating_mul(max_fragments.max(1)) as usize;
        let mut covers = Vec::new();
        for (at, first) in hits.iter().enumerate() {
            let near = hits[at..].iter().take_while(|last| last.token - first.token < longest);
            for (count, last) in near.enumerate() {
                self.ctx.spend(1)?;
                if satisfies(self.ctx, &&hits[at..=at + count], query)? {
                    covers.push((first.token, last.token));
                    break;
                }
            }
        }
        Ok(covers)
    }

    /// An excerpt should end in a match, or in a word that is neither short nor a number.
    fn is_good_end(&self, at: usize) -> bool {
        use Kind::{Decimal, Entity, Protocol, Scientific, Signed, Unsigned, Version};
        let token = &self.tokens[at];
        let is_noise = matches!(
            token.kind,
            Decimal | Entity | Protocol | Scientific | Signed | Unsigned | Version
        );
        let is_long = token.text.len() as i64 > self.options.short_word;
        token.is_match || token.words() > 0 && is_long && !is_noise
    }

    /// Returns the start of a range of tokens, up to a number of words.
    fn take(&self, first: usize, last: usize, words: i64) -> Excerpt {
        let mut excerpt = Excerpt { first, last: first, words: 0, matches: 0 };
        excerpt.count(&self.tokens[first]);
        while excerpt.last < last && excerpt.words < words {
            excerpt.last += 1;
            excerpt.count(&self.tokens[excerpt.last]);
        }
        excerpt
    }

    /// Cuts a long cover, or extends a short one forward and then backward.
    fn fit(&self, first: usize, last: usize) -> Excerpt {
        let Options { min_words, max_words, .. } = *self.options;
        let mut excerpt = self.take(first, last, max_words);
        if excerpt.words >= max_words {
            let mut at = last.min(excerpt.last + 1);
            while excerpt.words > min_words && at > first && !self.is_good_end(at) {
                excerpt.words -= self.tokens[at].words();
                at -= 1;
                excerpt.last = at;
            }
            return excerpt;
        }
        let is_done =
            |words, end| words >= max_words || words >= min_words && self.is_good_end(end);
        while excerpt.last + 1 < self.tokens.len() && !is_done(excerpt.words, excerpt.last) {
            excerpt.last += 1;
            excerpt.count(&self.tokens[excerpt.last]);
        }
        let is_short = excerpt.words < min_words;
        while is_short && excerpt.first > 0 && !is_done(excerpt.words, excerpt.first) {
            excerpt.first -= 1;
            excerpt.count(&self.tokens[excerpt.first]);
        }
        excerpt
    }

    fn show(&mut self, first: usize, last: usize) {
        self.tokens[first..=last].iter_mut().for_each(|token| token.is_shown = true);
    }

    /// Shows one excerpt. Prefers a whole cover, then more matches, then a good end.
    fn show_best(&mut self, covers: &[(usize, usize)]) -> SqlResult<()> {
        let mut best = None;
        for (at, &(first, last)) in covers.iter().enumerate() {
            let excerpt = self.fit(first, last);
            self.ctx.spend(1 + (excerpt.last - excerpt.first) / 256)?;
            let merit = (excerpt.last >= last, excerpt.matches, self.is_good_end(excerpt.last));
            best = best.max(Some((merit, Reverse(at), excerpt.first, excerpt.last)));
        }
        if let Some((_, _, first, last)) = best {
            self.show(first, last);
        }
        Ok(())
    }

    /// Returns the first fragment of a range of tokens. It starts and ends at a match.
    fn fragment(&self, first: usize, last: usize) -> Excerpt {
        let first = (first..last).find(|at| self.tokens[*at].is_match).unwrap_or(last);
        let mut excerpt = self.take(first, last, self.options.max_words);
        excerpt.last = last.min(excerpt.last + 1);
        while (first + 1..last).contains(&excerpt.last) && !self.tokens[excerpt.last].is_match {
            excerpt.words -= self.tokens[excerpt.last].words();
            excerpt.last -= 1;
        }
        excerpt
    }

    /// Adds context to both sides of a fragment, without reaching into those already shown.
    fn widen(&self, fragment: Excerpt) -> (usize, usize) {
        let Excerpt { mut first, mut last, mut words, .. } = fragment;
        let is_free =
            |at: usize| self.tokens.get(at).is_some_and(|own| !own.is_shown || own.is_copy);
        let half = words + (self.options.max_words - words) / 2;
        while first > 0 && words < half && is_free(first - 1) {
            first -= 1;
            words += self.tokens[first].words();
        }
        while first < fragment.first && !self.is_good_end(first) {
            words -= self.tokens[first].words();
            first += 1;
        }
        while words < self.options.max_words && is_free(last + 1) {
            last += 1;
            words += self.tokens[last].words();
        }
        while last > fragment.last && !self.is_good_end(last) {
            last -= 1;
        }
        (first, last)
    }

    /// Shows disjoint fragments. Prefers more matches, then fewer words.
    fn show_fragments(&mut self, covers: &[(usize, usize)]) -> SqlResult<()> {
        let mut fragments = Vec::new();
        for &(mut first, last) in covers {
            self.ctx.spend(1 + (last - first) / 256)?;
            while first <= last {
                self.ctx.reserve_piece(size_of::<Excerpt>())?;
                let fragment = self.fragment(first, last);
                first = fragment.last + 1;
                fragments.push(fragment);
            }
        }
        fragments.sort_by_key(|fragment| (Reverse(fragment.matches), fragment.words));
        for _ in 0..self.options.max_fragments {
            let Some(best) = fragments.first() else { break };
            let (first, last) = self.widen(*best);
            self.show(first, last);
            self.ctx.spend(1 + fragments.len() / 256)?;
            fragments.retain(|other| other.last < first || other.first > last);
        }
        Ok(())
    }

    fn write(&self) -> SqlResult<String> {
        let Options { start, stop, delimiter, highlights_all, .. } = self.options;
        let mut pieces: Vec<&str> = Vec::new();
        let mut has_started = false;
        let mut was_shown = false;
        for token in self.tokens.iter().filter(|token| !token.is_copy) {
            if token.is_shown && has_started && !was_shown {
                pieces.push(delimiter);
            }
            match token.kind {
                kind if !token.is_shown || kind.has_parts() => {}
                Kind::Tag if !highlights_all => pieces.push(" "),
                _ if token.is_match => pieces.extend([start.as_str(), token.text, stop.as_str()]),
                _ => pieces.push(token.text),
            }
            has_started |= token.is_shown;
            was_shown = token.is_shown;
        }
        self.ctx.reserve_piece(pieces.iter().map(|piece| piece.len()).sum())?;
        Ok(pieces.concat())
    }
}

fn headline(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (configuration, args) = Configuration::of_call(ctx, args)?;
    let query = TsQuery::of(packed(args, 1)?);
    let options = &Options::parse(args.get(2).and_then(optional_text).unwrap_or_default())?;
    let highlight = |text: &str| -> SqlResult<String> {
        let mut headline = Headline { ctx, options, tokens: Vec::new() };
        let hits = headline.read(text, &configuration, query)?;
        let Some(last) = headline.tokens.len().checked_sub(1) else { return Ok(String::new()) };
        if options.highlights_all && options.max_fragments == 0 {
            headline.show(0, last);
            return headline.write();
        }
        match headline.covers(&hits, query)?.as_slice() {
            [] => headline.show(0, headline.take(0, last, options.min_words).last),
            covers if options.max_fragments == 0 => headline.show_best(covers)?,
            covers => headline.show_fragments(covers)?,
        }
        headline.write()
    };
    let Datum::Packed(id, _) = &args[0] else { return highlight(text(args, 0)?).map(Datum::text) };
    let json = map_strings(&json_source(ctx, &args[0])?, &highlight)?;
    ctx.reserve(parsed_bytes(SqlType::Jsonb, &json))?;
    Ok(if *id == TypeId::Json { Datum::json(&json) } else { Document::parse(&json)?.into() })
}

/// Replaces the string values in JSON text, and removes its whitespace.
fn map_strings(json: &str, map: &dyn Fn(&str) -> SqlResult<String>) -> SqlResult<String> {
    let mut reader = Reader::decoding(json);
    let mut out = String::new();
    let mut closers = Vec::new();
    while let Some(event) = reader.next()? {
        if !matches!(event, Event::End) && out.ends_with(|c| !matches!(c, '[' | '{' | ':')) {
            out.push(',');
        }
        match event {
            Event::Array => {
                out.push('[');
                closers.push(']');
            }
            Event::Object => {
                out.push('{');
                closers.push('}');
            }
            Event::End => out.extend(closers.pop()),
            Event::Key(key) => {
                write_string(&key, &mut out);
                out.push(':');
            }
            Event::String(text) => write_string(&map(&text)?, &mut out),
            Event::Null | Event::Bool(_) | Event::Number(_) => out.push_str(&json[reader.place()]),
        }
    }
    Ok(out)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3743, "ts_headline", &[REGCONFIG, TEXT, TSQUERY, TEXT], TEXT, headline),
    scalar(3744, "ts_headline", &[REGCONFIG, TEXT, TSQUERY], TEXT, headline),
    scalar(3754, "ts_headline", &[TEXT, TSQUERY, TEXT], TEXT, headline).stable(),
    scalar(3755, "ts_headline", &[TEXT, TSQUERY], TEXT, headline).stable(),
    scalar(4201, "ts_headline", &[REGCONFIG, JSONB, TSQUERY, TEXT], JSONB, headline),
    scalar(4202, "ts_headline", &[REGCONFIG, JSONB, TSQUERY], JSONB, headline),
    scalar(4203, "ts_headline", &[JSONB, TSQUERY, TEXT], JSONB, headline).stable(),
    scalar(4204, "ts_headline", &[JSONB, TSQUERY], JSONB, headline).stable(),
    scalar(4205, "ts_headline", &[REGCONFIG, JSON, TSQUERY, TEXT], JSON, headline),
    scalar(4206, "ts_headline", &[REGCONFIG, JSON, TSQUERY], JSON, headline),
    scalar(4207, "ts_headline", &[JSON, TSQUERY, TEXT], JSON, headline).stable(),
    scalar(4208, "ts_headline", &[JSON, TSQUERY], JSON, headline).stable(),
];
