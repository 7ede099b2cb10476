//! Splits a valid query into a tree of words, symbols and parentheses, and joins it again.
//!
//! Tokens keep their adjacency, so an operator or a number may consist of several.

const DEPTH_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A keyword or a name.
    Word,
    QuotedName,
    Literal,
    Symbol,
    Parentheses,
}

#[derive(Clone, Debug)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) text: String,
    pub(super) children: Vec<Token>,
    follows_space: bool,
}

impl PartialEq for Token {
    fn eq(&self, other: &Token) -> bool {
        let is_same = self.text == other.text || (self.kind == Kind::Word && self.is(&other.text));
        is_same && self.children == other.children
    }
}

impl Token {
    /// Wraps SQL that needs no further analysis.
    pub(super) fn verbatim(text: String) -> Token {
        Token {
            kind: Kind::Literal,
            text,
            children: Vec::new(),
            follows_space: true,
        }
    }

    /// Returns whether this is the keyword or the symbol `text`.
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub(super) fn is_any(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.is(text))
    }

    pub(super) fn is_subquery(&self) -> bool {
        let first = self.children.first();
        first.is_some_and(|it| it.is_any(&["SELECT", "WITH", "VALUES"]))
    }

    /// Returns a word or a quoted name in the form by which SQLite compares names.
    pub(super) fn name(&self) -> Option<String> {
        matches!(self.kind, Kind::Word | Kind::QuotedName).then(|| self.unquoted())
    }

    /// Returns the text in lower case and without its quotes.
    pub(super) fn unquoted(&self) -> String {
        let text = self.text.to_ascii_lowercase();
        match text.chars().next() {
            Some('[') => text[1..text.len() - 1].to_owned(),
            Some('"' | '\'' | '`') => {
                let quote = &text[..1];
                text[1..text.len() - 1].replace(&quote.repeat(2), quote)
            }
            _ => text,
        }
    }
}

/// Quotes a name in backticks. In double quotes, SQLite would take an unknown name for a string.
pub(super) fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Returns whether a token at any depth satisfies `test`.
pub(super) fn contains(tokens: &[Token], test: &dyn Fn(&Token) -> bool) -> bool {
    (tokens.iter()).any(|token| test(token) || contains(&token.children, test))
}

pub(super) fn join(tokens: &[Token]) -> String {
    let mut sql = String::new();
    for token in tokens {
        if token.follows_space && !sql.is_empty() {
            sql.push(' ');
        }
        sql += &token.text;
        if token.kind == Kind::Parentheses {
            sql += &join(&token.children);
            sql.push(')');
        }
    }
    sql
}

/// Drops comments. Returns `None` if the parentheses are unbalanced or nested too deeply.
pub(super) fn split(mut sql: &str) -> Option<Vec<Token>> {
    let mut levels = vec![Vec::<Token>::new()];
    let mut follows_space = false;
    while !sql.is_empty() {
        let (kind, size) = next_token(sql)?;
        let text;
        (text, sql) = sql.split_at(size);
        if text == ")" {
            let children = levels.pop()?;
            levels.last_mut()?.last_mut()?.children = children;
        } else if let Some(kind) = kind {
            levels.last_mut()?.push(Token {
                kind,
                text: text.to_owned(),
                children: Vec::new(),
                follows_space,
            });
        }
        if kind == Some(Kind::Parentheses) {
            levels.push(Vec::new());
        }
        if levels.len() > DEPTH_MAX {
            return None;
        }
        follows_space = kind.is_none();
    }
    levels.pop().filter(|_| levels.is_empty())
}

/// Returns the kind and the size of the first token. White space and comments have no kind.
fn next_token(sql: &str) -> Option<(Option<Kind>, usize)> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_$".contains(c) || !c.is_ascii();
    let word_size = sql.find(|c| !is_word(c)).unwrap_or(sql.len());
    let through = |end: &str| {
        sql[2..]
            .find(end)
            .map_or(sql.len(), |it| 2 + it + end.len())
    };
    Some(match sql.chars().next()? {
        _ if sql.starts_with("--") => (None, through("\n")),
        _ if sql.starts_with("/*") => (None, through("*/")),
        first if first.is_ascii_whitespace() => (None, 1),
        '\'' => (Some(Kind::Literal), quoted_size(sql, '\'')?),
        quote @ ('"' | '`') => (Some(Kind::QuotedName), quoted_size(sql, quote)?),
        '[' => (Some(Kind::QuotedName), sql.find(']')? + 1),
        '(' => (Some(Kind::Parentheses), 1),
        '0'..='9' => (Some(Kind::Literal), word_size),
        _ if word_size > 0 => (Some(Kind::Word), word_size),
        _ => (Some(Kind::Symbol), 1),
    })
}

/// Measures quoted text, in which a doubled quote stands for one.
fn quoted_size(sql: &str, quote: char) -> Option<usize> {
    let mut size = 0;
    while let Some(rest) = sql[size..].strip_prefix(quote) {
        size += rest.find(quote)? + 2;
    }
    Some(size)
}
