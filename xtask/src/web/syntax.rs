//! Parses JavaScript with tree-sitter. The build minifies and edits the client only through its
//! syntax tree.

use std::ops::Range;

use tree_sitter::{Node, Parser, Tree};

use crate::process::Result;

/// A module without syntax errors.
pub(super) struct Script {
    name: String,
    code: String,
    tree: Tree,
}

impl Script {
    pub(super) fn parse(name: &str, code: &str) -> Result<Self> {
        let mut parser = Parser::new();
        parser.set_language(&tree_sitter_javascript::LANGUAGE.into())?;
        let tree = parser.parse(code, None).ok_or("the JavaScript parser gave up")?;
        let mut node = tree.root_node();
        if node.has_error() {
            while let Some(child) = children(node).into_iter().find(Node::has_error) {
                node = child;
            }
            return Err(format!("{name}:{}: syntax error", node.start_position().row + 1).into());
        }
        Ok(Self { name: name.to_owned(), code: code.to_owned(), tree })
    }

    pub(super) fn code(&self) -> &str {
        &self.code
    }

    pub(super) fn statements(&self) -> Vec<Node<'_>> {
        children(self.tree.root_node())
    }

    pub(super) fn text(&self, node: Node<'_>) -> &str {
        &self.code[node.byte_range()]
    }

    /// Removes comments, white space and the last semicolon of a block. Fails unless the result
    /// parses to the same syntax tree.
    pub(super) fn minify(&self) -> Result<Self> {
        let outline = self.outline();
        let (mut code, mut previous) = (String::new(), "");
        // The syntax tree depths of the statements around the current node that end without a
        // semicolon. Each may need a line break after it, for automatic semicolon insertion.
        let mut unterminated = Vec::new();
        let mut is_empty_statement = false;
        for Item { depth, kind, range, is_token } in &outline {
            let text = &self.code[range.clone()];
            while unterminated.pop_if(|open| *open >= *depth).is_some() {
                if !matches!(*kind, ";" | "}") {
                    code.push('\n');
                }
            }
            if NEED_SEMICOLON.contains(kind) && !text.ends_with(';') {
                unterminated.push(*depth);
            }
            if *is_token {
                if (previous, *kind) == (";", "}") && !is_empty_statement {
                    code.pop();
                }
                if would_merge(&code, previous, text) {
                    code.push(' ');
                }
                code.push_str(text);
                previous = kind;
            } else {
                is_empty_statement = *kind == "empty_statement";
            }
        }
        let minified = Self::parse(&format!("{}, minified", self.name), &code)?;
        if !self.shape(&outline).eq(minified.shape(&minified.outline())) {
            return Err(format!("{}: minifying would change its meaning", self.name).into());
        }
        Ok(minified)
    }

    /// Replaces expressions or names. Each must be the whole text of exactly one syntax node.
    pub(super) fn replace(&self, edits: &[(String, String)]) -> Result<String> {
        let mut ranges: Vec<_> = self.outline().into_iter().map(|item| item.range).collect();
        ranges.dedup();
        let (mut code, mut copied, mut counts) = (String::new(), 0, vec![0; edits.len()]);
        for range in ranges {
            let text = &self.code[range.clone()];
            if let Some(index) = edits.iter().position(|(from, _)| from == text) {
                code.extend([&self.code[copied..range.start], &edits[index].1]);
                copied = range.end;
                counts[index] += 1;
            }
        }
        if let Some(((from, _), count)) = edits.iter().zip(counts).find(|(_, count)| *count != 1) {
            let name = &self.name;
            return Err(format!("{name}: `{from}` occurs {count} times instead of once").into());
        }
        Ok(code + &self.code[copied..])
    }

    /// Returns the code without the top-level statements that begin with the texts in `starts`. The
    /// texts must be in source order, and each must match a statement.
    pub(super) fn without(&self, starts: &[&str]) -> Result<String> {
        let mut code = self.code.clone();
        for start in starts.iter().rev() {
            let mut statements = self.statements().into_iter();
            let found = statements.find(|statement| self.text(*statement).starts_with(start));
            let found = found.ok_or_else(|| format!("{}: no statement `{start}`", self.name))?;
            code.replace_range(found.byte_range(), "");
        }
        Ok(code)
    }

    /// Lists the nodes in source order, without comments and without the parts of literals.
    fn outline(&self) -> Vec<Item<'_>> {
        let (mut items, mut cursor, mut depth) = (Vec::new(), self.tree.walk(), 0);
        loop {
            let node = cursor.node();
            let kind = node.kind();
            let is_token = LITERALS.contains(&kind) || !cursor.goto_first_child();
            if kind != "comment" && depth > 0 {
                items.push(Item { depth, kind, range: node.byte_range(), is_token });
            }
            if !is_token {
                depth += 1;
                continue;
            }
            while !cursor.goto_next_sibling() {
                if !cursor.goto_parent() {
                    return items;
                }
                depth -= 1;
            }
        }
    }

    /// Reduces a list of syntax nodes to their depths, kinds and token texts, without positions and
    /// semicolons. Two scripts that differ only in formatting then compare as equal.
    fn shape<'a>(
        &'a self,
        outline: &'a [Item<'a>],
    ) -> impl Iterator<Item = (usize, &'a str, Option<&'a str>)> {
        outline
            .iter()
            .filter(|it| it.kind != ";")
            .map(|it| (it.depth, it.kind, it.is_token.then(|| &self.code[it.range.clone()])))
    }
}

