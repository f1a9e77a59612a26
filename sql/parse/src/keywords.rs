//! Hides the keywords of other SQL dialects from sqlparser, so that they are ordinary names.

use std::sync::LazyLock;

use sql_values::identifier;
use sql_values::types::SqlType;
use sqlparser::keywords::{ALL_KEYWORDS, ALL_KEYWORDS_INDEX, Keyword};
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::dialect::subquery::is_word;

/// True for PostgreSQL's keywords, and for the names of built-in types, whose constants and
/// modifiers sqlparser parses by keyword.
fn is_kept(keyword: Keyword) -> bool {
    static KEPT: LazyLock<Vec<bool>> = LazyLock::new(|| {
        let mut kept = vec![false; ALL_KEYWORDS.len() + 1];
        for (word, keyword) in ALL_KEYWORDS.iter().zip(ALL_KEYWORDS_INDEX) {
            let word = word.to_ascii_lowercase();
            kept[*keyword as usize] = SqlType::from_name(&word)
                .is_some_and(|ty| !ty.is_geometric())
                || identifier::keywords().binary_search_by_key(&&*word, |it| it.word).is_ok();
        }
        kept
    });
    KEPT[keyword as usize]
}

/// True where sqlparser would take one of PostgreSQL's keywords for syntax, although its neighbours
/// show that it is a name.
fn is_name_here(keyword: Keyword, before: [&Token; 2], next: Option<&TokenWithSpan>) -> bool {
    use Keyword as K;
    let next = next.map_or(&Token::EOF, |next| &next.token);
    match keyword {
        K::AND | K::BETWEEN | K::COLLATE | K::ILIKE | K::IN | K::IS | K::LIKE | K::NOT | K::OR => {
            *next == Token::Comma || is_word(next, K::FROM)
        }
        K::BINARY => true,
        K::CUBE | K::ENUM | K::ROLLUP => *next != Token::LParen,
        K::LOCAL => is_word(before[0], K::INSERT) && is_word(before[1], K::INTO),
        K::RECURSIVE => *next == Token::LParen || is_word(next, K::AS),
        K::REPLACE => is_word(before[1], K::UPDATE),
        K::PARTITION | K::SET => {
            matches!(next, Token::EOF | Token::SemiColon | Token::Comma | Token::RParen)
                || [K::FROM, K::JOIN, K::ON, K::WHERE].into_iter().any(|it| is_word(next, it))
        }
        _ => false,
    }
}

/// True if the token at this position is a name, although sqlparser knows it as a keyword.
pub(crate) fn is_hidden(tokens: &[TokenWithSpan], at: usize) -> bool {
    let Token::Word(word) = &tokens[at].token else { return false };
    let before = |count| at.checked_sub(count).map_or(&Token::EOF, |at| &tokens[at].token);
    match word.keyword {
        Keyword::NoKeyword => false,
        // Any word may follow a dot.
        _ if *before(1) == Token::Period => true,
        keyword if is_kept(keyword) => {
            is_name_here(keyword, [before(2), before(1)], tokens.get(at + 1))
        }
        // sqlparser needs a keyword for a sampling method and for a field.
        _ => {
            !(is_word(before(1), Keyword::TABLESAMPLE)
                || *before(1) == Token::LParen && is_word(before(2), Keyword::EXTRACT))
        }
    }
}