/// A node of the syntax tree.
struct Item<'a> {
    depth: usize,
    kind: &'a str,
    range: Range<usize>,
    is_token: bool,
}

/// A node's children, without punctuation and keywords.
pub(super) fn children(node: Node<'_>) -> Vec<Node<'_>> {
    node.named_children(&mut node.walk()).collect()
}

/// Whether the token `next` would merge with the last token of `code` unless a space separates
/// them. `kind` is the syntax node kind of that last token.
fn would_merge(code: &str, kind: &str, next: &str) -> bool {
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_$\\".contains(c) || !c.is_ascii();
    let (Some(last), Some(first)) = (code.chars().next_back(), next.chars().next()) else {
        return false;
    };
    ((is_word(last) || kind == "regex" || kind == "number") && is_word(first))
        || (kind == "number" && first == '.')
        || matches!((last, first), ('+', '+') | ('-', '-' | '>') | ('/', '/' | '*') | ('<', '!'))
}

/// The kinds of nodes that are copied unchanged.
const LITERALS: [&str; 3] = ["string", "template_string", "regex"];

/// The kinds of nodes that a semicolon or a line break ends.
const NEED_SEMICOLON: [&str; 11] = [
    "break_statement",
    "continue_statement",
    "do_statement",
    "export_statement",
    "expression_statement",
    "field_definition",
    "import_statement",
    "lexical_declaration",
    "return_statement",
    "throw_statement",
    "variable_declaration",
];

#[cfg(test)]
mod tests {
    use super::*;

    fn script(code: &str) -> Script {
        Script::parse("a.js", code).expect(code)
    }

    #[test]
    fn minifying_preserves_literals_and_token_boundaries() {
        for (code, expected) in [
            (r"return /^\[object (A|B)\]$/.test( a );", r"return/^\[object (A|B)\]$/.test(a);"),
            ("f( '/* a */  b', `c ${ d } // e` ); // f", "f('/* a */  b',`c ${ d } // e`);"),
            ("a + +b - -c / /d e/ in f;", "a+ +b- -c/ /d e/ in f;"),
            ("1 .toString() /* a */ instanceof é;", "1 .toString()instanceof é;"),
            ("function f() { return\n a\n ++b }", "function f(){return\na\n++b}"),
            ("class A { a\n b = 1; static #c; }", "class A{a\nb=1;static#c}"),
            ("{ if (a) b(); } { while (c()); }", "{if(a)b()}{while(c());}"),
            ("// only a comment", ""),
        ] {
            assert_eq!(script(code).minify().expect(code).code(), expected);
        }
    }

    #[test]
    fn a_syntax_error_names_its_line() {
        let error = Script::parse("a.js", "f();\nconst = 1;").err().expect("the code is invalid");
        assert_eq!(error.to_string(), "a.js:2: syntax error");
    }

    #[test]
    fn only_whole_nodes_are_replaced() {
        let replace = |from: &str| {
            script("a(ab, 'a', c, c); // a").replace(&[(from.to_owned(), "x".to_owned())])
        };
        assert_eq!(replace("a").expect("it occurs once"), "x(ab, 'a', c, c); // a");
        for (from, count) in [("b", "0 times"), ("c", "2 times")] {
            assert!(replace(from).expect_err(from).to_string().contains(count));
        }
    }
}