/// Turns the keywords that are names in PostgreSQL into plain words.
pub(crate) fn hide(tokens: &mut [TokenWithSpan]) {
    for at in 0..tokens.len() {
        let is_call = tokens.get(at + 1).is_some_and(|next| next.token == Token::LParen);
        if is_hidden(tokens, at)
            && let Token::Word(word) = &mut tokens[at].token
        {
            // Stored expressions are compared as text, and sqlparser wrote these calls in capitals.
            if is_call && matches!(word.keyword, Keyword::CEIL | Keyword::FLOOR | Keyword::SUBSTR) {
                word.value.make_ascii_uppercase();
            }
            word.keyword = Keyword::NoKeyword;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The positions of a name, each with the keyword categories that PostgreSQL accepts there.
    /// `@` stands for the name.
    const POSITIONS: [(&str, &str); 27] = [
        ("UC", "SELECT @ FROM t"),
        ("UC", "SELECT a, @ + 1 FROM t WHERE @ = 1 GROUP BY @ ORDER BY @"),
        ("UCTR", "SELECT t.@ FROM t"),
        ("UCTR", "SELECT 1 AS @"),
        ("UCTR", "SELECT 1 AS @, 2 AS @ FROM t"),
        ("B", "SELECT a @ FROM t"),
        ("UC", "SELECT a FROM @"),
        ("UC", "SELECT a FROM t @"),
        ("UC", "SELECT @.a FROM t AS @"),
        ("UC", "SELECT a FROM @.t JOIN @ USING (@)"),
        ("UCTR", "SELECT a FROM s.@"),
        ("UT", "SELECT @(1)"),
        ("UCTR", "SELECT s.@(1, 2)"),
        ("UT", "SELECT * FROM @(1)"),
        ("UT", "SELECT f(@ => 1)"),
        ("UC", "WITH @ AS (SELECT 1) SELECT * FROM @"),
        ("UC", "INSERT INTO @ VALUES (1)"),
        ("UC", "INSERT INTO t (@) VALUES (1) RETURNING @"),
        ("UC", "UPDATE @ SET a = 1"),
        ("UC", "UPDATE t SET @ = 1"),
        ("UC", "DELETE FROM @"),
        ("UC", "CREATE TABLE @ (a int)"),
        ("UC", "CREATE TABLE t (a int, @ int)"),
        ("UC", "CREATE INDEX @ ON t (@)"),
        ("UC", "ALTER TABLE @ ADD COLUMN @ int"),
        ("Y", "CREATE TABLE t (a @)"),
        ("Y", "SELECT a::@"),
    ];

    /// Returns a statement's tree, or its error. Omits the list of words that may be operators.
    fn tree(position: &str, word: &str) -> String {
        match crate::parse(&position.replace('@', word)) {
            Ok(parsed) => {
                let tree = format!("{:?}", parsed[0].statement);
                let mut parts = tree.split("operators: [");
                let first = parts.next().unwrap().to_owned();
                parts.fold(first, |all, part| all + part.split_once(']').unwrap().1)
            }
            Err(error) => error.message,
        }
    }

    /// `B` stands for the words that are labels without AS, and `Y` for the names of new types.
    fn is_accepted(categories: &str, word: &str) -> bool {
        let known = identifier::keywords().iter().find(|known| known.word == word);
        let category = known.map_or('U', |known| known.category);
        match categories {
            "B" => known.is_none_or(|known| known.is_bare_label),
            // Meridian accepts `double` for `double precision`.
            "Y" if word == "double" => false,
            "Y" => "UT".contains(category) && SqlType::from_name(word).is_none(),
            // `OPERATOR(` is syntax.
            "UT" if word == "operator" => false,
            _ => categories.contains(category),
        }
    }

    #[test]
    fn every_keyword_is_a_name_where_postgresql_accepts_one() {
        let words = ALL_KEYWORDS.iter().map(|word| word.to_ascii_lowercase());
        let words: Vec<String> = words.filter(|word| !word.contains('-')).collect();
        let mut failures = Vec::new();
        for (categories, position) in POSITIONS {
            let mut plain = BTreeMap::new();
            for word in words.iter().filter(|word| is_accepted(categories, word)) {
                let neutral = "z".repeat(word.len());
                let expected = plain.entry(word.len()).or_insert_with(|| tree(position, &neutral));
                assert!(expected.contains('{'), "{position}: {expected}");
                if !tree(position, word).eq_ignore_ascii_case(&expected.replace(&neutral, word)) {
                    failures.push(position.replace('@', word));
                }
            }
        }
        assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
    }

    #[test]
    fn definitions_with_the_syntax_of_other_dialects_still_load() {
        let query = "SELECT lag(a) RESPECT NULLS OVER (), SUBSTR(b FROM 2) FROM t";
        assert!(crate::parse(query).is_err());
        assert!(crate::parse_query(query).is_ok());
        assert!(crate::parse_stored(&format!("{query}; {query};")).is_ok_and(|all| all.len() == 2));
        assert!(crate::parse_expression("SUBSTR(b FROM 2) <> ''").is_ok());
    }

    #[test]
    fn new_definitions_stay_readable_with_all_keywords() {
        let stored = |text| crate::with_resolutions(text, &BTreeMap::new(), &[]).unwrap();
        assert_eq!(stored("SELECT 1 AS similar"), "SELECT 1 AS \"similar\"");
        assert_eq!(stored("SELECT top FROM t"), "SELECT \"top\" FROM t");
        assert_eq!(stored("SELECT status FROM t"), "SELECT status FROM t");
    }
}
